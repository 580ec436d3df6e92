//! Derives each required setting.

mod connections;
mod replication;
mod wal;

use super::{Item, Note, RequiredSettings, Rule, SettingInputs};
use crate::instance::conf::{Assigned, split_list};
use crate::instance::layout::LayoutKind;

/// The list while it is made.
pub struct List<'a> {
    inputs: SettingInputs<'a>,
    needed: RequiredSettings,
}

impl<'a> List<'a> {
    /// An empty list.
    pub fn new(inputs: SettingInputs<'a>) -> List<'a> {
        List {
            inputs,
            needed: RequiredSettings::default(),
        }
    }

    /// Builds the list of all required settings.
    pub fn complete(mut self) -> RequiredSettings {
        self.add_replication();
        self.add_module();
        self.add_sizes();
        self.add_pglogical();
        self.add_durability();
        self.add_writes();
        self.add_logging();
        self.add_wal();
        self.add_certificates();
        self.add_addresses();
        self.add_parameters();
        self.needed
    }

    fn foreign(&self, name: &str) -> Option<&'a Assigned> {
        self.inputs.foreign.get(name)
    }

    /// The operator's value, from `[parameters]` or else from a file.
    fn foreign_value(&self, name: &str) -> Option<&'a str> {
        let configured = self.inputs.parameters.get(name);
        configured
            .or_else(|| Some(&self.foreign(name)?.value))
            .map(String::as_str)
    }

    /// A list of libraries: those of the operator's files, then those of `[parameters]`.
    fn foreign_list(&self, name: &str, default: &str) -> String {
        let in_files = self.foreign(name).map_or(default, |it| &it.value).trim();
        let configured = self.inputs.parameters.get(name).map_or("", String::as_str);
        split_list(configured)
            .iter()
            .fold(in_files.to_owned(), |list, it| with_library(&list, it))
    }

    fn add_parameters(&mut self) {
        let is_written =
            |name: &String| self.needed.item(name).is_some_and(|it| it.value.is_some());
        let rest = self
            .inputs
            .parameters
            .iter()
            .filter(|(name, _)| !is_written(name));
        let value = |name: &String, value: &String| {
            if name.ends_with("_preload_libraries") {
                self.foreign_list(name, "")
            } else {
                value.clone()
            }
        };
        self.needed.parameters = rest
            .map(|(name, it)| (name.clone(), value(name, it)))
            .collect();
    }

    fn add(&mut self, name: &'static str, value: Option<String>, rule: Rule, reason: &str) {
        let needs_restart = RESTART.contains(&name);
        self.needed.items.push(Item {
            name,
            value,
            rule,
            needs_restart,
            reason: reason.to_owned(),
        });
    }

    /// A setting that has to have this value.
    fn require_exactly(&mut self, name: &'static str, value: &str, reason: &str) {
        self.add(
            name,
            Some(value.to_owned()),
            Rule::OneOf(vec![value.to_owned()]),
            reason,
        );
    }

    /// A number that has to be this large; the operator's stays when it is larger.
    fn at_least(&mut self, name: &'static str, default: u32, least: u32, reason: &str) {
        let theirs = self
            .foreign_value(name)
            .and_then(|value| value.parse().ok());
        let value = least.max(theirs.unwrap_or(default));
        self.add(
            name,
            Some(value.to_string()),
            Rule::AtLeast(i64::from(least)),
            reason,
        );
    }

    /// A list that has to have `element`; the operator's elements stay, in their order.
    fn with_element(&mut self, name: &'static str, default: &str, element: &str, reason: &str) {
        let theirs = self.foreign_list(name, default);
        let value = if Rule::Includes(element.to_owned()).holds(&theirs) {
            theirs
        } else {
            with_library(&theirs, element)
        };
        self.add(
            name,
            Some(value),
            Rule::Includes(element.to_owned()),
            reason,
        );
    }

    fn note(&mut self, feature: &'static str, why: String, remedy: &str) {
        self.needed.notes.push(Note {
            feature,
            why,
            remedy: remedy.to_owned(),
        });
    }

    /// Debian and container runtimes rotate a server's log. Elsewhere it would grow without end, unless the operator has configured it.
    fn add_logging(&mut self) {
        let is_by_hand = LOGGING
            .iter()
            .any(|name| self.foreign_value(name).is_some());
        if is_by_hand
            || self.inputs.settings.paths.is_container()
            || matches!(self.inputs.kind, LayoutKind::Debian { .. })
        {
            return;
        }
        let why = "a file for each day of the week, so that the log doesn't grow without end";
        self.require_exactly("logging_collector", "on", why);
        self.require_exactly("log_filename", "postgresql-%a.log", why);
        self.require_exactly("log_rotation_size", "0", why);
        self.require_exactly("log_truncate_on_rotation", "on", why);
    }
}

/// Settings by which an operator takes charge of logging.
const LOGGING: [&str; 6] = [
    "logging_collector",
    "log_destination",
    "log_directory",
    "log_filename",
    "log_rotation_size",
    "log_truncate_on_rotation",
];

const ACTIVE_ORIGINS: &str = "max_active_replication_origins";

/// The settings of ours that only a restart changes (`pg_settings.context = 'postmaster'`).
const RESTART: [&str; 12] = [
    ACTIVE_ORIGINS,
    "wal_level",
    "track_commit_timestamp",
    "shared_preload_libraries",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "logging_collector",
    "archive_mode",
    "listen_addresses",
    "port",
    "unix_socket_directories",
];

/// The list with this library at its end, unless it has it.
fn with_library(list: &str, library: &str) -> String {
    if split_list(list).iter().any(|it| it == library) {
        return list.to_owned();
    }
    let comma = if list.is_empty() { "" } else { ", " };
    if library
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || c == '_')
    {
        format!("{list}{comma}{library}")
    } else {
        format!("{list}{comma}\"{}\"", library.replace('"', "\"\""))
    }
}

/// PostgreSQL's spellings of true (`parse_bool`), as far as people use them.
pub(super) fn is_on(value: &str) -> bool {
    matches!(
        value.to_ascii_lowercase().as_str(),
        "on" | "true" | "yes" | "1"
    )
}

/// A time setting whose plain unit is the millisecond.
pub(super) fn parse_milliseconds(value: &str) -> Option<i64> {
    let value = value.trim();
    let digits = value
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(value.len());
    let (number, unit) = value.split_at(digits);
    let factor = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(factor)
}
