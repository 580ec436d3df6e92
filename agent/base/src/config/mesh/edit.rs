//! Parses an operator's input into changes of the mesh's settings.

use crate::config::fragment::{self, SettingValue, find_key, parameter_name};
use crate::config::keys::{self, ConfigKey, KeyKind, PARAMETERS};
use crate::config::problem::{ConfigError, ConfigProblem, SettingOrigin};
use crate::config::show::{key_in_section, to_toml};
use crate::config::sources::Merged;
use crate::words::strip_byte_order_mark;
use pgaa_core::cluster::mesh_config::{MeshConfig, MeshFile, SecretText};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::Read;
use std::path::Path;
use toml_edit::DocumentMut;

/// Keys and certificates are smaller.
const FILE_BYTES_MAX: u64 = 32 * 1024;

/// One change of a setting, which has its full name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Sets it to this TOML.
    Set(String, String),
    /// Adds items to its list.
    Append(String, Vec<String>),
    /// Removes items from its list.
    Remove(String, Vec<String>),
    /// Gives every node a file with this content, and sets it to that file's path.
    File(String, SecretText),
    /// Leaves it to each node's files.
    Unset(String),
}

/// The full name of a setting that all nodes can get.
pub fn parse_name(typed: &str) -> Result<String, String> {
    let name = full_name(typed)?;
    if keys::find_key(&name).is_none_or(ConfigKey::is_mesh_wide) {
        Ok(name)
    } else {
        Err(format!(
            "{name} belongs to one node: set it in that node's /etc/pgaa/agent.toml, then systemctl reload pgaa-agent"
        ))
    }
}

/// A name that is no key of the agent is one of PostgreSQL's parameters.
fn full_name(typed: &str) -> Result<String, String> {
    // The names of sites are case-sensitive.
    if keys::site_of_key(typed.trim()).is_some() {
        return Ok(typed.trim().to_owned());
    }
    let name = typed.trim().to_ascii_lowercase();
    if keys::site_of_key(&name).is_some() {
        return Ok(name);
    }
    if let Some(key) = find_key(&name) {
        return Ok(key.name.to_owned());
    }
    if parameter_name(&name).is_some() {
        return Ok(name);
    }
    // PostgreSQL accepts any name with a dot, so it would not notice a misspelt key.
    let is_meant = |(section, _): (&str, &str)| {
        keys::most_similar(section, keys::section_names().into_iter()).is_some()
    };
    if name.split_once('.').is_some_and(is_meant) {
        Err(format!(
            "{name}: {}",
            fragment::unknown_key(SettingOrigin::Mesh, &name).text
        ))
    } else {
        Ok(format!("{PARAMETERS}.{name}"))
    }
}

fn split_assignment(assignment: &str) -> Result<(&str, &str), String> {
    assignment.split_once('=').ok_or(format!(
        "{assignment:?} is not NAME=VALUE, like work_mem=16MB"
    ))
}

fn value_of(name: &str, text: &str) -> Result<SettingValue, String> {
    let value = match keys::find_key(name) {
        Some(key) if key.kind == KeyKind::List => parse_list(name, text).map(SettingValue::List),
        Some(key) => fragment::from_text(key.kind, text),
        None => Ok(SettingValue::Text(text.to_owned())),
    };
    value.map_err(|why| format!("{name}: {why}"))
}

/// Reads `NAME=VALUE`, `NAME+=VALUE` or `NAME-=VALUE`, and the file that it may name.
pub fn parse_assignment(assignment: &str) -> Result<Edit, String> {
    let (typed, text) = split_assignment(assignment)?;
    let name = parse_name(typed.trim_end_matches(['+', '-']))?;
    let key = keys::find_key(&name);
    let is_list = key.map_or(name.ends_with("_libraries"), |it| it.kind == KeyKind::List);
    match typed.chars().last() {
        Some('+') if is_list => Ok(Edit::Append(name.clone(), parse_list(&name, text)?)),
        Some('-') if is_list => Ok(Edit::Remove(name.clone(), parse_list(&name, text)?)),
        Some(sign @ ('+' | '-')) => Err(format!("{name} is not a list: use = instead of {sign}=")),
        _ if key.is_some_and(ConfigKey::names_file) => file_edit(&name, Path::new(text)),
        _ => Ok(Edit::Set(name.clone(), to_toml(&value_of(&name, text)?))),
    }
}

