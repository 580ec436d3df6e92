//! `--help` of the program: its commands in groups, because clap has no headings for commands.

use super::args::Cli;
use clap::CommandFactory;

/// The commands of `--help`, by what they are for. Those that are for programs are in no group, and hidden.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Observe",
        &[
            "status", "doctor", "topology", "locks", "clock", "events", "wait",
        ],
    ),
    (
        "Data",
        &[
            "verify",
            "conflict",
            "schema",
            "sequences",
            "backup",
            "dump",
            "cluster",
            "upgrade",
            "self-test",
        ],
    ),
    ("Nodes", &["node", "home", "token", "bootstrap"]),
    (
        "Set up",
        &[
            "config",
            "connection",
            "balancer",
            "prometheus",
            "cloud-init",
            "container",
            "image",
            "demo",
            "completion",
            "man",
        ],
    ),
];

/// The program's arguments, with the commands in groups.
#[must_use]
pub fn grouped_command() -> clap::Command {
    let program = Cli::command();
    let mut groups = String::new();
    for (title, names) in GROUPS {
        groups += &format!("{title}:\n");
        for name in names {
            let command = program.find_subcommand(name);
            let about = command.and_then(clap::Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            groups += &format!("  {name:<11} {about}\n");
        }
        groups += "\n";
    }
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}Options:\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_command_that_help_shows_is_in_one_group() {
        let program = Cli::command();
        let shown = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let shown: BTreeSet<&str> = shown.map(clap::Command::get_name).collect();
        let grouped = GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
        assert_eq!(grouped.clone().count(), shown.len());
        assert_eq!(grouped.collect::<BTreeSet<&str>>(), shown);
    }
}
