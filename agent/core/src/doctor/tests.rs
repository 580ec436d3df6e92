use super::server::compare_settings;
use super::*;

const GB: u64 = 1 << 30;

fn server() -> ServerFacts {
    ServerFacts {
        wal_sender_timeout_ms: 60_000,
        logical_decoding_work_mem_bytes: 64 << 20,
        shared_buffers_bytes: 2 * GB,
        work_mem_bytes: 4 << 20,
        max_connections: 100,
        decoded_bytes: 10 * GB,
        ..ServerFacts::default()
    }
}

#[track_caller]
fn only(lines: &[CheckLine]) -> (Health, &str) {
    assert_eq!(lines.len(), 1, "{lines:?}");
    (lines[0].severity, &lines[0].command)
}

#[test]
fn the_timeout_of_senders_grows_with_the_round_trip() {
    assert_eq!(
        only(&server().sender_timeout(Some(300_000))),
        (Health::Ok, "")
    );
    let remedy = "pgaa-agent config set wal_sender_timeout=77s";
    assert_eq!(
        only(&server().sender_timeout(Some(600_000))),
        (Health::Degraded, remedy)
    );
}

#[test]
fn spilling_asks_for_memory_only_if_the_machine_has_it() {
    let spilled = |spilled_bytes| ServerFacts {
        spilled_bytes,
        spilled_transactions: 20,
        ..server()
    };
    assert_eq!(only(&spilled(GB).decoding_memory(8 * GB, 3)).0, Health::Ok);
    assert!(
        only(&spilled(2 * GB).decoding_memory(8 * GB, 3))
            .1
            .contains("=256MB")
    );
    assert!(
        only(&spilled(2 * GB).decoding_memory(2 * GB, 3))
            .1
            .starts_with("write in smaller")
    );
}

#[test]
fn memory_settings_must_fit_the_machine() {
    for (memory_bytes, database_bytes, severity) in [
        (8 * GB, 100 * GB, Health::Ok),
        (2 * GB, GB, Health::Critical),
        (11 * GB / 4, GB, Health::Degraded),
        (64 * GB, GB, Health::Ok),
        (64 * GB, 100 * GB, Health::Degraded),
    ] {
        let lines = server().check_memory(memory_bytes, 8, database_bytes);
        assert_eq!(only(&lines).0, severity, "{lines:?}");
    }
}

#[test]
fn defaults_of_other_versions_are_no_difference() {
    let with = |zone: (&str, bool), default: &str| {
        let settings = [
            ("TimeZone".into(), (zone.0.into(), zone.1)),
            ("jit".into(), (default.into(), false)),
        ];
        ServerFacts {
            settings: settings.into(),
            ..server()
        }
    };
    let (a, b) = (with(("GMT", false), "on"), with(("CET", true), "off"));
    let mut check = Check::new("settings");
    compare_settings(&mut check, &[("a", &a), ("b", &b), ("c", &a)]);
    let texts: Vec<_> = check.problems.iter().map(|line| &line.text).collect();
    assert_eq!(texts, ["TimeZone is 'CET' on b and 'GMT' on a, c"]);
}

#[test]
fn an_old_server_a_standby_and_an_old_transaction_are_critical() {
    let sound = DatabaseFacts {
        version_num: 150_008,
        has_pglogical: true,
        sees_sessions: true,
        ..DatabaseFacts::default()
    };
    let aged = |age_s| {
        let transactions = vec![OpenTransaction {
            role: "shop".into(),
            age_s,
            end: "SELECT 1".into(),
        }];
        DatabaseFacts {
            transactions,
            ..sound.clone()
        }
    };
    for (facts, health) in [
        (aged(299), Health::Ok),
        (aged(300), Health::Degraded),
        (aged(3600), Health::Critical),
        (
            DatabaseFacts {
                version_num: 150_007,
                ..sound.clone()
            },
            Health::Critical,
        ),
        (
            DatabaseFacts {
                is_standby: true,
                ..sound.clone()
            },
            Health::Critical,
        ),
    ] {
        assert_eq!(of_database(&facts).health, health, "{facts:?}");
    }
}
