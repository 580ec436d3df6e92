//! Stage one: one file, or the environment, taken apart into typed values with their origins.
//!
//! Checks names and types, not meaning: a value may yet be overridden by a later layer.

use super::keys::{self, ConfigKey, KeyKind, PARAMETERS};
use super::problem::{ConfigProblem, SettingOrigin};
use std::path::Path;
use toml_edit::{Document, Item, Key, TableLike, Value};

/// The old and the current name of each renamed setting. User-data can't be rewritten, and boots new machines for years, so rows are
/// never removed.
const RENAMED: [(&str, &str); 3] = [
    ("cluster.expect", "cluster.bootstrap_expect"),
    ("backup.hand_over_s", "backup.failover_after_s"),
    ("backup.prove", "backup.verify_schedule"),
];

/// A typed value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingValue {
    /// A string.
    Text(String),
    /// A whole number.
    Integer(i64),
    /// A list of strings.
    List(Vec<String>),
    /// True or false.
    Flag(bool),
}

/// One key that a fragment sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// "section.key"; in the table of keys.
    pub key: String,
    /// The new value.
    pub value: SettingValue,
    /// Here.
    pub origin: SettingOrigin,
}

/// One of PostgreSQL's parameters that a fragment sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parameter {
    /// As PostgreSQL reads it.
    pub value: String,
    /// Where it is set.
    pub origin: SettingOrigin,
}

/// A fragment's settings and problems.
#[derive(Debug, Default)]
pub struct Fragment {
    /// Keys that are set well.
    pub entries: Vec<Entry>,
    /// `[parameters]`, by their names in lower case.
    pub parameters: Vec<(String, Parameter)>,
    /// Everything else.
    pub problems: Vec<ConfigProblem>,
    /// One notice for each key that is set by an old name.
    pub old_names: Vec<ConfigProblem>,
}

impl Fragment {
    /// Sets one setting by its full name.
    pub fn set_item(&mut self, name: &str, item: &Item, origin: SettingOrigin) {
        match (parameter_name(name), find_key(name)) {
            (Some(parameter), _) => match item.as_value().and_then(parameter_text) {
                Some(value) => self.set_parameter(parameter, value, origin),
                None => {
                    let text = format!(
                        "must be a string, a number, true or false, not {}",
                        describe_item(item)
                    );
                    self.problems.push(ConfigProblem::new(origin, name, text));
                }
            },
            (None, Some(key)) => self.set(key, name, from_item(key.kind, item), origin),
            (None, None) => self.problems.push(unknown_key(origin, name)),
        }
    }

    fn set_parameter(&mut self, name: &str, value: String, origin: SettingOrigin) {
        self.parameters
            .push((name.to_ascii_lowercase(), Parameter { value, origin }));
    }

    /// Sets `key`, which the user wrote as `written`.
    fn set(
        &mut self,
        key: &ConfigKey,
        written: &str,
        value: Result<SettingValue, String>,
        origin: SettingOrigin,
    ) {
        let name = keys::site_of_key(written).map_or(key.name, |_| written);
        let entry = match value {
            Ok(value) => Entry {
                key: name.to_owned(),
                value,
                origin,
            },
            Err(text) => {
                self.problems
                    .push(ConfigProblem::new(origin, written, text));
                return;
            }
        };
        if written == name {
            self.entries.push(entry);
            return;
        }
        let current = match entry.origin {
            SettingOrigin::Environment(_) => key.variable(),
            SettingOrigin::File { .. } | SettingOrigin::Mesh | SettingOrigin::Default => {
                key.name.to_owned()
            }
        };
        let text = format!("renamed to {current}; the old name still works");
        self.old_names
            .push(ConfigProblem::new(entry.origin.clone(), written, text));
        // Later entries win, so the current name does if a fragment has both.
        self.entries.insert(0, entry);
    }
}

/// PostgreSQL's name for "parameters.NAME".
#[must_use]
pub fn parameter_name(name: &str) -> Option<&str> {
    name.strip_prefix(PARAMETERS)?.strip_prefix('.')
}

fn parameter_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Float(number) => Some(number.value().to_string()),
        Value::Boolean(flag) => Some(if *flag.value() { "on" } else { "off" }.to_owned()),
        Value::Array(items) => {
            let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            Some(texts?.join(", "))
        }
        Value::Datetime(_) | Value::InlineTable(_) => None,
    }
}

/// The key with this current or old name.
pub fn find_key(name: &str) -> Option<&'static ConfigKey> {
    let renamed = RENAMED.iter().find(|(old, _)| *old == name);
    keys::find_key(renamed.map_or(name, |(_, current)| current))
}

