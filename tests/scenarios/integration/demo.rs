//! The demo, from beginning to end: as root, where servers run as `postgres`, and as an ordinary
//! user. Nothing may be left of it, however it ends.

use crate::monitoring::prometheus::Prometheus;
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User};
use pgaa_base::clock::Clocks;
use pgaa_core::status::StatusReport;
use pgaa_harness::cluster::agent_binary;
use pgaa_harness::command::{clean, failure, output, run};
use pgaa_harness::deadline::scaled;
use pgaa_harness::server::{SERVER_BIN, SERVER_MAJOR};
use pgaa_harness::stale::{RunLock, lock, run_directory, run_name, sweep};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::Duration;

/// An account that every Debian has, that owns nothing, and that isn't `postgres`.
const ORDINARY: &str = "games";
/// How long a call of `demo` may take, seconds.
const CALL_MAX: &str = "240";
/// How long rows and tables may take to be everywhere.
const ARRIVAL_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Somebody who calls `pgaa-agent demo`, with a directory of their own.
struct Caller {
    user: Option<&'static str>,
    home: PathBuf,
    agent: PathBuf,
    _lock: RunLock,
}

impl Caller {
    /// `number` tells the tests of this file apart.
    fn new(user: Option<&'static str>, number: u32) -> Result<Caller> {
        let run_lock = lock()?;
        sweep()?;
        // The scenarios of clusters count their runs from 0.
        let home = run_directory(&run_name(1000 + number));
        fs::create_dir_all(&home)?;
        fs::set_permissions(&home, fs::Permissions::from_mode(0o755))?;
        let agent = agent_binary(&home)?;
        if let Some(name) = user {
            let account = User::from_name(name)?.with_context(|| format!("no account {name}"))?;
            chown(
                &home,
                Some(account.uid.as_raw()),
                Some(account.gid.as_raw()),
            )?;
        }
        Ok(Caller {
            user,
            home,
            agent,
            _lock: run_lock,
        })
    }

    fn files(&self) -> Result<BTreeSet<PathBuf>> {
        let entries = fs::read_dir(&self.home)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    }

    fn demo_directory(&self) -> PathBuf {
        self.home.join("d")
    }

    /// `pgaa-agent <arguments>`, ended when it takes too long.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = match self.user {
            None => clean("timeout"),
            Some(user) => {
                let mut command = clean("setpriv");
                command
                    .arg(format!("--reuid={user}"))
                    .arg(format!("--regid={user}"));
                command.args(["--clear-groups", "--", "timeout"]);
                command
            }
        };
        command.arg(CALL_MAX).arg(&self.agent).args(arguments);
        command.env("HOME", &self.home).env("TMPDIR", &self.home);
        command
    }

    fn call(&self, arguments: &[&str]) -> Result<String> {
        run(&mut self.command(arguments))
    }

    /// `demo <arguments> --dir DIR`
    fn on_demo(&self, arguments: &[&str]) -> Result<String> {
        let directory = self.demo_directory();
        let directory = directory.to_str().context("not UTF-8")?;
        self.call(&[&["demo"], arguments, &["--dir", directory]].concat())
    }

    /// The nodes, as `-o json` prints them.
    fn nodes(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        let printed = self.on_demo(&[arguments, &["-o", "json"]].concat())?;
        let document: Value = serde_json::from_str(&printed).context(printed)?;
        ensure!(
            document["dir"] == text(&self.demo_directory())?,
            "{document}"
        );
        Ok(document["nodes"].as_array().context("no nodes")?.clone())
    }

    fn status(&self, node: &Value) -> Result<StatusReport> {
        let socket = node["socket"].as_str().context("no socket")?;
        let output = output(&mut self.command(&["--socket", socket, "status", "-o", "json"]))?;
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("no report: {}", String::from_utf8_lossy(&output.stderr)))
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        // A test that failed on the way; it is the first failure that counts.
        if self.demo_directory().exists()
            && let Err(error) = self.on_demo(&["down"])
        {
            eprintln!("{error:#}");
        }
        if let Err(error) = fs::remove_dir_all(&self.home) {
            eprintln!("{} stays: {error}", self.home.display());
        }
    }
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("not UTF-8")
}

fn sql(node: &Value, statements: &str) -> Result<String> {
    let dsn = node["dsn"].as_str().context("no dsn")?;
    let mut command = clean(format!("{SERVER_BIN}/psql"));
    command.args([
        "-XqAt",
        "-v",
        "ON_ERROR_STOP=1",
        "-d",
        dsn,
        "-c",
        statements,
    ]);
    run(&mut command)
}

/// As the files of a server have it.
fn system_identifier(data_dir: &str) -> Result<String> {
    let said = run(clean(format!("{SERVER_BIN}/pg_controldata")).arg(data_dir))?;
    let line = said
        .lines()
        .find_map(|line| line.strip_prefix("Database system identifier:"));
    Ok(line.context("no system identifier")?.trim().to_owned())
}