/// Writes `NAME=VALUE` into a node's configuration file.
pub fn assign_in_file(file: &mut DocumentMut, assignment: &str) -> Result<(), String> {
    let (typed, text) = split_assignment(assignment)?;
    let name = full_name(typed)?;
    set_in_file(file, &name, &to_toml(&value_of(&name, text)?))
}

/// Writes a setting, by its full name and with its value in TOML, into a node's configuration file.
pub fn set_in_file(file: &mut DocumentMut, name: &str, value: &str) -> Result<(), String> {
    let value: toml_edit::Value = value.parse().map_err(|error| format!("{name}: {error}"))?;
    let (section, leaf) = name.split_once('.').unwrap_or_default();
    let section = file.entry(section).or_insert_with(toml_edit::table);
    match keys::site_of_key(name) {
        Some(site) => {
            section["site_roles"].or_insert(toml_edit::table())[site] = toml_edit::value(value)
        }
        None => section[leaf] = toml_edit::value(value),
    }
    Ok(())
}

/// A TOML array, or items with commas between them. An access rule or an option may contain commas itself.
fn parse_list(name: &str, text: &str) -> Result<Vec<String>, String> {
    if text.starts_with('[') {
        return parse_strings(text).ok_or(format!("{text} is not a list like [\"a\", \"b\"]"));
    }
    let is_single = ["postgres.access_rules", "backup.options"].contains(&name);
    let items = text.split(|c| c == ',' && !is_single).map(str::trim);
    Ok(items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect())
}

fn parse_strings(array: &str) -> Option<Vec<String>> {
    let value: toml_edit::Value = array.parse().ok()?;
    value
        .as_array()?
        .iter()
        .map(|item| item.as_str().map(str::to_owned))
        .collect()
}

fn file_edit(name: &str, path: &Path) -> Result<Edit, String> {
    let mut content = String::new();
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut content));
    // The path isn't repeated: somebody may have typed the secret itself.
    match read {
        Err(error) => Err(format!(
            "{name}: give the path of a text file, whose content all nodes get: {error}"
        )),
        Ok(size) if content.trim().is_empty() || size as u64 > FILE_BYTES_MAX => Err(format!(
            "{name}: the file is empty, or has more than {} KiB",
            FILE_BYTES_MAX / 1024
        )),
        Ok(_) => Ok(Edit::File(name.to_owned(), SecretText(content))),
    }
}

/// The version after `current`. A list that the mesh has not set yet continues the one in `files`.
pub fn apply_edits(
    current: &MeshConfig,
    files: &Merged,
    edits: &[Edit],
) -> Result<MeshConfig, String> {
    let mut next = current.clone();
    next.version += 1;
    for edit in edits {
        match edit {
            Edit::Set(name, value) => drop(next.values.insert(name.clone(), value.clone())),
            Edit::Append(name, items) | Edit::Remove(name, items) => {
                let merged = files.with_mesh(&next, &mut Vec::new());
                let value = edited_list(name, &merged, items, matches!(edit, Edit::Remove(..)))?;
                next.values.insert(name.clone(), to_toml(&value));
            }
            Edit::File(name, content)
                if next
                    .files
                    .get(name)
                    .is_some_and(|it| it.content == *content) => {}
            Edit::File(name, content) => {
                let file = MeshFile {
                    since: next.version,
                    content: content.clone(),
                };
                next.files.insert(name.clone(), file);
            }
            Edit::Unset(name) => {
                next.values.remove(name);
                next.files.remove(name);
            }
        }
    }
    Ok(next)
}

