//! A server of S3 in the machines' network, which they know by name and trust.

use crate::image::in_checkout;
use crate::seconds;
use crate::yard::Yard;
use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{call, clean};
use pgaa_harness::process::Daemon;
use std::fs;
use std::net::Ipv4Addr;

/// Where `.ci/python-packages` puts moto.
const PYTHON: &str = "/var/cache/pgaa-tests/s3/bin/python";
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 53);
pub const NAME: &str = "s3.test";

pub struct S3 {
    _server: Daemon,
    pub key_id: String,
    pub secret: String,
}

impl S3 {
    /// Call it before machines are added.
    pub fn start(yard: &mut Yard) -> Result<S3> {
        let namespace = yard.plug("s3", ADDRESS)?;
        let [ca, key, log] =
            ["s3-ca.crt", "s3-key", "s3.log"].map(|name| yard.directory().join(name));
        let mut command = clean("ip");
        command.args([
            "netns",
            "exec",
            &namespace,
            "setpriv",
            "--pdeathsig=KILL",
            PYTHON,
        ]);
        command
            .arg(in_checkout("tests/s3/server.py"))
            .args(["443", "shop-backups"]);
        command.args([&ca, &key]).args([&ADDRESS.to_string(), NAME]);
        let server = Daemon::spawn("the server of S3", &mut command, &log)?;
        yard.eventually(seconds(60), "the server of S3 listens", || {
            let text = fs::read_to_string(&key).context(fs::read_to_string(&log)?)?;
            ensure!(text.lines().count() == 2, "no access key yet");
            Ok(())
        })?;
        let hash = call(
            "openssl",
            &["x509", "-noout", "-hash", "-in", &ca.to_string_lossy()],
        )?;
        yard.provide(
            &format!("etc/ssl/certs/{hash}.0"),
            &fs::read_to_string(&ca)?,
        );
        yard.provide(
            "etc/hosts",
            &format!("127.0.0.1 localhost\n{ADDRESS} {NAME}\n"),
        );
        let text = fs::read_to_string(&key)?;
        let (key_id, secret) = text.trim_end().split_once('\n').context("no secret")?;
        Ok(S3 {
            _server: server,
            key_id: key_id.to_owned(),
            secret: secret.to_owned(),
        })
    }
}
