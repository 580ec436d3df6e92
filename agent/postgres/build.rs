//! Builds the server module into the program, because `cargo install` installs no other file.
//!
//! `PGAA_EMBED_MODULES` lists the major versions of PostgreSQL. The default is this machine's in a release build, and
//! none otherwise: `make` puts the libraries beside the program.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

const MAJORS: &str = "PGAA_EMBED_MODULES";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed={MAJORS}");
    let output = PathBuf::from(env::var("OUT_DIR")?);
    let majors = match env::var(MAJORS) {
        Ok(majors) => majors,
        Err(_) if env::var("PROFILE")? == "release" => run(&mut Command::new("../module/major"))?,
        Err(_) => String::new(),
    };
    let mut entries = String::new();
    for major in majors.split_whitespace() {
        println!("cargo::rerun-if-changed=../module");
        println!("cargo::rerun-if-changed=../locks");
        let mut build = Command::new("../module/build");
        build.arg("--output").arg(&output).arg(major);
        build.env("CARGO_TARGET_DIR", &output);
        run(build.env_remove("RUSTC_WORKSPACE_WRAPPER"))?;
        let version = fs::read_to_string("../module/VERSION")?;
        let library = output.join(format!("pgaa-module-{}-pg{major}.so", version.trim()));
        write!(entries, "({major:?}, include_bytes!({library:?})),")?;
    }
    let list = format!("&[{entries}]");
    Ok(fs::write(output.join("modules.rs"), list)?)
}

fn run(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let done = command.stderr(Stdio::inherit()).output()?;
    if !done.status.success() {
        return Err(format!(
            "the server module can't be built. It needs the packages libclang-dev and postgresql-server-dev-<major>. \
             To build the agent without it, set {MAJORS} to the empty string"
        )
        .into());
    }
    Ok(String::from_utf8(done.stdout)?)
}