fn edited_list(
    name: &str,
    merged: &Merged,
    items: &[String],
    removes: bool,
) -> Result<SettingValue, String> {
    let parameter = parameter_name(name);
    let mut all = match (
        parameter.and_then(|name| merged.parameters().get(name)),
        merged.value(name),
    ) {
        (Some(parameter), _) => parse_list(name, &parameter.value).unwrap_or_default(),
        (None, Some(SettingValue::List(all))) => all,
        (None, _) => Vec::new(),
    };
    for item in items {
        let is_meant = |it: &String| it.split_whitespace().eq(item.split_whitespace());
        match (removes, all.iter().any(is_meant)) {
            (true, true) => all.retain(|it| !is_meant(it)),
            (true, false) => return Err(format!("{name} has no {item:?}: it is {all:?}")),
            (false, true) => {}
            (false, false) => all.push(item.clone()),
        }
    }
    Ok(match parameter {
        Some(_) => SettingValue::Text(all.join(", ")),
        None => SettingValue::List(all),
    })
}

/// The mesh's settings as a file to edit.
#[must_use]
pub fn editable_document(mesh: &MeshConfig) -> String {
    let mut sections: BTreeMap<&str, String> = [(PARAMETERS, String::new())].into();
    for name in mesh.names() {
        let (section, _) = name.split_once('.').unwrap_or_default();
        let value = mesh.display_value(name).unwrap_or_default();
        let _ = writeln!(
            sections.entry(section).or_default(),
            "{} = {value}",
            key_in_section(name)
        );
    }
    let mut text = "# The settings of all nodes, as in agent.toml: \"pgaa-agent config sample\" describes them.\n\
                    # Remove a line to leave its setting to each node's files.\n"
        .to_owned();
    for (section, lines) in sections {
        let _ = write!(text, "\n[{section}]\n{lines}");
    }
    text
}

/// The changes that `edited`, the file at `path`, makes to the [`editable_document`] `original`.
pub fn edits_of_document(
    path: &Path,
    original: &str,
    edited: &str,
) -> Result<Vec<Edit>, ConfigError> {
    let (before, after) = (
        lines_of(path, original),
        lines_of(path, strip_byte_order_mark(edited)),
    );
    let (before, (after, mut problems)) = (before.0, after);
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let mut edits: Vec<Edit> = removed.cloned().map(Edit::Unset).collect();
    for (name, (value, origin)) in after {
        if before.get(&name).is_some_and(|(old, _)| *old == value) {
            continue;
        }
        let edit = parse_name(&name).and_then(|name| match (keys::find_key(&name), &value) {
            (Some(key), SettingValue::Text(file)) if key.names_file() => {
                file_edit(&name, Path::new(file))
            }
            _ => Ok(Edit::Set(name, to_toml(&value))),
        });
        match edit {
            Ok(edit) => edits.push(edit),
            Err(text) => problems.push(ConfigProblem::new(origin, "", text)),
        }
    }
    if problems.is_empty() {
        Ok(edits)
    } else {
        Err(ConfigError { problems })
    }
}

type Lines = BTreeMap<String, (SettingValue, SettingOrigin)>;

