//! The server's settings: those that are wrong now, those that would be after a restart, and restarts that are due.

use super::{Inputs, Plan};
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::observed::server_module::{self, LIBRARIES};
use crate::observed::{PostgresFacts, SettingDrift, StartObstacle};
use crate::plan::action::Action;

pub(super) fn check_settings(inputs: &Inputs<'_>, postgres: &PostgresFacts, plan: &mut Plan) {
    if postgres.in_recovery {
        plan.findings.push(Finding {
            severity: Health::Critical,
            code: FindingCode::Standby.into(),
            text: "this server is a standby: a mesh node must take writes".to_owned(),
            command: "SELECT pg_promote()".to_owned(),
            subject: Subject::default(),
        });
    }
    let obstacle = |name: &str| postgres.start_obstacles.iter().find(|it| it.name == name);
    let drifts = postgres.drifts.iter();
    plan.findings
        .extend(drifts.map(|drift| drift_finding(drift, obstacle(&drift.name))));
    if postgres.lacks_required_module() {
        let problem = postgres.module_problem.as_ref();
        plan.findings.push(server_module::required_finding(
            problem,
            obstacle(LIBRARIES),
        ));
    } else if let Some(problem) = &postgres.module_problem {
        plan.findings.push(problem.finding());
    }
    for error in &postgres.hba_errors {
        plan.findings.push(Finding {
            severity: Health::Critical,
            code: FindingCode::HbaError.into(),
            text: format!("PostgreSQL can't read its access rules or settings: {error}"),
            command: "correct the errors in pg_hba_file_rules and pg_file_settings, and reload"
                .to_owned(),
            subject: Subject::default(),
        });
    }
    next_start(inputs, postgres, plan);
}

fn drift_finding(drift: &SettingDrift, obstacle: Option<&StartObstacle>) -> Finding {
    let SettingDrift {
        name,
        needed,
        source,
        ..
    } = drift;
    let value = match drift.value.as_str() {
        "" => "empty",
        value => value,
    };
    let command = match obstacle {
        Some(obstacle) if drift.needs_restart => {
            format!("{}; then pgaa-agent node restart", obstacle.remedy)
        }
        _ if drift.needs_restart => "pgaa-agent node restart".to_owned(),
        _ if drift.is_from_alter_system => {
            format!("ALTER SYSTEM RESET {name}; SELECT pg_reload_conf()")
        }
        _ => format!("correct it in {source}, then SELECT pg_reload_conf()"),
    };
    Finding {
        severity: if drift.needs_restart {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: FindingCode::SettingDrift.into(),
        text: format!("{name} is {value} and should be {needed} (set in {source})"),
        command,
        subject: Subject::setting(name),
    }
}

/// A restart is advised or planned only if nothing speaks against it.
fn next_start(inputs: &Inputs<'_>, postgres: &PostgresFacts, plan: &mut Plan) {
    let is_in_force = |it: &&StartObstacle| {
        postgres.drifts.iter().any(|drift| drift.name == it.name)
            || it.name == LIBRARIES && postgres.lacks_required_module()
    };
    let obstacles = postgres.start_obstacles.iter();
    plan.findings
        .extend(obstacles.filter(|it| !is_in_force(it)).map(|it| Finding {
            severity: Health::Degraded,
            code: FindingCode::RestartUnsafe.into(),
            text: format!("don't restart PostgreSQL: {}", it.text),
            command: it.remedy.clone(),
            subject: Subject::default(),
        }));
    if postgres.restart_pending.is_empty() || !postgres.start_obstacles.is_empty() {
        return;
    }
    if !inputs.lifecycle.stage.took_writes() && !postgres.has_rows {
        let settings = postgres.restart_pending.clone();
        plan.actions.push(Action::RestartPostgres { settings });
        return;
    }
    let mut reported = inputs
        .roster
        .iter()
        .flat_map(|it| it.records.values())
        .filter(|it| it.node != inputs.me)
        .flat_map(|it| &it.findings);
    let has_failed_elsewhere = reported.any(|it| it.code.known() == Some(FindingCode::StartFailed));
    let has_peers = inputs.roster.is_some_and(|it| it.members().len() > 1);
    plan.findings.push(Finding {
        severity: Health::Degraded,
        code: FindingCode::RestartPending.into(),
        text: format!(
            "PostgreSQL must be restarted once, for {}",
            postgres.restart_pending.join(", ")
        ),
        command: match has_peers {
_ if has_failed_elsewhere => "don't restart it yet: another node has failed to start with its new settings (start_failed)",
            true => "pgaa-agent cluster restart; or for this node alone, pgaa-agent node restart",
            false => "pgaa-agent node restart, at a quiet time: it ends all connections",
        }
        .to_owned(),
        subject: Subject::default(),
    });
}

/// Does a new node have yet to apply the mesh's settings, or restart for them? Once it has rows, only an operator restarts it.
pub(super) fn is_unsettled(postgres: &PostgresFacts, plan: &Plan) -> bool {
    let restarts = |action: &Action| matches!(action, Action::RestartPostgres { .. });
    postgres.awaits_config || plan.actions.iter().any(restarts)
}
