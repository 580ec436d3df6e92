//! Warns of limits that will stop commits at a foreseeable time. Disks, spools, sequences and notifications have their own findings.

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::observed::storage::ID_AGE_MAX;
use crate::time::Wall;

const DAY_MS: i64 = 86_400_000;

/// Certificates are renewed long before, so one with fewer days left is not being renewed.
const CERTIFICATE_DAYS_MIN: i64 = 7;

/// The default of `vacuum_failsafe_age`, and the highest `autovacuum_freeze_max_age`.
const ID_AGE_DEGRADED: u64 = 1_600_000_000;
const ID_AGE_CRITICAL: u64 = 2_000_000_000;

fn finding(code: FindingCode, is_critical: bool, text: String, command: &str) -> Finding {
    Finding {
        severity: if is_critical {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: code.into(),
        text,
        command: command.to_owned(),
        subject: Subject::default(),
    }
}

pub(super) fn certificate_finding(expires: Wall, now: Wall) -> Option<Finding> {
    let days = (expires.0.saturating_sub(now.0) / DAY_MS).max(0);
    (days < CERTIFICATE_DAYS_MIN).then(|| {
        let text =
            format!("this node's certificate is valid for {days} days, and has not been renewed");
        finding(
            FindingCode::CertificateExpires,
            days < 1,
            text,
            "pgaa-agent cluster rotate-keys --routine",
        )
    })
}

pub(super) fn wraparound_finding((database, age): &(String, u64)) -> Option<Finding> {
    (*age > ID_AGE_DEGRADED).then(|| {
        let millions = ID_AGE_MAX.saturating_sub(*age) / 1_000_000;
        let text = format!("PostgreSQL refuses writes after {millions} million more transactions, unless the database {database} is vacuumed");
        finding(FindingCode::WraparoundNear, *age > ID_AGE_CRITICAL, text, "end old and prepared transactions, drop unused slots, then: vacuumdb --all")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_gets_more_severe_as_it_comes_closer() {
        let expected = [None, Some(Health::Degraded), Some(Health::Critical)];
        assert_eq!([30, 6, 0].map(|days| certificate_finding(Wall(days * DAY_MS), Wall(0)).map(|it| it.severity)), expected);
        let at_age = |millions: u64| wraparound_finding(&("shop".to_owned(), millions * 1_000_000));
        assert_eq!(
            [200, 1700, 2100].map(|it| at_age(it).map(|it| it.severity)),
            expected
        );
        assert_eq!(
            certificate_finding(Wall(0), Wall(0)).unwrap().code,
            "certificate_expires"
        );
        assert_eq!(at_age(2100).unwrap().code, "wraparound_near");
        assert!(at_age(2100).unwrap().text.contains("after 44 million"));
    }
}