fn eventually(what: &str, condition: impl Fn() -> Result<()>) -> Result<()> {
    let clocks = Clocks::start();
    let start = clocks.mono();
    while let Err(complaint) = condition() {
        if clocks.mono().since(start) > scaled(ARRIVAL_MAX) {
            return Err(complaint.context(format!("not within {ARRIVAL_MAX:?}: {what}")));
        }
        sleep(LOOK_EVERY);
    }
    eprintln!(
        "{:>7.2} s  {what}",
        clocks.mono().since(start).as_secs_f64()
    );
    Ok(())
}

/// Processes whose working directory or arguments lie below `directory`.
fn processes_below(directory: &Path) -> Result<Vec<String>> {
    let below = text(directory)?;
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")?.flatten() {
        let works_in = fs::read_link(entry.path().join("cwd")).unwrap_or_default();
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if works_in.to_string_lossy().starts_with(below) || line.contains(below) {
            found.push(format!("{} {line}", entry.file_name().to_string_lossy()));
        }
    }
    Ok(found)
}

fn nothing_is_left(directory: &Path) -> Result<()> {
    ensure!(
        !directory.exists(),
        "{} is still there",
        directory.display()
    );
    let left = processes_below(directory)?;
    ensure!(left.is_empty(), "still running: {left:#?}");
    Ok(())
}

/// Rows are written on each node, and each has all of them.
fn replicates(caller: &Caller, nodes: &[Value], rows: usize) -> Result<()> {
    let replicated = |node: &Value| {
        let tables = caller.status(node)?.tables;
        let there = tables
            .replicated
            .iter()
            .any(|table| table == "public.orders");
        ensure!(
            there,
            "public.orders is not replicated yet: {:?}",
            tables.waiting
        );
        Ok(())
    };
    eventually("the table is replicated", || {
        nodes.iter().try_for_each(replicated)
    })?;
    for node in nodes {
        let name = node["name"].as_str().context("no name")?;
        sql(
            node,
            &format!("insert into public.orders (node) values ('{name}')"),
        )?;
    }
    let expected = rows + nodes.len();
    eventually("every node has every row", || {
        let held = nodes.iter().map(|node| {
            sql(
                node,
                "select count(*), md5(string_agg(t::text, ',' order by id)) from public.orders t",
            )
        });
        let held = held.collect::<Result<Vec<String>>>()?;
        let same = held.iter().all(|digest| *digest == held[0]);
        ensure!(
            same && held[0].starts_with(&format!("{expected}|")),
            "{held:?}"
        );
        Ok(())
    })
}

/// Materialized views, of which one reads the other, with a function that needs the owner's search_path.
const VIEWS: &str = "
    create function public.order_count() returns bigint language plpgsql stable
        as 'begin return (select count(*) from orders); end';
    create materialized view public.counted as select public.order_count() as orders;
    create materialized view public.doubled as select 2 * orders as orders from public.counted";

/// Nodes on one machine share its clock, whatever that follows: a healthy demo is "ok".
fn all_is_well(caller: &Caller, nodes: &[Value]) -> Result<()> {
    for node in nodes {
        let socket = node["socket"].as_str().context("no socket")?;
        eventually("status says ok", || {
            let shown = output(&mut caller.command(&["--socket", socket, "status"]))?;
            let text = String::from_utf8_lossy(&shown.stdout);
            let healthy = text.contains("demo: ok, 3 of 3 nodes ready");
            ensure!(healthy && shown.status.code() == Some(0), "{text}");
            Ok(())
        })?;
    }
    Ok(())
}

/// Up, rows, a restart, one more node, rows, down.
fn lives_and_goes(caller: &Caller) -> Result<()> {
    let nodes = caller.nodes(&["up", "--nodes", "2"])?;
    ensure!(nodes.len() == 2 && nodes[1]["name"] == "n2", "{nodes:?}");
    for node in &nodes {
        let pid = node["agent_pid"].as_u64().context("no agent_pid")?;
        ensure!(
            u64::from(caller.status(node)?.answered_by.pid) == pid,
            "another agent answers"
        );
        let data_dir = node["data_dir"].as_str().context("no data_dir")?;
        ensure!(
            sql(node, "select system_identifier from pg_control_system()")?
                == system_identifier(data_dir)?,
            "another server answers"
        );
        ensure!(
            sql(
                node,
                "select rolsuper from pg_roles where rolname = current_user"
            )? == "f",
            "applications of the demo are superusers"
        );
    }
    let table = "create table public.orders (id uuid primary key default gen_random_uuid(), \
                 node text not null, at timestamptz not null default now())";
    sql(&nodes[0], table)?;
    replicates(caller, &nodes, 0)?;
    // Since PostgreSQL 17 the query of a materialized view doesn't have the session's search path.
    let own_path = match &*SERVER_MAJOR {
        "15" | "16" => "stable",
        _ => "stable set search_path = public",
    };
    sql(&nodes[1], &VIEWS.replace("stable", own_path))?;
    let socket = nodes[0]["socket"].as_str().context("no socket")?;
    caller.call(&["--socket", socket, "node", "restart"])?;
    caller.call(&["--socket", socket, "wait", "--for=converged"])?;
    let nodes = caller.nodes(&["add"])?;
    ensure!(nodes.len() == 3 && nodes[2]["name"] == "n3", "{nodes:?}");
    let counted = sql(&nodes[2], "select orders from public.doubled")?;
    ensure!(
        counted == "4",
        "the joiner's materialized view has {counted}"
    );
    replicates(caller, &nodes, 2)?;
    all_is_well(caller, &nodes)?;
    caller.on_demo(&["down"])?;
    nothing_is_left(&caller.demo_directory())
}

