//! The answers for load balancers, from the published report: can applications write here, and is this the
//! home?

use http::Uri;
use percent_encoding::percent_decode_str;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::failover::home::{HomeKey, Probe};
use pgaa_core::status::{EnforcedFor, StatusReport};
use std::time::Duration;

/// The loop turns at least once a second; after this silence it hangs.
pub const LOOP_AGE_MAX: Duration = Duration::from_secs(10);

/// Why applications should not write here; nothing where they can.
#[must_use]
pub fn unready_reason(
    report: &StatusReport,
    age: Duration,
    lag_max: Option<Duration>,
) -> Option<String> {
    if age > LOOP_AGE_MAX {
        return Some(format!(
            "the agent's loop has not turned for {} s",
            age.as_secs()
        ));
    }
    let node = &report.node;
    let serves = node.state == NodeState::Ready && node.gate_open && node.postgres_error.is_none();
    let state = node.state.label();
    if !serves {
        let reason = node.postgres_error.as_ref().unwrap_or(&node.reason);
        return Some(format!("{state}: {reason}"));
    }
    if let Some(withheld) = &node.withheld {
        return Some(format!("{state}: {withheld}"));
    }
    let lag_max = u64::try_from(lag_max?.as_millis()).unwrap_or(u64::MAX);
    match node.behind_ms {
        Some(behind) if behind <= lag_max => None,
        Some(behind) => Some(format!("{state}: {behind} ms behind another node")),
        None => Some(format!("{state}: how far it is behind is not known yet")),
    }
}

/// `max_lag` of a query: "2s", "500ms". `Err` for anything else that is named like this.
pub(super) fn lag_max(query: Option<&str>) -> Result<Option<Duration>, ()> {
    let mut words = query.unwrap_or_default().split('&');
    let Some(value) = words.find_map(|word| word.strip_prefix("max_lag=")) else {
        return Ok(None);
    };
    let digits = value
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(value.len());
    let (number, unit) = value.split_at(digits);
    let number: u32 = number.parse().map_err(|_| ())?;
    match unit {
        "ms" => Ok(Some(Duration::from_millis(number.into()))),
        "s" => Ok(Some(Duration::from_secs(number.into()))),
        _ => Err(()),
    }
}

/// Can all roles write here?
#[must_use]
pub fn is_writable(report: &StatusReport, age: Duration) -> bool {
    let (home, me) = (&report.home, Some(report.answered_by.node));
    (home.enforced_for == EnforcedFor::Nobody || home.mesh == me)
        && home.site_roles.keys().all(|site| home.of_site(site) == me)
        && unready_reason(report, age, None).is_none()
}

/// Does the report name this node as the home of the mesh?
#[must_use]
pub fn is_home(report: &StatusReport, age: Duration) -> bool {
    report.home.mesh == Some(report.answered_by.node) && unready_reason(report, age, None).is_none()
}

/// Parses a load balancer's check, if it asks about a home.
#[must_use]
pub fn home_probe(uri: &Uri) -> Option<Probe> {
    let site = |name: &str| {
        let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
        Probe::Home(HomeKey::Site(name))
    };
    let mut words = uri.query().unwrap_or_default().split('&');
    match uri.path() {
        "/home" => Some(Probe::Home(HomeKey::Mesh)),
        "/home/site" => {
            let name = words.find_map(|word| word.strip_prefix("name="));
            Some(name.map_or(Probe::OwnSite, site))
        }
        path => path.strip_prefix("/home/site/").map(site),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_fixtures as fixture;

    const NOW: Duration = Duration::ZERO;

    #[test]
    fn a_lag_is_a_number_with_its_unit() {
        let lag = |query| lag_max(Some(query));
        assert_eq!(lag("max_lag=2s"), Ok(Some(Duration::from_secs(2))));
        assert_eq!(
            lag("x=1&max_lag=250ms"),
            Ok(Some(Duration::from_millis(250)))
        );
        assert_eq!(lag("x=1"), Ok(None));
        for bad in [
            "max_lag=",
            "max_lag=2",
            "max_lag=s",
            "max_lag=-1s",
            "max_lag=9999999999s",
            "max_lag=2h",
        ] {
            assert_eq!(lag(bad), Err(()), "{bad}");
        }
    }

    #[test]
    fn a_node_that_lags_is_refused_only_to_those_who_mind() {
        let mut report = fixture::mesh();
        let two = Some(Duration::from_secs(2));
        assert_eq!(unready_reason(&report, NOW, None), None);
        assert!(
            unready_reason(&report, NOW, two).is_some(),
            "nothing is known yet"
        );
        report.node.behind_ms = Some(2_000);
        assert_eq!(unready_reason(&report, NOW, two), None);
        report.node.behind_ms = Some(2_001);
        assert_eq!(
            unready_reason(&report, NOW, two).unwrap(),
            "ready: 2001 ms behind another node"
        );
        assert_eq!(unready_reason(&report, NOW, None), None);
    }

    #[test]
    fn an_old_report_is_no_yes() {
        let report = fixture::mesh();
        assert_eq!(unready_reason(&report, LOOP_AGE_MAX, None), None);
        assert!(unready_reason(&report, LOOP_AGE_MAX + Duration::from_secs(1), None).is_some());
    }

    #[test]
    fn the_home_is_one_that_takes_writes() {
        let mut report = fixture::mesh();
        assert!(!is_home(&report, NOW), "another node is");
        report.home.mesh = Some(report.answered_by.node);
        assert!(is_home(&report, NOW));
        report.node.withheld = Some("it restarts".to_owned());
        assert!(!is_home(&report, NOW));
    }

    #[test]
    fn a_site_is_named_in_the_path_or_in_the_query() {
        let probe = |uri| home_probe(&Uri::from_static(uri));
        let site = Some(Probe::Home(HomeKey::Site("São Paulo".to_owned())));
        assert_eq!(probe("/home/site/S%C3%A3o%20Paulo"), site);
        assert_eq!(probe("/home/site?x=1&name=S%C3%A3o%20Paulo"), site);
        assert_eq!(probe("/home/site"), Some(Probe::OwnSite));
        assert_eq!(probe("/readyz"), None);
    }
}
