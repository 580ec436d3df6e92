//! The rates of applications that change no schema: on a demo of this agent, and on one of the agent that
//! `PGAA_TEST_OTHER_AGENT` names, in turn.

use crate::report;
use anyhow::{Context, Result};
use pgaa_harness::cluster::built_agent;
use pgaa_harness::command::{clean, run};
use std::path::{Path, PathBuf};

/// Rounds, and the uses on each demo in one half of a round.
const ROUNDS: usize = 40;
const BLOCK: usize = 30;

/// The permanent table of [`USES`].
pub const TABLE: &str = "create table if not exists visit (id bigserial primary key, note text)";

/// What an application does again and again.
pub const USES: [(&str, &str); 4] = [
    (
        "rows alone",
        "begin;
         insert into visit (note) values ('new');
         update visit set note = 'changed' where id = (select lastval());
         select note from visit where id = (select lastval());
         commit;\n",
    ),
    (
        "temporary, ON COMMIT DROP",
        "begin;
         create temp table part (id int primary key, v text) on commit drop;
         insert into part select i, 'row ' || i from generate_series(1, 100) as i;
         select count(*) from part;
         commit;\n",
    ),
    (
        "temporary, index, DROP",
        "create temp table part (id int primary key, v text);
         insert into part select i, 'row ' || i from generate_series(1, 100) as i;
         create index on part (v);
         select count(*) from part;
         drop table part;\n",
    ),
    (
        "temporary, in PL/pgSQL",
        "do $$ begin
             create temp table part (id int primary key, v text);
             insert into part select i, 'row ' || i from generate_series(1, 100) as i;
             perform count(*) from part;
             drop table part;
         end $$;\n",
    ),
];

/// Measures and reports.
pub fn compare() -> Result<()> {
    let Some(other) = std::env::var_os("PGAA_TEST_OTHER_AGENT") else {
        println!("rates are not compared: PGAA_TEST_OTHER_AGENT names no other agent");
        return Ok(());
    };
    let ours = Demo::start(&built_agent()?, "this")?;
    let theirs = Demo::start(Path::new(&other), "other")?;
    for (name, one) in USES {
        let script = timed(one, BLOCK);
        let mut shares = Vec::new();
        for _ in 0..ROUNDS {
            let first = ours.seconds(&script)?;
            let between = theirs.seconds(&script)? + theirs.seconds(&script)?;
            shares.push(between / (first + ours.seconds(&script)?));
        }
        report(
            &format!("{name}: rate / other agent"),
            &median_with_error(&mut shares),
            "0.95",
        );
    }
    Ok(())
}

/// Three nodes, which are removed when this is dropped.
struct Demo {
    agent: PathBuf,
    directory: PathBuf,
    /// Where the application connects.
    dsn: String,
}

impl Demo {
    fn start(agent: &Path, name: &str) -> Result<Demo> {
        let mut demo = Demo {
            agent: agent
                .canonicalize()
                .with_context(|| format!("{} is missing", agent.display()))?,
            directory: std::env::temp_dir()
                .join(format!("pgaa-rates-{}-{name}", std::process::id())),
            dsn: String::new(),
        };
        let mesh: serde_json::Value =
            serde_json::from_str(&demo.order(&["up", "--nodes=3", "--output=json"])?)?;
        // An older agent may not replicate the statement.
        for node in mesh["nodes"]
            .as_array()
            .context("the demo names no nodes")?
        {
            node["dsn"]
                .as_str()
                .context("a node has no DSN")?
                .clone_into(&mut demo.dsn);
            run(clean("psql").args(["-Xq", &demo.dsn, "-c", TABLE]))?;
        }
        let socket = demo.directory.join("n1/run/agent.sock");
        run(clean(&demo.agent)
            .arg("--socket")
            .arg(socket)
            .args(["wait", "--for=converged"]))?;
        Ok(demo)
    }

    fn order(&self, arguments: &[&str]) -> Result<String> {
        run(clean(&self.agent)
            .arg("demo")
            .args(arguments)
            .arg("--dir")
            .arg(&self.directory))
    }

    fn seconds(&self, script: &str) -> Result<f64> {
        let file = self.directory.join("rate.sql");
        std::fs::write(&file, script)?;
        let options = [
            "-Xq",
            &self.dsn,
            "-v",
            "ON_ERROR_STOP=1",
            "-o",
            "/dev/null",
            "-f",
        ];
        Ok(run(clean("psql").args(options).arg(file))?.parse()?)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if let Err(error) = self.order(&["down"]) {
            eprintln!("{error:#}");
        }
    }
}

/// A script for psql that prints the seconds of so many uses. One use before them fills the caches.
fn timed(one: &str, times: usize) -> String {
    format!(
        "{one} select now() as began \\gset
         {} select extract(epoch from now() - :'began') as took \\gset
         \\echo :took\n",
        one.repeat(times)
    )
}

/// The median, and the range that it lies in with a confidence of 95 %.
fn median_with_error(values: &mut [f64]) -> String {
    values.sort_by(f64::total_cmp);
    let (middle, error) = (values.len() / 2, values.len().isqrt());
    let [low, median, high] = [middle - error, middle, middle + error].map(|place| values[place]);
    format!("{median:.3} ({low:.3} to {high:.3})")
}
