//! A WAL sender's second session on this server, which writes the feed's tables. The sender can't do that itself, because its caches hold
//! the catalog as of the WAL that it decodes.

use crate::mesh::own_function::find_own_function;
use crate::pg::libpq::{Answer, Connection};
use crate::pg::sockets::{Interest, READABLE};
use crate::pg::{self, Procedure};
use pgrx::PgSqlErrorCode::{ERRCODE_CANNOT_CONNECT_NOW, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE};
use pgrx::pg_sys::panic::ErrorReport;
use pgrx::{PgLogLevel, pg_sys};
use std::ffi::{CStr, CString};

/// As for the agent's sessions.
const OPTIONS: &CStr = c"-c pgaa.agent_session=on -c pgaa.replicate_schema=off -c role=none -c search_path=pg_catalog,pg_temp \
    -c synchronous_commit=local -c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed \
    -c statement_timeout=0 -c lock_timeout=0 -c idle_session_timeout=0 -c client_encoding=UTF8 -c jit=off -c timezone=UTC";

pub struct Recorder {
    connection: Connection,
    phase: Phase,
}

enum Phase {
    Idle,
    Writing,
    /// The result is withheld until other nodes have received the commit.
    Replicating(String),
}

impl Recorder {
    /// `None` unless this is the mesh's database.
    pub fn connect() -> Option<Recorder> {
        let [user, database] = pg::in_transaction(|| {
            let types = [pg_sys::TEXTOID, pg_sys::INT8OID, pg_sys::INT8OID];
            let function = Procedure::find(find_own_function(c"open_feed", &types)?)?;
            Some([pg::role_name(function.proowner), pg::database_name()])
        })?;
        let [host, port] = pg::local_socket();
        let parameters: [(&CStr, &CStr); 6] = [
            (c"dbname", &database),
            (c"host", &host),
            (c"port", &port),
            (c"user", &user),
            (c"application_name", c"pgaa feed"),
            (c"options", OPTIONS),
        ];
        Some(Recorder {
            connection: Connection::open(&parameters, true),
            phase: Phase::Idle,
        })
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub fn interest(&self) -> Interest {
        (self.connection.socket(), READABLE)
    }

    /// Starts a query that returns one value. The recorder must be idle.
    pub fn start(&mut self, query: String) {
        self.send(&CString::new(query).unwrap_or_default());
        self.phase = Phase::Writing;
    }

    fn send(&self, query: &CStr) {
        let is_open = self.connection.require_open();
        let sent = is_open.and_then(|()| self.connection.send_command(query));
        sent.unwrap_or_else(|error| report_lost(&error));
    }

    /// Returns the query's value once other nodes have received its writes. A null value is returned at once, as an empty string.
    pub fn poll(&mut self) -> Option<String> {
        let answer = self.connection.answer();
        let value = match answer.unwrap_or_else(|error| report_lost(&error))? {
            Answer::Value(value) => value,
            Answer::Error { sqlstate, texts } => report_error(&sqlstate, texts),
        };
        let result = match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Replicating(result) if value == "t" => return Some(result),
            Phase::Replicating(result) => result,
            Phase::Writing | Phase::Idle if value.is_empty() => return Some(value),
            Phase::Writing | Phase::Idle => value,
        };
        self.send(c"SELECT pgaa.await_feed_copies()");
        self.phase = Phase::Replicating(result);
        None
    }
}

fn report_lost(error: &str) -> ! {
    let message = "the replication slot's own session on this server has failed";
    report_error("", [message, error, ""].map(str::to_owned))
}

/// Consumers give up after SQLSTATE 55000, so that is passed on. Any other error becomes 57P03, after which they retry.
fn report_error(sqlstate: &str, [message, detail, hint]: [String; 3]) -> ! {
    let code = match sqlstate {
        "55000" => ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        _ => ERRCODE_CANNOT_CONNECT_NOW,
    };
    let mut report = ErrorReport::new(code, message, pgrx::function_name!());
    if !detail.is_empty() {
        report = report.set_detail(detail);
    }
    if !hint.is_empty() {
        report = report.set_hint(hint);
    }
    report.report(PgLogLevel::ERROR);
    unreachable!()
}
