//! A workload whose clients on all nodes share wallets, a queue of tasks, unique names, parents and numbers. It needs one server's locks.

use crate::poll;
use crate::session::{Entrance, Session, sqlstate};
use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, sleep};
use std::time::Duration;

const COMMITS_MAX: Duration = Duration::from_secs(60);

/// Its tables. Their names differ from those of [`crate::tenants`].
pub const SCHEMA: &str = "
    create table wallet (branch int, id int, balance int, primary key (branch, id));
    create table entry (id uuid primary key default gen_random_uuid(), branch int, wallet int, amount int);
    create table task (id int primary key, is_done bool default false);
    create index on task (id) where not is_done;
    create table run (id uuid primary key default gen_random_uuid(), task int);
    create table parent (id serial primary key, name text unique);
    create table child (id serial primary key, parent int references parent on delete cascade);
    create table ticket (id serial primary key, guard text, number int)";

/// Resets the tables for a round.
pub const ROWS: &str = "
    delete from wallet; delete from entry; delete from task; delete from run; truncate parent, child, ticket;
    insert into wallet select branch, id, 0 from generate_series(0, 2) branch, generate_series(0, 39) id;
    insert into task select generate_series(1, 3000)";

/// The wallets that differ from their entries, the sum of all, the tasks that have not run as often as they are done, the orphans, and
/// the numbers that were given twice, with their guards.
pub const ERRORS: &str = "
    select (select count(*) from wallet a where balance <> (select coalesce(sum(amount), 0) from entry where (branch, wallet) = (a.branch, a.id))),
           (select sum(balance) from wallet),
           (select count(*) from task left join (select task, count(*) from run group by 1) r on r.task = id where coalesce(count, 0) <> is_done::int),
           (select count(*) from child c where not exists (select from parent where id = c.parent)),
           (select coalesce(string_agg(t::text, ' '), '0') from (select guard, number, array_agg(id) from ticket group by 1, 2 having count(*) > 1) t)";

/// Performs a step while two clients write at each of up to three entrances. The step gets a function that waits for more commits at
/// all of them. Returns the number of commits at each.
pub fn with_clients(
    entrances: &[Entrance],
    seed: u64,
    step: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<Vec<u64>> {
    let is_over = &AtomicBool::new(false);
    let commits = &Vec::from_iter(entrances.iter().map(|_| AtomicU64::new(0)));
    let count = || Vec::from_iter(commits.iter().map(|it| it.load(SeqCst)));
    let await_commits = || {
        let before = count();
        let have_committed = || {
            let now = count();
            ensure!(
                now.iter()
                    .zip(&before)
                    .all(|(now, before)| *now >= before + 40),
                "{before:?}, and then {now:?}"
            );
            Ok(())
        };
        poll::until(COMMITS_MAX, "all nodes commit", have_committed, || Ok(())).map(drop)
    };
    thread::scope(|scope| {
        let start = |client: usize| {
            let branch = client % entrances.len();
            scope.spawn(move || {
                run_client(
                    (&entrances[branch], branch),
                    seed * 6 + client as u64,
                    &commits[branch],
                    is_over,
                )
            })
        };
        let clients: Vec<_> = (0..2 * entrances.len()).map(start).collect();
        let outcome = await_commits()
            .and_then(|()| step(&await_commits))
            .and_then(|()| await_commits());
        is_over.store(true, SeqCst);
        clients
            .into_iter()
            .try_for_each(|it| it.join().ok().context("panicked")?)
            .and(outcome)
    })?;
    Ok(count())
}

/// Most transfers stay in the node's own branch. Some lock their wallets in any order, and so meet deadlocks.
fn random_transaction(random: &mut StdRng, branch: usize) -> String {
    if random.random_bool(0.3) {
        return guarded_transaction(random);
    } else if random.random_bool(0.3) {
        return "with next as (select id from task where not is_done order by id limit 1 for update skip locked),
                     done as (update task set is_done = true where id = (table next) returning id)
                insert into run (task) table done"
            .to_owned();
    }
    let mut wallet = || {
        if random.random_bool(0.7) {
            (branch, random.random_range(0..40))
        } else {
            (random.random_range(0..3), random.random_range(0..3))
        }
    };
    let mut wallets = [(wallet(), 7), (wallet(), -7)];
    if random.random_bool(0.98) {
        wallets.sort_unstable();
    }
    let (reads_first, level) = (
        random.random_bool(0.3),
        if random.random_bool(0.2) {
            "repeatable read"
        } else {
            "read committed"
        },
    );
    let book = |((branch, id), amount): ((usize, i32), i32)| {
        let row = format!("(branch, id) = ({branch}, {id})");
        // The lock alone must make the earlier holders' entries visible.
        let balance = if reads_first {
            format!("(select sum(amount) from entry where (branch, wallet) = ({branch}, {id}))")
        } else {
            format!("balance + {amount}")
        };
        let lock = if reads_first {
            format!("select from wallet where {row} for update;")
        } else {
            String::new()
        };
        format!(
            "{lock} insert into entry (branch, wallet, amount) values ({branch}, {id}, {amount}); update wallet set balance = {balance} where {row};"
        )
    };
    format!(
        "set transaction isolation level {level}; {}",
        wallets.map(book).concat()
    )
}

/// Relies on a constraint, an advisory lock, a table lock or the isolation level.
fn guarded_transaction(random: &mut StdRng) -> String {
    let name = random.random_range(0..8);
    let take = |guard: &str| {
        format!(
            "insert into ticket (guard, number) select '{guard}', count(*) from ticket where guard = '{guard}'"
        )
    };
    match random.random_range(0..20) {
        0..4 => format!("insert into parent (name) values ('{name}') on conflict do nothing"),
        4..9 => format!("insert into child (parent) select id from parent where name = '{name}'"),
        9..12 => format!("delete from parent where name = '{name}'"),
        12..16 => format!(
            "select pg_advisory_xact_lock({name}); {}",
            take(&name.to_string())
        ),
        16 => format!("lock ticket in share row exclusive mode; {}", take("table")),
        _ => format!(
            "set transaction isolation level serializable; {}",
            take("serializable")
        ),
    }
}

fn run_client(
    (entrance, branch): (&Entrance, usize),
    seed: u64,
    commits: &AtomicU64,
    is_over: &AtomicBool,
) -> Result<()> {
    let (mut random, mut kept) = (StdRng::seed_from_u64(seed), None);
    while !is_over.load(SeqCst) {
        sleep(Duration::from_millis(random.random_range(0..20)));
        let Some(session) = kept.take().or_else(|| Session::open_at(entrance).ok()) else {
            continue;
        };
        match session.query(&random_transaction(&mut random, branch)) {
            Ok(_) => _ = commits.fetch_add(1, SeqCst),
            Err(error) => match sqlstate(&error) {
                Some("40001" | "40P01" | "23503") => {}
                None | Some("57P01" | "57P02") => continue,
                Some(_) => bail!(error),
            },
        }
        kept = Some(session);
    }
    Ok(())
}