struct File<'a> {
    path: &'a Path,
    text: &'a str,
}

impl File<'_> {
    fn origin(&self, span: Option<std::ops::Range<usize>>) -> SettingOrigin {
        let line = span.map_or(0, |span| line_of(self.text, span.start));
        SettingOrigin::File {
            path: self.path.to_owned(),
            line,
        }
    }

    /// Describes a syntax error. The parser calls a repeated section and a repeated key "duplicate key", and doesn't
    /// say which.
    fn syntax_error(&self, error: &toml_edit::TomlError) -> String {
        let message = error
            .message()
            .lines()
            .next()
            .unwrap_or("it cannot be read");
        let span = error.span().unwrap_or_default();
        let key = self.text.get(span.clone()).unwrap_or_default();
        if message != "duplicate key" || key.is_empty() {
            return format!("not valid TOML: {message}");
        }
        let before = self.text.get(..span.start).unwrap_or_default();
        let line_start = before.rsplit('\n').next().unwrap_or_default();
        if line_start.trim_start().starts_with('[') {
            format!("there is a section [{key}] above already: write all its keys there")
        } else {
            format!("{key} is set twice: remove one of the two lines")
        }
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().get(..offset).unwrap_or(text.as_bytes());
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

/// Takes a TOML file apart.
#[must_use]
pub fn from_toml(path: &Path, text: &str) -> Fragment {
    let file = File { path, text };
    let mut fragment = Fragment::default();
    match Document::parse(text) {
        Ok(document) => read_root(&file, document.as_table(), &mut fragment),
        Err(error) => {
            let origin = file.origin(error.span());
            let text = file.syntax_error(&error);
            fragment.problems.push(ConfigProblem::new(origin, "", text));
        }
    }
    fragment
}

fn read_root(file: &File<'_>, root: &dyn TableLike, fragment: &mut Fragment) {
    for (name, item) in root.iter() {
        let origin = file.origin(root.key(name).and_then(Key::span));
        let known = name == PARAMETERS || keys::section_names().contains(&name);
        match item.as_table_like() {
            Some(table) if known => read_section(file, name, table, fragment),
            Some(_) => fragment.problems.push(unknown_section(origin, name)),
            None if known => {
                let text = format!("this is a section: write [{name}] and its keys below it");
                fragment
                    .problems
                    .push(ConfigProblem::new(origin, name, text));
            }
            None => fragment.problems.push(unknown_key(origin, name)),
        }
    }
}

fn read_section(file: &File<'_>, section: &str, table: &dyn TableLike, fragment: &mut Fragment) {
    for (leaf, item) in table.iter() {
        let name = format!("{section}.{leaf}");
        let span = table.key(leaf).and_then(Key::span).or_else(|| item.span());
        let origin = file.origin(span);
        match item
            .as_table_like()
            .filter(|_| section == PARAMETERS || name == keys::SITE_ROLES)
        {
            // TOML reads the dot in an extension's parameter as a table.
            Some(inner) => read_section(file, &name, inner, fragment),
            None => fragment.set_item(&name, item, origin),
        }
    }
}

fn unknown_section(origin: SettingOrigin, name: &str) -> ConfigProblem {
    let known = [keys::section_names(), vec![PARAMETERS]].concat();
    let text = match keys::most_similar(name, known.iter().copied()) {
        Some(near) => format!("unknown section; did you mean [{near}]?"),
        None => format!("unknown section; there are {}", known.join(", ")),
    };
    ConfigProblem::new(origin, &format!("[{name}]"), text)
}

pub fn unknown_key(origin: SettingOrigin, name: &str) -> ConfigProblem {
    let text = match keys::nearest_key(name) {
        Some(near) => format!("unknown key; did you mean {near}?"),
        None => "unknown key; \"pgaa-agent config show\" lists all keys".to_owned(),
    };
    ConfigProblem::new(origin, name, text)
}

fn from_item(kind: KeyKind, item: &Item) -> Result<SettingValue, String> {
    let wrong = |found: &str| format!("must be {}, not {found}", kind.describe());
    match kind {
        KeyKind::Text | KeyKind::Path | KeyKind::Word(_) => {
            let text = item.as_str().ok_or_else(|| wrong(&describe_item(item)))?;
            check_bounds(kind, SettingValue::Text(text.to_owned()))
        }
        KeyKind::Integer { .. } => {
            let number = item
                .as_integer()
                .ok_or_else(|| wrong(&describe_item(item)))?;
            check_bounds(kind, SettingValue::Integer(number))
        }
        KeyKind::List => {
            let array = item.as_array().ok_or_else(|| wrong(&describe_item(item)))?;
            let texts: Option<Vec<String>> = array
                .iter()
                .map(|value| value.as_str().map(str::to_owned))
                .collect();
            Ok(SettingValue::List(texts.ok_or_else(|| {
                wrong("a list with an element that is not a string")
            })?))
        }
        KeyKind::Flag => {
            let flag = item.as_bool().ok_or_else(|| wrong(&describe_item(item)))?;
            Ok(SettingValue::Flag(flag))
        }
    }
}

fn describe_item(item: &Item) -> String {
    match item.as_value() {
        Some(value) if value.is_str() => format!("the string {}", value.to_string().trim()),
        Some(value) if value.is_array() => "a list".to_owned(),
        Some(value) if value.is_inline_table() => "a table".to_owned(),
        Some(value) => value.to_string().trim().to_owned(),
        None => "a table".to_owned(),
    }
}

/// Checks a value of the right TOML type against the bounds of its kind.
fn check_bounds(kind: KeyKind, value: SettingValue) -> Result<SettingValue, String> {
    match (kind, &value) {
        (KeyKind::Integer { min, max }, SettingValue::Integer(number))
            if !(min..=max).contains(number) =>
        {
            Err(format!("must be {}, not {number}", kind.describe()))
        }
        (KeyKind::Path, SettingValue::Text(path)) if !path.starts_with('/') => {
            Err(format!("must be an absolute path, not {path:?}"))
        }
        (KeyKind::Word(words), SettingValue::Text(word)) if !words.contains(&word.as_str()) => {
            let near = keys::most_similar(word, words.iter().copied());
            let hint = near
                .map(|near| format!("; did you mean {near:?}?"))
                .unwrap_or_default();
            Err(format!("must be {}, not {word:?}{hint}", kind.describe()))
        }
        (
            KeyKind::Text
            | KeyKind::Word(_)
            | KeyKind::Path
            | KeyKind::Integer { .. }
            | KeyKind::List
            | KeyKind::Flag,
            _,
        ) => Ok(value),
    }
}

/// Takes the variables named `PGAA_SECTION__KEY`; others are not ours. Lists are separated by
/// commas.
#[must_use]
pub fn from_environment(variables: &[(String, String)]) -> Fragment {
    let mut fragment = Fragment::default();
    for (variable, text) in variables {
        let Some((section, leaf)) = variable
            .strip_prefix("PGAA_")
            .and_then(|rest| rest.split_once("__"))
        else {
            continue;
        };
        let origin = SettingOrigin::Environment(variable.clone());
        let name = format!("{}.{}", section.to_lowercase(), leaf.to_lowercase());
        let name = name.replacen("writes.site_roles__", "writes.site_roles.", 1);
        match find_key(&name) {
            None if parameter_name(&name).is_some() => {
                fragment.set_parameter(&leaf.replace("__", "."), text.clone(), origin);
            }
            None => fragment.problems.push(unknown_variable(origin, &name)),
            Some(key) => fragment.set(key, &name, from_text(key.kind, text), origin),
        }
    }
    fragment
}

fn unknown_variable(origin: SettingOrigin, name: &str) -> ConfigProblem {
    let near = keys::nearest_key(name).and_then(keys::find_key);
    let text = match near {
        Some(key) => format!("unknown key; did you mean {}?", key.variable()),
        None => "unknown key; \"pgaa-agent config show\" lists all keys".to_owned(),
    };
    ConfigProblem::new(origin, name, text)
}

/// Reads a value that was typed without TOML's quotes.
pub fn from_text(kind: KeyKind, text: &str) -> Result<SettingValue, String> {
    let value = match kind {
        KeyKind::Text | KeyKind::Path | KeyKind::Word(_) => SettingValue::Text(text.to_owned()),
        KeyKind::Integer { .. } => {
            let wrong = |_| format!("must be {}, not {text:?}", kind.describe());
            SettingValue::Integer(text.trim().parse().map_err(wrong)?)
        }
        KeyKind::List => {
            let items = text
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty());
            SettingValue::List(items.map(str::to_owned).collect())
        }
        KeyKind::Flag => {
            let wrong = |_| format!("must be {}, not {text:?}", kind.describe());
            SettingValue::Flag(text.trim().parse().map_err(wrong)?)
        }
    };
    check_bounds(kind, value)
}
