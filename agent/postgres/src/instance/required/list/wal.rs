//! The settings that archive the WAL, limit what slots retain, and time its senders out.

use super::{List, parse_milliseconds};
use crate::instance::required::Rule;
use pgaa_core::backup::archiving::DISCARD_COMMAND;
use pgaa_core::wal_guard;

/// PostgreSQL's default, below which bdr#233 was seen.
const SENDER_TIMEOUT_MS_MIN: i64 = 60_000;

impl List<'_> {
    pub(super) fn add_wal(&mut self) {
        self.add_archive();
        let policy = &self.inputs.settings.policy.slots;
        let wanted = wal_guard::backstop_limit_bytes(policy, &self.inputs.disk);
        let written = self.inputs.backstop_bytes;
        let near = written.filter(|written| !wal_guard::is_backstop_outdated(*written, wanted));
        let keep_mb = near.unwrap_or(wanted) / (1 << 20);
        if self.foreign_value("max_slot_wal_keep_size").is_none() && keep_mb > 0 {
            self.add(
                "max_slot_wal_keep_size",
                Some(format!("{keep_mb}MB")),
                // It follows the disk, and only a limit that is far off is worth a word.
                Rule::AtLeast(i64::try_from(keep_mb / 2).unwrap_or(i64::MAX)),
                "protects the disk while the agent is stopped; it is above the agent's own limit for slots",
            );
        }
        // Below a minute, large transactions are cut off and sent again for ever.
        let theirs = self
            .foreign_value("wal_sender_timeout")
            .and_then(parse_milliseconds);
        let short = theirs.is_some_and(|ms| ms != 0 && ms < SENDER_TIMEOUT_MS_MIN);
        self.add(
            "wal_sender_timeout",
            short.then(|| format!("{SENDER_TIMEOUT_MS_MIN}ms")),
            Rule::AtLeastOrZero(SENDER_TIMEOUT_MS_MIN),
            "with less, large transactions would be sent again and again",
        );
    }

    fn add_archive(&mut self) {
        let theirs = ["archive_command", "archive_library"]
            .into_iter()
            .find_map(|name| {
                let assigned = self.foreign(name)?;
                (!matches!(assigned.value.trim(), "" | "/bin/true"))
                    .then(|| (name, assigned.location()))
            });
        if let Some((name, location)) = theirs {
            let why = format!("{name} is set at {location}; it stays as it is");
            self.note(
                "backups",
                why,
                "remove it there if pgaa-agent is to archive",
            );
            return;
        }
        let always = self
            .foreign_value("archive_mode")
            .is_some_and(|v| v == "always");
        let right = Rule::OneOf(vec!["on".to_owned(), "always".to_owned()]);
        let value = if always { "always" } else { "on" };
        self.add(
            "archive_mode",
            Some(value.to_owned()),
            right,
            "so that this node can own the backups later without a restart",
        );
        let Some(command) = self.inputs.archive else {
            self.require_exactly(
                "archive_command",
                DISCARD_COMMAND,
                "this node doesn't archive while another node owns the backups",
            );
            return;
        };
        self.require_exactly(
            "archive_command",
            command,
            "this node owns the backups, or hands them over",
        );
        let timeout_s = self.inputs.settings.backup.archive_timeout_s;
        if timeout_s > 0 && self.foreign_value("archive_timeout").is_none() {
            self.require_exactly(
                "archive_timeout",
                &timeout_s.to_string(),
                "the longest time before a change's WAL is archived",
            );
        }
    }
}