fn lines_of(path: &Path, text: &str) -> (Lines, Vec<ConfigProblem>) {
    let fragment = fragment::from_toml(path, text);
    let keys = fragment
        .entries
        .into_iter()
        .map(|it| (it.key, (it.value, it.origin)));
    let parameters = fragment.parameters.into_iter();
    let parameters = parameters.map(|(name, it)| {
        (
            format!("{PARAMETERS}.{name}"),
            (SettingValue::Text(it.value), it.origin),
        )
    });
    (keys.chain(parameters).collect(), fragment.problems)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> Merged {
        Merged::of_text(
            Path::new("agent.toml"),
            "[postgres]\nclients = [\"10.0.1.0/24\"]\n",
        )
        .0
    }

    fn edited(current: &MeshConfig, typed: &[&str]) -> MeshConfig {
        let edits: Vec<Edit> = typed
            .iter()
            .map(|it| parse_assignment(it).unwrap())
            .collect();
        apply_edits(current, &files(), &edits).unwrap()
    }

    #[test]
    fn assignments_reach_keys_parameters_and_lists() {
        let typed = [
            "Work_Mem=16MB",
            "auto_explain.log_min_duration=1s",
            "backup.keep_full=4",
            "postgres.clients+=10.0.3.0/24,10.0.2.0/24",
            "postgres.clients-=10.0.3.0/24",
            "postgres.access_rules=host a,b all all md5",
            "shared_preload_libraries+=auto_explain",
            "shared_preload_libraries+=pg_stat_statements,auto_explain",
        ];
        let expected = [
            "+ backup.keep_full = 4",
            "+ parameters.auto_explain.log_min_duration = \"1s\"",
            "+ parameters.shared_preload_libraries = \"auto_explain, pg_stat_statements\"",
            "+ parameters.work_mem = \"16MB\"",
            "+ postgres.access_rules = [\"host a,b all all md5\"]",
            "- postgres.clients = [\"10.0.1.0/24\"]  # in this node's files",
            "+ postgres.clients = [\"10.0.1.0/24\", \"10.0.2.0/24\"]",
        ];
        let initial = MeshConfig::default();
        assert_eq!(
            super::super::describe_difference(&initial, &edited(&initial, &typed), &files()),
            expected
        );
    }

    #[test]
    fn each_site_has_its_own_list_of_roles() {
        let typed = [
            "writes.site_roles.fra=a,b",
            "writes.site_roles.fra-=b",
            "writes.site_roles.São.Paulo+=b",
        ];
        let mesh = edited(&MeshConfig::default(), &typed);
        let mut file = DocumentMut::new();
        for (name, value) in &mesh.values {
            set_in_file(&mut file, name, value).unwrap();
        }
        for text in [editable_document(&mesh), file.to_string()] {
            let (merged, problems) = Merged::of_text(Path::new("agent.toml"), &text);
            let found = merged
                .site_roles()
                .map(|(name, it)| format!("{name} {it:?}"));
            assert_eq!(
                found.collect::<Vec<_>>(),
                [
                    r#"writes.site_roles.São.Paulo ["b"]"#,
                    r#"writes.site_roles.fra ["a"]"#
                ],
                "{problems:?}"
            );
        }
    }

    #[test]
    fn slips_are_refused_with_the_next_step() {
        for (typed, words) in [
            ("work_mem", "NAME=VALUE"),
            ("bakup.keep_full=4", "did you mean backup.keep_full"),
            ("backup.keep_full=many", "a whole number"),
            ("backup.keep_full+=1", "is not a list"),
            ("node.name=db9", "belongs to one node"),
            ("backup.key_file=hunter2", "path of a text file"),
        ] {
            let error = parse_assignment(typed).unwrap_err();
            assert!(
                error.contains(words) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_document_yields_only_what_was_changed_in_it() {
        let mut mesh = edited(
            &MeshConfig::default(),
            &["work_mem=16MB", "a.b=it's \"x\"", "rows.history_days=9"],
        );
        let content = SecretText("hunter2".to_owned());
        mesh.files
            .insert("backup.key_file".to_owned(), MeshFile { since: 1, content });
        let (path, original) = (Path::new("mesh.toml"), editable_document(&mesh));
        assert!(!original.contains("hunter2"));
        assert_eq!(
            edits_of_document(path, &original, &original),
            Ok(Vec::new())
        );
        let changed = original
            .replace("history_days = 9", "")
            .replace("\"16MB\"", "\"8MB\"\nx.y = true");
        let expected = vec![
            Edit::Unset("rows.history_days".into()),
            Edit::Set("parameters.work_mem".into(), "\"8MB\"".into()),
            Edit::Set("parameters.x.y".into(), "\"on\"".into()),
        ];
        assert_eq!(edits_of_document(path, &original, &changed), Ok(expected));
    }
}
