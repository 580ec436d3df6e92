//! Asks a built agent for its commands, flags, variables and settings. Starts no agent and contacts none.

use crate::Surface;
use crate::source::is_word;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Commands that units run, and that `--help` doesn't list.
const HIDDEN: [&str; 2] = ["run", "provision"];

/// The path of a `pgaa-agent`.
pub struct Program(pub PathBuf);

impl Program {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.0);
        command
            .env_clear()
            .env("COLUMNS", "1000")
            .stdin(Stdio::null())
            .args(line.split_whitespace());
        command
    }

    fn output(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Lines of the kinds "command", "variable" and "setting".
    pub fn surface(&self) -> Surface {
        let mut surface = self.settings();
        self.commands("", &mut surface);
        for name in HIDDEN {
            self.commands(&format!(" {name}"), &mut surface);
        }
        surface
    }

    /// `path` has a space before each word.
    fn commands(&self, path: &str, surface: &mut Surface) {
        if !path.is_empty() {
            surface.insert(format!("command{path}"));
        }
        let mut positional = format!("command{path}");
        for entry in entries(&self.output(&format!("{path} -h"))) {
            let (head, _) = entry.split_once("  ").unwrap_or((&entry, ""));
            if head.starts_with('-') {
                flag(path, head, &entry, surface);
            } else if head.starts_with(['<', '[']) {
                surface.extend(values(&entry).map(|value| format!("{positional} {value}")));
                positional += " VALUE";
            } else if head != "help" {
                self.commands(&format!("{path} {head}"), surface);
            }
        }
    }

    fn settings(&self) -> Surface {
        let mut surface = Surface::new();
        let mut check = self.command("--config /dev/null config check");
        let mut section = "";
        let sample = self.output("config sample");
        for line in sample
            .lines()
            .map(|line| line.trim_start_matches(['#', ' ']))
        {
            if let Some(name) = line
                .strip_prefix('[')
                .and_then(|rest| rest.strip_suffix(']'))
            {
                section = name;
            } else if let Some((key, _)) = line.split_once(" = ")
                && is_word(key)
            {
                surface.insert(format!("setting {section}.{key}"));
                check.env(format!("PGAA_{section}__{key}").to_uppercase(), "?");
            }
        }
        // The error for a wrong word lists the right ones.
        let errors = String::from_utf8(check.output().unwrap().stderr).unwrap();
        for (location, words) in errors
            .lines()
            .filter_map(|line| line.split_once(": must be one of "))
        {
            let key = location.rsplit(' ').next().unwrap();
            let words = words
                .split('"')
                .filter(|word| !word.contains([' ', '?']) && !word.is_empty());
            surface.extend(words.map(|word| format!("setting {key} {word}")));
        }
        surface
    }
}

/// The commands, arguments and flags of a help page, each on one line.
fn entries(help: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in help.lines() {
        let text = line.trim_start();
        match (line.len() - text.len(), entries.last_mut()) {
            (2 | 6, _) => entries.push(format!("{text} ")),
            (8.., Some(entry)) => *entry += &format!("{text} "),
            _ => {}
        }
        if let Some(entry) = entries.last_mut()
            && !entry.contains("  ")
        {
            entry.push(' ');
        }
    }
    entries
}

fn flag(path: &str, head: &str, entry: &str, surface: &mut Surface) {
    let global = ["--socket", "--config", "--verbose", "--help"];
    if !path.is_empty() && global.iter().any(|name| head.contains(name)) {
        return;
    }
    for name in head
        .split([' ', ',', '.'])
        .filter(|word| word.starts_with('-'))
    {
        let line = format!("command{path} {name}");
        if head.contains('<') {
            surface.extend(values(entry).map(|value| format!("{line} {value}")))
        } else {
            surface.extend([line])
        }
    }
    surface.extend(
        bracketed(entry, "[env: ").map(|name| format!("variable {}", name.trim_end_matches('='))),
    );
}

fn values(entry: &str) -> impl Iterator<Item = &str> {
    bracketed(entry, "[possible values: ")
        .unwrap_or("VALUE")
        .split(", ")
}

fn bracketed<'a>(entry: &'a str, opening: &str) -> Option<&'a str> {
    entry.split_once(opening)?.1.split(']').next()
}
