//! docs/reference.md: written from the program itself, so that it is never older.

use super::help::grouped_command;
use clap::builder::PossibleValue;
use clap::{Arg, Command};
use pgaa_base::config::describe_default;
use pgaa_base::config::keys::{KEYS, KeyKind};
use pgaa_base::events::EventKind;
use pgaa_core::finding::FindingCode;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use strum::{EnumMessage, IntoEnumIterator};

const HEAD: &str = "\
# Reference

Commands, settings and events of `pgaa-agent`. This page is generated from the program, and a test compares
them. [Monitoring](monitoring.md#metrics) lists the metrics, [Troubleshooting](troubleshooting.md) the problems that
`status` reports, and [Concepts](concepts.md#states-of-a-node) the states of a node.

- [Commands](#commands), [settings](#settings), [status codes](#status-codes), [events](#events)

## Commands

Every command takes `--socket`, `--config`, `--config-dir` and `--verbose` (see `--help`). Those
marked `-o json` take `--output FORMAT`, and print [JSON](json.md) with it.
";

fn is_output(of: &Arg) -> bool {
    of.get_long() == Some("output") && of.get_short() == Some('o')
}

fn describe_argument(of: &Arg) -> Option<(String, String)> {
    if of.is_hide_set()
        || of.is_global_set()
        || is_output(of)
        || matches!(of.get_id().as_str(), "help" | "version")
    {
        return None;
    }
    let value = of.get_value_names().map(|names| {
        let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
        names.join(" ")
    });
    let takes_value = of.get_action().takes_values();
    let name = match (of.get_long(), value.filter(|_| takes_value)) {
        (Some(long), Some(value)) => format!("--{long} {value}"),
        (Some(long), None) => format!("--{long}"),
        (None, value) => value.unwrap_or_else(|| of.get_id().as_str().to_uppercase()),
    };
    let mut help = of.get_help().map(ToString::to_string).unwrap_or_default();
    let values = of.get_possible_values();
    let values = values
        .iter()
        .filter(|value| takes_value && !value.is_hide_set());
    let describe =
        |value: &PossibleValue| match value.get_help().filter(|_| of.get_id() != "output") {
            Some(meaning) => format!("{} ({meaning})", value.get_name()),
            None => value.get_name().to_owned(),
        };
    let values: Vec<String> = values.map(describe).collect();
    if !values.is_empty() {
        let _ = write!(help, ": {}", values.join(", "));
    }
    let defaults = of.get_default_values();
    if takes_value && !defaults.is_empty() {
        let defaults: Vec<_> = defaults
            .iter()
            .map(|value| value.to_string_lossy())
            .collect();
        let _ = write!(help, " [default: {}]", defaults.join(", "));
    }
    Some((name, help))
}

/// For each argument and its description, the first command that has it.
type Described = BTreeMap<(String, String), String>;

/// Refers to an earlier command for the arguments that it has described at length.
fn argument_list(
    text: &mut String,
    arguments: Vec<(String, String)>,
    path: &str,
    described: &mut Described,
) {
    const LONG: usize = 50;
    let mut repeated: BTreeMap<String, Vec<String>> = BTreeMap::new();
    if !arguments.is_empty() {
        text.push('\n');
    }
    for (name, help) in arguments {
        let first = described
            .entry((name.clone(), help.clone()))
            .or_insert_with(|| path.to_owned());
        if first != path && help.len() > LONG {
            repeated
                .entry(first.clone())
                .or_default()
                .push(format!("`{name}`"));
        } else {
            let _ = writeln!(text, "- `{name}`: {help}");
        }
    }
    for (first, names) in repeated {
        let _ = writeln!(text, "- {}: as for `{first}`", names.join(", "));
    }
}

fn write_commands(text: &mut String, command: &Command, parent: &str, described: &mut Described) {
    for one in command
        .get_subcommands()
        .filter(|one| one.get_name() != "help")
    {
        let path = format!("{parent} {}", one.get_name());
        let arguments: Vec<_> = one.get_arguments().filter_map(describe_argument).collect();
        if !one.has_subcommands() || !arguments.is_empty() {
            let about = one.get_long_about().or(one.get_about());
            let about = about.map(ToString::to_string).unwrap_or_default();
            let json = if one.get_arguments().any(is_output) {
                " (`-o json`)"
            } else {
                ""
            };
            let _ = write!(text, "\n### {path}\n\n{about}{json}\n");
            argument_list(text, arguments, &path, described);
        }
        write_commands(text, one, &path, described);
    }
}

fn write_settings(text: &mut String) {
    *text += "\n## Settings\n\n`pgaa-agent config sample` prints them as a file. Numbers are integers, paths are absolute, and lists hold strings.\n";
    let mut section = "";
    for key in KEYS {
        let (of, _) = key.parts();
        if of != section {
            let _ = write!(text, "\n### [{of}]\n\n");
            section = of;
        }
        let values = match key.kind {
            KeyKind::Text => "string".to_owned(),
            KeyKind::Word(words) => format!("`{}`", words.join("`, `")),
            KeyKind::Path => "path".to_owned(),
            KeyKind::Integer { min, max } => format!("{min} to {max}"),
            KeyKind::List => "list".to_owned(),
            KeyKind::Flag => "boolean".to_owned(),
        };
        let _ = writeln!(
            text,
            "- `{}` ({values}): {} {}",
            key.name,
            key.doc,
            describe_default(key)
        );
    }
}

fn status_codes(text: &mut String) {
    let codes: Vec<String> = FindingCode::iter()
        .map(|code| format!("`{code}`"))
        .collect();
    let _ = writeln!(
        text,
        "\n## Status codes\n\n[Troubleshooting](troubleshooting.md) has the meaning of each, and `status` prints its remedy.\n\n{}",
        codes.join(", ")
    );
}

fn write_events(text: &mut String) {
    *text += "\n## Events\n\n`pgaa-agent events` shows them, and the agent logs them.\n\n";
    for kind in EventKind::iter() {
        let severity = format!("{:?}", kind.severity()).to_lowercase();
        let meaning = kind.get_documentation().unwrap().trim().replace('\n', " ");
        let _ = writeln!(text, "- `{kind}` ({severity}): {meaning}");
    }
}

fn docs_path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(page)
}

#[test]
fn the_reference_is_that_of_this_program() {
    let mut text = HEAD.to_owned();
    write_commands(
        &mut text,
        &grouped_command(),
        "pgaa-agent",
        &mut Described::new(),
    );
    write_settings(&mut text);
    status_codes(&mut text);
    write_events(&mut text);
    let page = docs_path("reference.md");
    if std::env::var_os("PGAA_WRITE_REFERENCE").is_some() {
        fs::write(&page, &text).unwrap();
    }
    assert!(
        fs::read_to_string(&page).unwrap() == text,
        "docs/reference.md is outdated: run this test with PGAA_WRITE_REFERENCE=1"
    );
}

#[test]
fn every_problem_that_status_reports_is_in_the_documentation() {
    let page = fs::read_to_string(docs_path("troubleshooting.md")).unwrap();
    let missing: Vec<FindingCode> = FindingCode::iter()
        .filter(|code| !page.contains(&format!("`{code}`")))
        .collect();
    assert_eq!(missing, []);
}