#[test]
fn root_brings_a_demo_up_adds_a_node_and_takes_it_down() -> Result<()> {
    lives_and_goes(&Caller::new(None, 0)?)
}

#[test]
fn an_ordinary_user_brings_a_demo_up_adds_a_node_and_takes_it_down() -> Result<()> {
    lives_and_goes(&Caller::new(Some(ORDINARY), 1)?)
}

#[test]
fn without_a_terminal_the_demo_shows_itself_and_goes() -> Result<()> {
    let caller = Caller::new(None, 2)?;
    let installed = caller.files()?;
    let shown = caller.call(&["demo"])?;
    eprintln!("{shown}");
    for name in ["n1", "n2", "n3"] {
        let psql = format!("{name}  psql 'postgresql://demo:");
        ensure!(shown.contains(&psql), "no line {psql}");
    }
    ensure!(
        shown.contains("in a browser:  http://127.0.0.1:"),
        "the page is not named"
    );
    ensure!(shown.contains("every node has all 3"), "rows are not shown");
    for part in [
        "waits for n1's lock, and gets 111",
        "n1 gets 121, n2 gets 112",
        "all nodes have 112",
        "demo_account has lost writes",
    ] {
        ensure!(shown.contains(part), "no {part:?} in {shown}");
    }
    let left = caller.files()?;
    ensure!(left == installed, "left behind: {left:?}");
    let running = processes_below(&caller.home)?;
    ensure!(running.is_empty(), "still running: {running:#?}");
    Ok(())
}

#[test]
fn with_sites_the_demo_shows_where_each_role_writes() -> Result<()> {
    let shown = Caller::new(None, 20)?.call(&["demo", "--sites"])?;
    for line in [
        "demo_ams on n2 (ams): written",
        "demo_ams on n3 (fra): refused: This role writes only on the home of the site ams",
        "demo_fra on n2 (ams): refused",
        "the home of ams:  psql 'postgresql://demo_ams:",
    ] {
        ensure!(shown.contains(line), "no {line:?} in {shown}");
    }
    ensure!(shown.matches("): written").count() == 2, "{shown}");
    Ok(())
}

#[test]
fn prometheus_answers_each_query_of_the_dashboard_from_the_demo() -> Result<()> {
    let caller = Caller::new(None, 20)?;
    let nodes = caller.nodes(&["up"])?;
    let targets: Vec<String> = nodes
        .iter()
        .flat_map(|node| node["http"].as_str())
        .map(str::to_owned)
        .collect();
    let prometheus = Prometheus::start(None, &targets, &caller.home.join("prometheus"))?;
    eventually("each panel has data", || prometheus.answers_dashboard())?;
    let lint = format!(
        "curl --silent http://{}/metrics | promtool check metrics 2>&1",
        targets[0]
    );
    let checked = output(clean("sh").args(["-c", &lint]))?;
    let said = String::from_utf8(checked.stdout)?;
    ensure!(checked.status.success() && said.is_empty(), "{said}");
    Ok(())
}

#[test]
fn a_reader_that_goes_early_leaves_nothing() -> Result<()> {
    let caller = Caller::new(None, 7)?;
    let installed = caller.files()?;
    let mut command = caller.command(&["demo", "--nodes", "1"]);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    drop(child.stdout.take());
    let output = child.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        !output.status.success(),
        "the results went nowhere, and that counts as done"
    );
    ensure!(said.contains("standard output is closed"), "{said}");
    let left = caller.files()?;
    ensure!(left == installed, "left behind: {left:?}");
    Ok(())
}

