//! A real Prometheus with the shipped rules, and the queries of the shipped dashboard.

use anyhow::{Context, Result, ensure};
use pgaa_harness::command::{clean, run};
use pgaa_harness::process::Daemon;
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../packaging/usr/share/pgaa/monitoring")
        .join(name)
}

pub struct Prometheus {
    namespace: Option<String>,
    address: String,
    _server: Daemon,
}

fn within(namespace: Option<&str>, program: &str) -> Command {
    let Some(namespace) = namespace else {
        return clean(program);
    };
    let mut command = clean("ip");
    command.args(["netns", "exec", namespace, program]);
    command
}

impl Prometheus {
    /// It listens on loopback, and scrapes and evaluates each second.
    pub fn start(
        namespace: Option<&str>,
        targets: &[String],
        directory: &Path,
    ) -> Result<Prometheus> {
        fs::create_dir_all(directory)?;
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [shipped("alerts.yml")],
            "scrape_configs": [{"job_name": "pgaa", "static_configs": [{"targets": targets}]}],
        });
        fs::write(directory.join("prometheus.yml"), config.to_string())?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let mut command = within(namespace, "prometheus");
        command.current_dir(directory);
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &address,
        ]);
        let _server = Daemon::spawn("prometheus", &mut command, &directory.join("log"))?;
        Ok(Prometheus {
            namespace: namespace.map(str::to_owned),
            address,
            _server,
        })
    }

    /// The series of an expression now.
    pub fn query(&self, expression: &str) -> Result<Vec<Value>> {
        let mut curl = within(self.namespace.as_deref(), "curl");
        curl.args([
            "--silent",
            "--show-error",
            "--data-urlencode",
            &format!("query={expression}"),
        ]);
        let answer: Value = serde_json::from_str(&run(
            curl.arg(format!("http://{}/api/v1/query", self.address))
        )?)?;
        answer["data"]["result"]
            .as_array()
            .cloned()
            .with_context(|| format!("{expression}: {answer}"))
    }

    /// Fails unless each query of the dashboard has series with the labels of its legend. The demo keeps no backups, and
    /// has a problem only on a machine without a time source.
    pub fn answers_dashboard(&self) -> Result<()> {
        let dashboard: Value =
            serde_json::from_str(&fs::read_to_string(shipped("dashboard.json"))?)?;
        let panels = dashboard["panels"].as_array().context("no panels")?;
        for target in panels
            .iter()
            .flat_map(|panel| panel["targets"].as_array())
            .flatten()
        {
            let expression = target["expr"].as_str().context("no query")?;
            let series = self.query(
                &expression
                    .replace("$instance", ".+")
                    .replace("$__rate_interval", "1m"),
            )?;
            let may_be_empty =
                expression.contains("pgaa_backup_") || expression.contains("pgaa_problems");
            ensure!(
                may_be_empty || !series.is_empty(),
                "no series: {expression}"
            );
            let legend = target["legendFormat"].as_str().unwrap_or_default();
            for (label, _) in legend.split("{{").filter_map(|part| part.split_once("}}")) {
                ensure!(
                    series.iter().all(|one| one["metric"][label].is_string()),
                    "{expression} lacks {label}"
                );
            }
        }
        Ok(())
    }
}

#[test]
fn promtool_finds_that_each_alert_fires_when_it_should() -> Result<()> {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../monitoring/alerts_test.yml");
    run(clean("promtool").args(["test", "rules"]).arg(&cases))?;
    let (rules, cases) = (
        fs::read_to_string(shipped("alerts.yml"))?,
        fs::read_to_string(cases)?,
    );
    for (_, alert) in rules
        .lines()
        .filter_map(|line| line.split_once("- alert: "))
    {
        ensure!(
            cases.contains(&format!("- name: {alert}\n")),
            "{alert} has no test"
        );
    }
    Ok(())
}
