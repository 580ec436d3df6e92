//! Finds the codes of waits, metrics, routes and exit codes in the source, because no single run shows them all.
//!
//! Recognises a string literal by the code around it, as rustfmt lays it out.

use crate::Surface;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Rust source without tests and comments, by its path below `agent/`.
pub type Files = BTreeMap<String, String>;

/// A literal after one of these is the code of something that is waited for.
const BEFORE_CODE: [&str; 2] = ["WaitingOn::new(", "map_or("];

pub fn read(agent: &Path) -> Files {
    let mut files = Files::new();
    let mut pending = Vec::from(pgaa_fixtures::SOURCE_DIRECTORIES.map(|it| agent.join(it)));
    while let Some(path) = pending.pop() {
        let name = path.strip_prefix(agent).unwrap().to_str().unwrap();
        if path.is_dir() {
            pending.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if name.ends_with(".rs")
            && !["test", "fixture", "reference"]
                .iter()
                .any(|word| name.contains(word))
        {
            let text = fs::read_to_string(&path).unwrap();
            let shipped = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let code = shipped
                .split_inclusive('\n')
                .filter(|line| !line.trim().starts_with("//"));
            files.insert(name.to_owned(), code.collect());
        }
    }
    files
}

pub fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_lowercase())
        && text
            .chars()
            .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
}

/// Each text between two quotation marks, with all code before and after it.
fn literals(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    text.match_indices('"').filter_map(|(at, _)| {
        let (literal, after) = text[at + 1..].split_once('"')?;
        Some((text[..at].trim_end(), literal, after))
    })
}

pub fn surface(files: &Files) -> Surface {
    let mut surface = Surface::new();
    for (name, text) in files {
        if name.starts_with("network/src/telemetry/metrics") {
            metrics(text, &mut surface);
        } else {
            codes_and_fields(text, &mut surface);
        }
    }
    for port in ["http", "probes"] {
        // Both ports have the routes of `readiness.rs`.
        let texts =
            [port, "readiness"].map(|it| files.get(&format!("network/src/telemetry/{it}.rs")));
        let routes = texts
            .into_iter()
            .flatten()
            .flat_map(|it| literals(it))
            .filter(|(_, literal, _)| literal.starts_with('/'));
        surface.extend(routes.map(|(_, route, _)| format!("route {port} {route}")));
    }
    for line in files["src/cli/exit.rs"].lines() {
        if let Some((name, number)) = line.trim().trim_end_matches(',').split_once(" = ")
            && number.parse::<u8>().is_ok()
        {
            surface.insert(format!("exit {number} {name}"));
        }
    }
    surface
}

/// A "field" is one of a document that `json!` builds.
fn codes_and_fields(text: &str, surface: &mut Surface) {
    let has_codes = ["Severity::", "Health::", "WaitingOn::", "Finding"]
        .iter()
        .any(|name| text.contains(name));
    let has_fields = text.contains("json!(");
    for (before, word, after) in literals(text).filter(|(_, word, _)| is_word(word)) {
        let starts_tuple = (before.ends_with(" (") || before.ends_with("((")) && word.contains('_');
        if has_codes && (starts_tuple || BEFORE_CODE.iter().any(|one| before.ends_with(one))) {
            surface.insert(format!("code {word}"));
        } else if has_fields && (after.starts_with(':') || after.starts_with("] = ")) {
            surface.insert(format!("field {word}"));
        }
    }
}

/// A label is recorded with the first metric that follows it.
fn metrics(text: &str, surface: &mut Surface) {
    let mut labels = Vec::new();
    for (before, word, _) in literals(text).filter(|(_, word, _)| is_word(word)) {
        if before.ends_with(".counter(") {
            surface.insert(format!("metric pgaa_{word}_total"));
        } else if before.ends_with(".plain(") || before.ends_with(".metric(") {
            surface.insert(format!("metric pgaa_{word}"));
            surface.extend(
                labels
                    .drain(..)
                    .map(|label| format!("metric pgaa_{word} {label}")),
            );
        } else if before
            .rsplit_once("labels(&[")
            .is_some_and(|(_, inside)| !inside.contains("])"))
        {
            labels.push(word);
        }
    }
}