#[test]
fn a_start_that_is_interrupted_leaves_nothing() -> Result<()> {
    let caller = Caller::new(None, 3)?;
    let directory = caller.demo_directory();
    // While clusters are made, while servers start, and while the mesh forms.
    for sign in [
        "n1/data/PG_VERSION",
        "log/n1-agent.log",
        "n1/run/agent.sock",
    ] {
        let output = signalled_at(&caller, Signal::SIGINT, &directory.join(sign))?;
        ensure!(
            !output.status.success(),
            "an interrupted start counts as done"
        );
        nothing_is_left(&directory).with_context(|| format!("interrupted at {sign}"))?;
    }
    Ok(())
}

#[test]
fn what_a_killed_start_left_is_taken_down() -> Result<()> {
    let caller = Caller::new(None, 5)?;
    let directory = caller.demo_directory();
    for sign in [
        "n1/data/PG_VERSION",
        "log/n1-agent.log",
        "n1/run/agent.sock",
    ] {
        signalled_at(&caller, Signal::SIGKILL, &directory.join(sign))?;
        caller
            .on_demo(&["down"])
            .with_context(|| format!("killed at {sign}"))?;
        nothing_is_left(&directory).with_context(|| format!("killed at {sign}"))?;
    }
    Ok(())
}

/// Starts two nodes, and sends `signal` to the one who starts them as soon as `sign` is there.
fn signalled_at(caller: &Caller, signal: Signal, sign: &Path) -> Result<Output> {
    let (child, mut command) = begin(caller)?;
    let begun = eventually(&format!("{} is there", sign.display()), || {
        ensure!(sign.exists(), "not yet");
        Ok(())
    });
    kill(Pid::from_raw(i32::try_from(child.id())?), signal)?;
    conclude(child, &mut command, begun)
}

fn begin(caller: &Caller) -> Result<(Child, Command)> {
    let directory = caller.demo_directory();
    let mut command = clean(&caller.agent);
    command.args(["demo", "up", "--nodes", "2", "--dir", text(&directory)?]);
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    Ok((child, command))
}

fn conclude(child: Child, command: &mut Command, so_far: Result<()>) -> Result<Output> {
    let output = child.wait_with_output()?;
    so_far.with_context(|| failure(command, &output))?;
    Ok(output)
}

#[test]
fn a_start_that_fails_says_why_and_keeps_the_files() -> Result<()> {
    let caller = Caller::new(None, 6)?;
    let directory = caller.demo_directory();
    let (child, mut command) = begin(&caller)?;
    let killed = eventually("the agent of n2 is started and killed", || {
        let state: Value = serde_json::from_slice(&fs::read(directory.join("demo.json"))?)?;
        let pid = state["nodes"][1]["agent"]["pid"]
            .as_i64()
            .context("not yet")?;
        kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGKILL)?;
        Ok(())
    });
    let output = conclude(child, &mut command, killed)?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "it counts as done");
    let down = format!("pgaa-agent demo down --dir {}", directory.display());
    for part in [
        "n2: the agent has exited unexpectedly",
        "---- n2: agent (",
        "---- n2: PostgreSQL (",
        &down,
    ] {
        ensure!(said.contains(part), "{part:?} is not in: {said}");
    }
    ensure!(
        !said.contains("---- n1"),
        "the log of a node that didn't fail is shown: {said}"
    );
    ensure!(
        directory.join("n2/data/PG_VERSION").exists(),
        "the files are gone"
    );
    let running = processes_below(&directory)?;
    ensure!(running.is_empty(), "still running: {running:#?}");
    caller.on_demo(&["down"])?;
    nothing_is_left(&directory)
}

#[test]
fn a_directory_that_is_no_demo_s_is_left_alone() -> Result<()> {
    let caller = Caller::new(None, 4)?;
    let foreign = caller.home.join("precious");
    fs::create_dir(&foreign)?;
    fs::write(foreign.join("file"), "")?;
    let no_demo = "is not a demo's directory";
    for (verb, reason) in [("up", "is not empty"), ("add", no_demo), ("down", no_demo)] {
        let output = output(&mut caller.command(&["demo", verb, "--dir", text(&foreign)?]))?;
        if output.status.success() {
            bail!("demo {verb} was done in a directory that holds something else");
        }
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(said.contains(reason), "demo {verb}: {said}");
    }
    let left: Vec<_> = fs::read_dir(&foreign)?
        .flatten()
        .map(|entry| entry.file_name())
        .collect();
    ensure!(left == ["file"], "{left:?}");
    Ok(())
}

#[test]
fn the_self_test_passes_and_leaves_nothing() -> Result<()> {
    let caller = Caller::new(None, 20)?;
    let before = caller.files()?;
    let printed = run(&mut caller.command(&["self-test"]))?;
    ensure!(
        printed.contains("checks have passed") && printed.matches("\nok  ").count() >= 19,
        "{printed}"
    );
    ensure!(caller.files()? == before, "files are left");
    Ok(())
}
