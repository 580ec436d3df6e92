//! Which settings the mesh needs on this server, and why.
//!
//! Pure: policy, the disk's size, what the server knows and what the operator's files say come
//! in, a list comes out. What an operator configured is merged with or left alone, never
//! replaced; the feature that would need it replaced is named instead.

use super::conf::{Assigned, split_list};
use super::layout::LayoutKind;
use crate::config::{Parameters, Settings};
use crate::postgres::instance::library::Preload;
use crate::trust::credentials::TlsFiles;
use pgaa_core::observed::DiskFacts;
use std::collections::BTreeMap;

mod list;
#[cfg(test)]
mod tests;

/// What holds for a setting to be right, in the words of `pg_settings.setting`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rule {
    /// One of these.
    OneOf(Vec<String>),
    /// This much or more, in the unit of `pg_settings`.
    AtLeast(i64),
    /// This much or more, or 0 for no limit.
    AtLeastOrZero(i64),
    /// A list with this element.
    Includes(String),
    /// The operator may override it.
    Any,
}

impl Rule {
    /// Is `setting` right?
    #[must_use]
    pub fn holds(&self, setting: &str) -> bool {
        let number = || setting.parse::<i64>().ok();
        match self {
            Rule::OneOf(values) => values
                .iter()
                .any(|value| value.eq_ignore_ascii_case(setting)),
            Rule::AtLeast(least) => number().is_some_and(|number| number >= *least),
            Rule::AtLeastOrZero(least) => number().is_some_and(|n| n == 0 || n >= *least),
            Rule::Includes(element) => {
                let same = |entry: &String| entry.rsplit('/').next() == Some(element.as_str());
                split_list(setting).iter().any(same)
            }
            Rule::Any => true,
        }
    }

    /// The same for a value as a file has it.
    #[must_use]
    pub fn allows(&self, written: &str) -> bool {
        let number = || list::parse_milliseconds(written).map(|it| it.to_string());
        match self {
            Rule::OneOf(_) => self.holds(written) || list::is_on(written) && self.holds("on"),
            Rule::AtLeast(_) | Rule::AtLeastOrZero(_) => number().is_none_or(|it| self.holds(&it)),
            Rule::Includes(_) | Rule::Any => self.holds(written),
        }
    }
}

/// One setting that the mesh needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    /// The setting.
    pub name: &'static str,
    /// What our file says; `None` where the operator's own value serves, or is not ours to change.
    pub value: Option<String>,
    /// What is right.
    pub rule: Rule,
    /// Does a change need a restart?
    pub needs_restart: bool,
    /// Why, for people.
    pub reason: String,
}

impl Item {
    /// What is needed, for people.
    #[must_use]
    pub fn in_words(&self) -> String {
        match (&self.rule, &self.value) {
            (Rule::OneOf(_) | Rule::Any, Some(value)) => value.clone(),
            (Rule::OneOf(values), None) => values.join(" or "),
            (Rule::AtLeast(least) | Rule::AtLeastOrZero(least), _) => format!("at least {least}"),
            (Rule::Includes(element), _) => format!("a list with {element}"),
            (Rule::Any, None) => "anything".to_owned(),
        }
    }
}

/// What is off because the operator configured something else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// What doesn't work: "backups", "certificates".
    pub feature: &'static str,
    /// Why, with the place.
    pub why: String,
    /// What to do about it.
    pub remedy: String,
}

/// The whole list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequiredSettings {
    /// What is needed.
    pub items: Vec<Item>,
    /// The operator's `[parameters]`, unless an item has taken them in.
    pub parameters: Parameters,
    /// What is off.
    pub notes: Vec<Note>,
    /// The server module; `None` where it is not checked.
    pub module: Option<Preload>,
}

impl RequiredSettings {
    /// The item for a setting.
    #[must_use]
    pub fn item(&self, name: &str) -> Option<&Item> {
        self.items.iter().find(|item| item.name == name)
    }
}

/// What the list depends on.
#[derive(Debug, Clone, Copy)]
pub struct SettingInputs<'a> {
    /// The configuration.
    pub settings: &'a Settings,
    /// Where our certificate lies.
    pub tls: &'a TlsFiles,
    /// How the cluster is laid out.
    pub kind: &'a LayoutKind,
    /// The disk that holds the WAL.
    pub disk: DiskFacts,
    /// The parameters that the server knows, with their defaults.
    pub defaults: &'a BTreeMap<String, String>,
    /// The server module.
    pub module: &'a Preload,
    /// Are applications admitted only with it?
    pub requires_module: bool,
    /// `[parameters]`, without those that this server refuses.
    pub parameters: &'a Parameters,
    /// What archives the WAL, where this node owns the backups.
    pub archive: Option<&'a str>,
    /// Whom commits wait for; empty: nobody.
    pub standbys: &'a str,
    /// Do they confirm a commit before they have applied it?
    pub confirms_stored: bool,
    /// What the operator's files say.
    pub foreign: &'a BTreeMap<String, Assigned>,
    /// The `max_slot_wal_keep_size` that was written before, bytes: it stays while it is near
    /// enough, for the free bytes of a disk differ at every look.
    pub backstop_bytes: Option<u64>,
}

/// Lists what is needed.
#[must_use]
pub fn required_settings(inputs: SettingInputs<'_>) -> RequiredSettings {
    list::List::new(inputs).complete()
}
