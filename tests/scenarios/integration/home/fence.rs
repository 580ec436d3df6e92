//! What the server refuses where, and for how long a home goes on.

use super::{HOME_MODE, await_home, conninfo, others, play_with};
use crate::seconds;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::row_locks::with_row_locks;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::thread;

/// An application's session that stays open.
struct Session(Child, BufReader<ChildStdout>);

impl Session {
    fn open(server: &Node) -> Result<Session> {
        let mut psql = server.application(server, "psql");
        let mut child = psql
            .arg("-XAtq")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().context("no output")?;
        Ok(Session(child, BufReader::new(output)))
    }

    /// The SQLSTATE of the last statement; empty if the session has ended.
    fn state_of(&mut self, statements: &str) -> Result<String> {
        let input = self.0.stdin.as_mut().context("no input")?;
        writeln!(input, "\\o /dev/null\n{statements};\n\\echo :SQLSTATE")?;
        let mut line = String::new();
        self.1.read_line(&mut line)?;
        Ok(line.trim().to_owned())
    }

    fn expect(&mut self, statements: &str, state: &str) -> Result<()> {
        let found = self.state_of(statements)?;
        ensure!(found == state, "{statements}: {found:?}, not {state:?}");
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Through libpq, which knows all nodes.
fn anywhere(host: &Node, members: &[&Node], statements: &str) -> Result<String> {
    run(host
        .application(host, "psql")
        .args(["-XAtq", "-d", &conninfo(members), "-c", statements]))
}

const INSERT: &str = "insert into note default values returning id";

#[test]
fn only_the_home_takes_writes_and_keys_rise_when_it_moves() -> Result<()> {
    play_with(HOME_MODE, |cluster, members, host| {
        let first = await_home(cluster, members)?;
        anywhere(
            host,
            members,
            "create table note (id serial primary key, text text); create sequence loose cache 10",
        )?;
        ensure!(anywhere(host, members, INSERT)? == "1");
        cluster.await_schema_on(first, members)?;
        let [second, third] = others(members, first)[..] else {
            unreachable!()
        };
        let named = format!("The home is {}.", first.name());
        // A server learns the home's name a moment after its agent.
        cluster.eventually(seconds(10), "the refusal names the home", |_| {
            second.refuses(INSERT, &named)
        })?;
        for statements in [
            INSERT,
            "select * from note for update",
            "begin read write; delete from note",
            "set default_transaction_read_only = off; set transaction read write; truncate note",
            "select nextval('loose')",
            "copy note from stdin",
            "do $$ begin commit; update note set text = 'x'; end $$",
            "create table other (id int)",
            "do $$ declare key int; begin commit; key := nextval('loose'); end $$",
            "select lo_from_bytea(0, 'x')",
            "select pg_try_advisory_lock(1)",
            "select pg_advisory_xact_lock_shared(1, 2)",
        ] {
            second.refuses(statements, &named)?;
        }
        // PostgreSQL 16 refuses the reset itself.
        second.refuses(
            "select set_config('transaction_read_only', null, true), nextval('loose')",
            "only",
        )?;
        await_answer(cluster, members, "select count(*) from note", "1")?;

        let (mut old, mut new, mut locker) = (
            Session::open(first)?,
            Session::open(second)?,
            Session::open(first)?,
        );
        old.expect("select nextval('loose')", "00000")?;
        new.expect(INSERT, "25006")?;
        locker.expect("select pg_advisory_lock(1)", "00000")?;
        let mut listener = Session::open(first)?;
        listener.expect("listen jobs; select 1 / 0", "22012")?;
        old.expect("select pg_advisory_xact_lock(2)", "00000")?;
        // A transaction that is open when the move begins may finish.
        old.expect(&format!("begin; {INSERT}"), "00000")?;
        thread::scope(|scope| {
            let moved = scope.spawn(|| third.order(&["home", "move", second.name()]));
            cluster.eventually(seconds(10), "new transactions are refused", |_| {
                first.refuses("update note set text = text where false", second.name())
            })?;
            old.expect("commit", "00000")?;
            moved.join().ok().context("panicked")?
        })?;
        ensure!(second.application_sql("select max(id) from note")? == "2");
        old.expect(INSERT, "25006")?;
        old.expect("begin read write; select from note for share", "25006")?;
        old.expect("rollback", "00000")?;
        new.expect(INSERT, "00000")?;
        ensure!(anywhere(host, members, "select nextval('loose')")? == "11");
        await_answer(
            cluster,
            &[first],
            "select count(*) from pg_locks where locktype = 'advisory'",
            "0",
        )?;
        listener.expect("select 1", "")?;

        for (key, next) in (4..).zip([third, first, second, first]) {
            next.order(&["home", "move", next.name()])?;
            ensure!(anywhere(host, members, INSERT)? == key.to_string());
        }
        // The values that this session had cached are lower than 11.
        old.expect("select 1 / (nextval('loose') > 11)::int", "00000")?;
        await_answer(
            cluster,
            members,
            "select string_agg(id::text, '' order by id) from note",
            "1234567",
        )?;

        // The home hands over when it leaves. Then it rejects clients, and libpq passes over it.
        first.order(&["node", "leave"])?;
        ensure!(anywhere(host, &[first, second, third], INSERT)? == "8");
        Ok(())
    })
}

#[test]
fn a_home_outlives_its_agent_but_not_its_majority() -> Result<()> {
    play_with(HOME_MODE, |cluster, members, host| {
        let old = await_home(cluster, members)?;
        let rest = others(members, old);
        old.application_sql(
            "create table note (id serial primary key);
             create table account (id int primary key, balance int); insert into account values (1, 100), (2, 100), (3, 100)",
        )?;
        cluster.await_schema_on(old, members)?;
        let mut session = Session::open(old)?;
        let mut writes = |count| {
            (0..count).try_for_each(|_| {
                session.expect(&format!("select pg_sleep(0.2); {INSERT}"), "00000")
            })
        };
        // All agents restart at once, and take longer than a lease.
        members.iter().try_for_each(|node| node.stop_agent())?;
        writes(15)?;
        members.iter().try_for_each(|node| node.start_agent())?;
        writes(15)?;
        ensure!(await_home(cluster, members)?.name() == old.name());
        let agent = Pid::from_raw(old.agent_pid()?.cast_signed());
        kill(agent, Signal::SIGSTOP)?;
        writes(20)?;

        // It is cut off while a commit waits for its copy.
        let mut late = Session::open(old)?;
        late.expect("begin; update account set balance = balance + case id when 1 then -10 else 10 end where id < 3", "00000")?;
        cluster.net.isolate(old.name())?;
        let acknowledged = thread::scope(|scope| {
            let commit = scope.spawn(|| late.state_of("commit"));
            let taken_over = (|| {
                let new = await_home(cluster, &rest)?;
                session.expect(INSERT, "25006")?;
                let key: i64 = anywhere(host, &rest, INSERT)?.parse()?;
                // The gap begins at the position in the WAL, which is up to 32 values ahead.
                ensure!((51..=100_083).contains(&key), "{key}");
                new.application_sql("update account set balance = balance + case id when 1 then -1 else 1 end where id <> 2")
            })();
            kill(agent, Signal::SIGCONT)?;
            cluster.net.heal()?;
            taken_over.and(commit.join().ok().context("panicked")?)
        })?;
        ensure!(
            acknowledged != "00000",
            "a commit that the new home lacked was acknowledged"
        );
        await_answer(
            cluster,
            members,
            "select string_agg(balance::text, ' ' order by id) from account",
            "99 100 101",
        )?;
        // The old home has acknowledged 50 notes, and the new one another.
        await_answer(cluster, members, "select count(*) from note", "51")?;
        // Its client got no answer, so nobody has to judge it.
        let decided = "select string_agg(distinct kind || ' ' || coalesce(decision, 'open'), ', ') \
                       from pgaa.incident left join pgaa.incident_decision using (id)";
        await_admin_answer(cluster, members, decided, "withdrawn unanswered")?;

        let home = await_home(cluster, members)?;
        cluster.net.partition(&[
            &[members[0].name()],
            &[members[1].name()],
            &[members[2].name()],
        ])?;
        cluster.eventually(seconds(30), "a minority can't write", |_| {
            home.tells("no_home", "no majority")
        })?;
        members
            .iter()
            .try_for_each(|node| node.refuses(INSERT, "read-only transaction"))
    })
}

#[test]
fn a_node_that_lacks_a_job_and_its_claim_does_not_grant_it_again() -> Result<()> {
    const CLAIM: &str = "with taken as (update job set is_open = false where is_open returning id)
                         insert into claim (job) select id from taken";
    play_with(HOME_MODE, |cluster, members, _| {
        let first = await_home(cluster, members)?;
        let [second, third] = others(members, first)[..] else {
            unreachable!()
        };
        first.application_sql("create table slow (id int primary key); create table job (id int primary key, is_open bool);
             create table claim (id serial primary key, job int)")?;
        cluster.await_schema_on(first, members)?;
        let mut blocker = Session::open(third)?;
        blocker.expect("begin; lock table slow", "00000")?;
        first.application_sql("insert into slow values (1); insert into job values (1, true)")?;
        first.order(&["home", "move", second.name()])?;
        second.application_sql(CLAIM)?;
        let claims = "select count(*) from claim";
        await_answer(cluster, &[first], claims, "1")?;
        ensure!(
            third.application_sql(claims)? == "0",
            "the claim has overtaken the job"
        );

        let mut worker = Session::open(third)?;
        thread::scope(|scope| {
            let moved = scope.spawn(|| second.order(&["home", "move", third.name()]));
            // The successor has to apply its backlog first. A move is refused if that stalls for three seconds.
            for _ in 0..3 {
                thread::sleep(seconds(1) / 3);
                worker.expect(CLAIM, "25006")?;
            }
            ensure!(!moved.is_finished(), "the move has not waited");
            blocker.expect("commit", "00000")?;
            while !moved.is_finished() && worker.state_of(CLAIM)? == "25006" {}
            worker.expect(CLAIM, "00000")?;
            moved.join().ok().context("panicked")?
        })?;
        await_answer(
            cluster,
            members,
            "select count(*), bool_or(is_open) from claim, job",
            "1|f",
        )
    })
}

#[test]
fn a_commit_of_the_home_waits_for_a_slow_copy_whatever_it_blocks() -> Result<()> {
    // By default a copy is confirmed before it is applied, so no lock would delay it.
    let settings = format!("{HOME_MODE}confirm = \"applied\"\n");
    play_with(&settings, |cluster, members, _| {
        let home = await_home(cluster, members)?;
        home.application_sql(
            "create table note (id int primary key, text text); insert into note values (1)",
        )?;
        let copy = |node: &&Node| {
            node.application_sql("select id from note")
                .is_ok_and(|id| id == "1")
        };
        ensure!(
            others(members, home).iter().any(copy),
            "a migration returned without a copy"
        );
        cluster.await_schema_on(home, members)?;
        let followers = others(members, home).into_iter().map(Session::open);
        let mut blockers = followers.collect::<Result<Vec<_>>>()?;
        for blocker in &mut blockers {
            blocker.expect("begin; lock table note", "00000")?;
        }
        thread::scope(|scope| {
            let commit = scope.spawn(|| home.application_sql("update note set text = 'new'"));
            cluster.eventually(seconds(30), "the commit waits", |_| {
                home.tells("copies_missing", "commits wait")
            })?;
            // The agent's sessions have this name.
            let reader = "set lock_timeout = '3s'; select from public.note for update";
            ensure!(home.sql_named("pgaa-agent", reader).is_err() && !commit.is_finished());
            drop(blockers);
            commit.join().ok().context("panicked")?
        })?;
        await_answer(cluster, members, "select text from note", "new")
    })
}

#[test]
fn home_roles_write_on_the_home_and_all_others_anywhere() -> Result<()> {
    play_with(
        "[writes]\nhome_roles = [\"Job, \\\"workers\\\"\"]\n",
        |cluster, members, _| {
            let home = await_home(cluster, members)?;
            let other = others(members, home)[0];
            other.application_sql("create table note (id serial primary key)")?;
            cluster.await_schema_on(other, members)?;
            members
                .iter()
                .try_for_each(|node| node.application_sql(INSERT).map(drop))?;
            other.sql(r#"create role "Job, ""workers"""; grant "Job, ""workers""" to app"#)?;
            other.refuses(INSERT, &format!("The home is {}.", home.name()))?;
            home.application_sql(INSERT)?;
            other.sql(INSERT)?;
            await_answer(cluster, members, "select count(*) from note", "5")
        },
    )
}

#[test]
fn an_unsent_commit_of_a_home_role_that_conflicts_is_an_incident() -> Result<()> {
    with_row_locks(|| {
        play_with(
            "[writes]\nhome_roles = [\"app\"]\n",
            |cluster, members, _| {
                const STATE: &str = "select state from job";
                let former = await_home(cluster, members)?;
                former.application_sql("create table job (id int primary key, state text); insert into job values (1, 'new')")?;
                await_answer(cluster, members, STATE, "new")?;
                let session = pgaa_harness::session::Session::open(former)?;
                session.query("begin; update job set state = 'unsent'")?;
                cluster.net.isolate(former.name())?;
                session.query("commit")?;
                await_home(cluster, &others(members, former))?
                    .application_sql("update job set state = 'later'")?;
                cluster.net.heal()?;
                await_answer(cluster, members, STATE, "later")?;
                let lost = "select kind, relation, (select count(*) from pgaa.conflict_history
                         where 'unsent' in (local_tuple ->> 'state', remote_tuple ->> 'state')) from pgaa.open_incidents()";
                await_admin_answer(cluster, &[former], lost, "conflict|public.job|1")?;
                cluster
                    .eventually(seconds(30), "status shows it", |_| {
                        former.tells("writes_lost", "")
                    })
                    .map(drop)
            },
        )
    })
}

#[test]
fn the_node_that_changed_its_mode_last_is_replaced_like_any_home() -> Result<()> {
    play_with("", |cluster, members, _| {
        // The first in the order of ordinals wins the election.
        let mut by_ordinal = members.to_vec();
        by_ordinal.sort_by_cached_key(|it| it.status().ok().map(|it| it.node.ordinal));
        let (last, rest) = by_ordinal.split_first().context("no member")?;
        let change = |node: &Node| {
            node.stop_agent()?;
            node.amend_agent("[writes]\nmode = \"home\"\n")?;
            node.start_agent()
        };
        rest.iter().try_for_each(|it| change(it))?;
        let named = format!("{} has", last.name());
        cluster.eventually(seconds(30), "the last one is named", |_| {
            rest.iter()
                .try_for_each(|it| it.tells("write_mode_differs", &named))
        })?;
        change(last)?;
        let home = await_home(cluster, members)?;
        home.kill9_all()?;
        await_home(cluster, &others(members, home)).map(drop)
    })
}

#[test]
fn a_mesh_changes_to_home_mode_and_its_keys_go_on_above_all_ranges() -> Result<()> {
    play_with("", |cluster, members, host| {
        members[0].application_sql("create table note (id serial primary key); create table unused (id serial primary key)")?;
        cluster.await_schema_on(members[0], members)?;
        let keys = members
            .iter()
            .map(|node| Ok(node.application_sql(INSERT)?.parse::<i64>()?));
        let highest = keys
            .collect::<Result<Vec<_>>>()?
            .into_iter()
            .max()
            .context("no key")?;
        for (done, node) in members.iter().enumerate() {
            if done == 2 {
                // Two of three are a majority, but the third still takes writes.
                let told = |_: &_| {
                    members[..2].iter().try_for_each(|it| {
                        it.tells("write_mode_differs", &format!("{} has", node.name()))
                    })
                };
                cluster.eventually(seconds(30), "the third is named", told)?;
                members[..2]
                    .iter()
                    .try_for_each(|node| node.refuses(INSERT, "read-only transaction"))?;
            }
            node.stop_agent()?;
            node.amend_agent("[writes]\nmode = \"home\"\n")?;
            node.start_agent()?;
        }
        await_home(cluster, members)?;
        let first = anywhere(
            host,
            members,
            "insert into unused default values returning id",
        )?;
        ensure!(first == "1", "the first key is {first}");
        // The recorded position is that in the WAL, which PostgreSQL writes 32 values ahead.
        let key: i64 = anywhere(host, members, INSERT)?.parse()?;
        ensure!(
            (1..=33).contains(&(key - highest)),
            "{key} follows {highest}"
        );
        members[2].order(&["verify"])?;

        members.iter().try_for_each(|node| node.stop_agent())?;
        for node in members {
            let settings = fs::read_to_string(node.config_file())?;
            server_file(
                &node.config_file(),
                &settings.replace("mode = \"home\"", "mode = \"any\""),
                0o644,
            )?;
            node.start_agent()?;
        }
        await_answer(cluster, members, "show transaction_read_only", "off")?;
        let fixed = members[0].order(&["sequences", "fix"])?;
        ensure!(fixed.starts_with("each node has its own values"), "{fixed}");
        members
            .iter()
            .try_for_each(|node| node.application_sql(INSERT).map(drop))?;
        await_answer(cluster, members, "select count(*) from note", "7")
    })
}
