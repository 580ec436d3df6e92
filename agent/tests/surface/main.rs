//! The current program has every name of the last release, `tests/releases/<commit>.surface`, unless the release notes list it as removed.
//!
//! Compares names, not behaviour. CONTRIBUTING.md shows how to record a release.
#![cfg(test)]

mod documents;
mod program;
mod source;
mod sql;

use pgaa_base::events::EventKind;
use pgaa_core::finding::FindingCode;
use program::Program;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use strum::IntoEnumIterator;

/// Lines of the form "kind name".
type Surface = BTreeSet<String>;

const AGENT: &str = env!("CARGO_MANIFEST_DIR");
const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases");
const RELEASE_NOTES: &str = include_str!("../../../docs/release-notes.md");

fn surface(program: &Program, agent_source: &Path) -> Surface {
    let files = source::read(agent_source);
    let mut surface = program.surface();
    surface.extend(source::surface(&files));
    surface.extend(EventKind::iter().map(|kind| format!("code {kind}")));
    surface.extend(FindingCode::iter().map(|code| format!("code {code}")));
    surface.extend(documents::surface(&files));
    surface.extend(sql::surface());
    surface
}

/// The names in the first column of the newest release's table of removed names.
fn removed_names() -> BTreeSet<&'static str> {
    let newest = RELEASE_NOTES.split("\n## ").nth(1).unwrap();
    let mut sections = newest.split("\n### ");
    let table = sections.find(|it| it.starts_with("Removed names"));
    let rows = table.unwrap_or_default().lines();
    rows.filter_map(|row| row.split('|').nth(1))
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect()
}

/// Is a recorded line about this name, or about a part of it, such as a command's flag or a metric's label?
fn is_about(line: &str, name: &str) -> bool {
    let (_, recorded) = line.split_once(' ').unwrap();
    let rest = recorded.strip_prefix(name);
    rest.is_some_and(|it| it.is_empty() || it.starts_with([' ', '.', '=']))
}

#[test]
fn the_program_has_every_name_of_the_last_release() {
    let program = Program(env!("CARGO_BIN_EXE_pgaa-agent").into());
    let current = surface(&program, Path::new(AGENT));
    fs::write(
        concat!(env!("CARGO_TARGET_TMPDIR"), "/current.surface"),
        text(&current),
    )
    .unwrap();
    let commits = fs::read_to_string(format!("{RELEASES}/commits")).unwrap();
    let last = commits.lines().next_back().unwrap();
    let released = fs::read_to_string(format!("{RELEASES}/{last}.surface")).unwrap();
    let removed = removed_names();
    let missing: Vec<&str> = released
        .lines()
        .filter(|line| !current.contains(*line) && !removed.iter().any(|it| is_about(line, it)))
        .collect();
    assert!(
        missing.is_empty(),
        "restore these names, or list them under \"Removed names\" in docs/release-notes.md: {missing:#?}"
    );
}

fn text(surface: &Surface) -> String {
    surface.iter().map(|line| format!("{line}\n")).collect()
}
