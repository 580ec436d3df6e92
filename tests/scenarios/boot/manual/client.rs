//! An application on a host of its own, which keeps inserting numbers and remembers which commits have returned.

use super::password_of;
use crate::machine::Machine;
use crate::yard::Yard;
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use pgaa_harness::command::{clean, run};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

pub const TABLE: &str = "create table entry (id bigserial primary key, number int not null unique)";

const URL: &str = "postgresql://shop@10.77.0.11,10.77.0.12,10.77.0.13/shop?sslmode=require&target_session_attrs=read-write\
                   &connect_timeout=2&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1";

#[derive(Default)]
struct Ledger {
    /// The URL and the password.
    login: (String, String),
    attempted: u32,
    acknowledged: BTreeSet<u32>,
    /// Written just before a loss that the settings don't cover.
    excused: BTreeSet<u32>,
    /// The errors that the manual doesn't announce.
    surprises: Vec<String>,
}

/// A connection may fail or end, and a node that is no longer the home refuses or undoes the transaction.
fn is_announced(error: &str) -> bool {
    error
        .split_once("ERROR:  ")
        .is_none_or(|(_, state)| state.starts_with("25006") || state.starts_with("40001"))
}

/// It stops when it is dropped.
pub struct Client(Arc<Mutex<Ledger>>);

impl Client {
    pub fn start(yard: &mut Yard) -> Result<Client> {
        Client::start_at(yard, URL)
    }

    pub fn start_at(yard: &mut Yard, url: &str) -> Result<Client> {
        let namespace = yard.plug("app", Ipv4Addr::new(10, 77, 0, 99))?;
        let client = Client(Arc::default());
        let role = url.split(['/', '@']).nth(2).unwrap_or_default();
        client.log_in(url, &password_of(role));
        let shared = Arc::downgrade(&client.0);
        thread::spawn(move || {
            for (number, ledger) in (1..).map_while(|number| Some((number, shared.upgrade()?))) {
                ledger.lock().attempted = number;
                let (url, password) = ledger.lock().login.clone();
                let insert = format!("insert into entry (number) values ({number})");
                let psql = format!("{}/psql", pgaa_harness::server::SERVER_BIN);
                let arguments = [
                    "netns",
                    "exec",
                    &namespace,
                    &psql,
                    "-Xq",
                    "-vVERBOSITY=sqlstate",
                    &url,
                    "-c",
                    &insert,
                ];
                match run(clean("ip").args(arguments).env("PGPASSWORD", password)) {
                    Ok(_) => drop(ledger.lock().acknowledged.insert(number)),
                    Err(error) => {
                        let error = format!("{error:#}");
                        // The report of a failed scenario shows it beside the machines' journals.
                        eprintln!("{} the application failed: {error}", jiff::Timestamp::now());
                        let surprise = Some(error).filter(|it| !is_announced(it));
                        ledger.lock().surprises.extend(surprise);
                    }
                }
                thread::sleep(Duration::from_millis(200));
            }
        });
        Ok(client)
    }

    pub fn log_in(&self, url: &str, password: &str) {
        self.0.lock().login = (url.to_owned(), password.to_owned());
    }

    /// The number that it is writing. All lower ones have had their answer.
    pub fn position(&self) -> u32 {
        self.0.lock().attempted
    }

    pub fn has_written_after(&self, position: u32) -> bool {
        self.0.lock().acknowledged.last() > Some(&position)
    }

    /// The most attempts in a row that have failed since this position.
    pub fn longest_failure(&self, position: u32) -> u32 {
        let numbers = Vec::from_iter(self.0.lock().acknowledged.range(position..).copied());
        numbers
            .windows(2)
            .map(|it| it[1] - it[0] - 1)
            .max()
            .unwrap_or_default()
    }

    pub fn excuse(&self, numbers: RangeInclusive<u32>) {
        self.0.lock().excused.extend(numbers);
    }

    /// The machine's numbers below `position`. Fails if it lacks one whose commit has returned.
    pub fn numbers_on(&self, machine: &Machine, position: u32) -> Result<BTreeSet<u32>> {
        let rows = machine.sql(&format!(
            "select number from public.entry where number < {position}"
        ))?;
        let found: BTreeSet<u32> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
        let ledger = self.0.lock();
        ensure!(ledger.surprises.is_empty(), "{:?}", ledger.surprises);
        let lost: Vec<&u32> = ledger
            .acknowledged
            .range(..position)
            .filter(|it| !found.contains(it) && !ledger.excused.contains(it))
            .collect();
        ensure!(lost.is_empty(), "{} lacks {lost:?}", machine.name());
        Ok(found)
    }
}
