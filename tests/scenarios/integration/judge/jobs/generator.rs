//! Draws the statements of a job. Jobs share tables but no rows, so none waits for another.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const IDS_PER_JOB: u64 = 100_000_000;

pub enum Step {
    Succeeds(String),
    /// It violates a check at its last row.
    Fails(String),
    /// Another session runs it, and the job waits for that.
    Beside(String),
}

pub struct Job {
    random: StdRng,
    number: u64,
    next_id: u64,
    /// About so many rows make a part.
    part_rows: u64,
}

impl Job {
    pub fn new(seed: u64, number: u64, part_kb: u64) -> Job {
        Job {
            random: StdRng::seed_from_u64(seed * 8 + number),
            number,
            next_id: number * IDS_PER_JOB,
            part_rows: part_kb,
        }
    }

    fn choose<T, const N: usize>(&mut self, choices: [T; N]) -> T
    where
        T: Clone,
    {
        choices[self.random.random_range(0..N)].clone()
    }

    /// Most tables with long expressions end the streaming of a transaction, so only some transactions use them.
    pub fn transaction(&mut self) -> Vec<Step> {
        let own = format!("own_{}", self.number);
        let special = self.choose([
            "checked",
            "guarded",
            "defaulted",
            "parted",
            "keyed",
            "keyed",
            "keyless",
            "merged",
        ]);
        let (mut steps, mut depth) = (vec![Step::Succeeds("begin".to_owned())], 0);
        for _ in 0..self.random.random_range(3..12) {
            let table = self.choose(["keyed", "keyless", &own, special]);
            steps.push(Step::Succeeds(match self.random.random_range(0..12) {
                0..2 => {
                    depth += 1;
                    format!("savepoint s; {}", self.change(table))
                }
                2..5 if depth > 0 => {
                    depth -= 1;
                    self.choose(["release s", "rollback to s; release s"])
                        .to_owned()
                }
                5 => self.migration(&own),
                _ => self.change(table),
            }));
        }
        if self.random.random_bool(0.5) {
            steps.extend(self.failing_batch());
        }
        steps.push(Step::Succeeds(
            self.choose(["commit", "commit", "commit", "rollback"])
                .to_owned(),
        ));
        steps
    }

    fn take_ids(&mut self, count: u64) -> (u64, u64) {
        self.next_id += count;
        (self.next_id - count, self.next_id - 1)
    }

    fn change(&mut self, table: &str) -> String {
        let (rows, low) = (
            self.random.random_range(1..3 * self.part_rows),
            self.number * IDS_PER_JOB,
        );
        let (count, body) = if self.random.random_bool(0.3) {
            (
                rows / 10 + 1,
                "(select string_agg(md5(k::text), '') from generate_series(1, 300) as k) || g",
            )
        } else {
            (rows, "repeat(md5(g::text), 28)")
        };
        let (first, last) = self.take_ids(count);
        let mine = format!(
            "id in (select id from {table} where id between {low} and {last} order by id desc limit {count})"
        );
        let source =
            |from| format!("select g, 1, {body} from generate_series({from}, {last}) as g");
        let insert = format!("insert into {table} (id, n, body)");
        match self.random.random_range(0..10) {
            0 if table != "keyless" => format!("{insert} {} on conflict (id) do update set n = {table}.n + 1", source(low.max(first.saturating_sub(count)))),
            1 => format!("update {table} set n = n + 1 where {mine}"),
            2 => format!("update {table} set body = body || 'x' where {mine}"),
            3 => format!("delete from {table} where {mine}"),
            4 => format!("do $$ begin for g in {first}..{last} loop begin {insert} values (g, 1, {body}); perform 1 / (g % 7);
                exception when division_by_zero then null; end; end loop; end $$"),
            5 | 6 => format!("select public.copy_rows('{table}', $${}$$)", source(first)),
            _ => format!("{insert} {}", source(first)),
        }
    }

    fn migration(&mut self, table: &str) -> String {
        let ((id, _), kind) = (self.take_ids(1), self.choose(["int", "bigint", "numeric"]));
        self.choose([
            format!("truncate {table}"),
            format!("analyze {table}"),
            format!("alter table {table} add c{id} int default 7; alter table {table} alter c{id} set default 8"),
            format!("alter table {table} alter n type {kind}"),
            format!("alter table {table} drop body; alter table {table} add body text"),
        ])
    }

    /// The table in which the job logs the failure changes during the batch.
    fn failing_batch(&mut self) -> [Step; 4] {
        let (log, (first, last)) = (
            format!("log_{}", self.number),
            self.take_ids(self.part_rows * 11 / 10),
        );
        let change = self.choose([
            format!("truncate {log}"),
            format!("alter table {log} add c{first} int; alter table {log} alter c{first} set default {first}"),
            format!("drop table {log}; create table {log} (note text, id serial primary key)"),
        ]);
        [
            Step::Succeeds(format!(
                "savepoint batch; insert into keyed values ({first}, 0)"
            )),
            Step::Beside(change),
            Step::Fails(format!(
                "insert into keyed select g, {last} - 1 - g, repeat('x', 900) from generate_series({first} + 1, {last}) as g"
            )),
            Step::Succeeds(format!(
                "rollback to batch; insert into {log} values ('batch {first} has failed')"
            )),
        ]
    }
}
