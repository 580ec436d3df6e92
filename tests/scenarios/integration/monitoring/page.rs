//! The page in headless Chromium. `tests/monitoring/browser.py` has the checks. `SCREENSHOTS` names a directory for them.

use super::stage::{http, play_watched};
use anyhow::{Context, Result, bail, ensure};
use pgaa_harness::command::{clean, server_file};
use pgaa_harness::node::Node;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

const HOSTILE: &str = r#"<img src=x onerror="alert(1)">"#;

fn place(node: &Node) -> Result<()> {
    let site = if node.name() == "c" {
        HOSTILE
    } else {
        "eu-west"
    };
    let settings = fs::read_to_string(node.config_file())?;
    server_file(
        &node.config_file(),
        &settings.replace("[node]\n", &format!("[node]\nsite = '{site}'\n")),
        0o644,
    )
}

#[test]
fn the_page_is_live_keeps_names_as_text_and_is_closed_to_foreign_pages() -> Result<()> {
    play_watched(place, |stage| {
        let [a, b, _] = stage.members;
        let table = format!("\"{}\"", HOSTILE.replace('"', "\"\""));
        stage.change_schema(&format!("create table {table} (mail text primary key, n int); insert into {table} values ('kim@example.org', 0)"))?;
        let directory =
            std::env::var_os("SCREENSHOTS").map_or(stage.host.file("browser"), PathBuf::from);
        fs::create_dir_all(&directory)?;
        let mut command = clean("ip");
        command.args([
            "netns",
            "exec",
            stage.host.namespace(),
            "/usr/bin/python3",
            "-B",
        ]);
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../monitoring/browser.py"));
        command.arg(http(b)).arg(&directory).env("HOME", &directory);
        let mut browser = command.stdout(Stdio::piped()).spawn()?;
        let update = |n| format!("update {table} set n = {n} where mail = 'kim@example.org'");
        let mut requests = BufReader::new(browser.stdout.take().context("no output")?).lines();
        let acted = requests.try_for_each(|request| match request?.as_str() {
            "conflict" => stage.concurrently(&update(1), &update(2)),
            "lock" => {
                stage.await_health()?;
                stage.hold(b, &update(3))?;
                a.application_sql(&update(4)).map(drop)
            }
            "stop" => b.stop_agent(),
            "start" => b.start_agent(),
            other => bail!("the browser asks for {other:?}"),
        });
        let ended = browser.wait()?;
        acted?;
        ensure!(ended.success(), "the browser's checks have failed");
        Ok(())
    })
}
