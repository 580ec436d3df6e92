//! `wait`: until something is so, or the time is over.

use super::args::{Global, Goal};
use super::exit::{CommandFailure, Exit};
use super::reading::parse_report;
use super::session::connect_to_agent;
use super::terminal::print_text;
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::Lsn;
use pgaa_core::status::StatusReport;
use pgaa_network::control::Act;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long to wait before an agent that can't be reached is tried again.
const RETRY: Duration = Duration::from_millis(200);

/// The other agents act on a commit within this time, for example on a new role.
const NOTICED: Duration = Duration::from_millis(1200);

/// Waits. An agent that isn't there yet is waited for as well: this is what scripts call right
/// after boot.
pub async fn run_wait(
    global: &Global,
    goal: Goal,
    time_max: Duration,
) -> Result<Exit, CommandFailure> {
    if time_max.is_zero() {
        return check_once(global, goal).await;
    }
    let mut lacking = "no agent has answered yet".to_owned();
    let mut written = None;
    match timeout(
        time_max,
        retry_until_reached(global, goal, &mut written, &mut lacking),
    )
    .await
    {
        Ok(Ok(())) => {
            print_text(&format!("{}\n", goal_name(goal)))?;
            Ok(Exit::Ok)
        }
        Ok(Err(failure)) => Err(failure),
        Err(_) => {
            let text = format!(
                "not within {} s: {lacking}; see pgaa-agent status",
                time_max.as_secs_f64()
            );
            Err(CommandFailure::new(Exit::TimedOut, text))
        }
    }
}

/// Checks the condition once, for a timeout of zero.
async fn check_once(global: &Global, goal: Goal) -> Result<Exit, CommandFailure> {
    let json = connect_to_agent(global).await?.status().await?;
    let outcome = match check_reached(goal, &parse_report(&json)?) {
        Ok(()) if goal == Goal::Repaired => check_repairs(global).await?,
        outcome => outcome,
    };
    if let Err(lacking) = outcome {
        let text = format!(
            "not {} now: {lacking}; see pgaa-agent status",
            goal_name(goal)
        );
        return Err(CommandFailure::new(Exit::TimedOut, text));
    }
    print_text(&format!("{}\n", goal_name(goal)))?;
    Ok(Exit::Ok)
}

async fn retry_until_reached(
    global: &Global,
    goal: Goal,
    written: &mut Option<Lsn>,
    lacking: &mut String,
) -> Result<(), CommandFailure> {
    loop {
        match watch_connection(global, goal, written, lacking).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(failure) if matches!(failure.exit, Exit::Unreachable | Exit::TimedOut) => {
                *lacking = failure.text;
            }
            Err(failure) => return Err(failure),
        }
        sleep(RETRY).await;
    }
}

/// Follows one connection; false when it ended before the goal was reached.
async fn watch_connection(
    global: &Global,
    goal: Goal,
    written: &mut Option<Lsn>,
    lacking: &mut String,
) -> Result<bool, CommandFailure> {
    let mut client = connect_to_agent(global).await?;
    if matches!(goal, Goal::Converged | Goal::Repaired) && written.is_none() {
        let mut documents = client.watch_status().await?;
        if let Some(json) = client.next(&mut documents).await? {
            *written = own_position(&parse_report(&json)?);
        }
        sleep(NOTICED).await;
    }
    let mut documents = client.watch_status().await?;
    while let Some(json) = client.next(&mut documents).await? {
        let report = parse_report(&json)?;
        let so = match goal {
            Goal::Converged | Goal::Repaired => {
                check_reached(goal, &report).and_then(|()| check_arrived(&report, written))
            }
            Goal::Ready | Goal::Member | Goal::Left => check_reached(goal, &report),
        };
        match so {
            Ok(()) if goal == Goal::Repaired => {
                return Ok(check_repairs(global)
                    .await?
                    .map_err(|why| *lacking = why)
                    .is_ok());
            }
            Ok(()) => return Ok(true),
            Err(why) => *lacking = why,
        }
    }
    Ok(false)
}

/// Asks all members: their records may be older than a conflict. The inner error says what is left.
async fn check_repairs(global: &Global) -> Result<Result<(), String>, CommandFailure> {
    let outcome = connect_to_agent(global)
        .await?
        .act(Act::CheckRepairs)
        .await?;
    Ok(if outcome.done {
        Ok(())
    } else {
        Err(outcome.text)
    })
}

fn goal_name(goal: Goal) -> &'static str {
    match goal {
        Goal::Ready => "ready",
        Goal::Member => "member",
        Goal::Converged => "converged",
        Goal::Repaired => "repaired",
        Goal::Left => "left",
    }
}

/// Is it so? If not, what is lacking.
fn check_reached(goal: Goal, report: &StatusReport) -> Result<(), String> {
    let node = &report.node;
    let here = || {
        let waiting = report
            .waiting_on
            .first()
            .map(|w| format!("; waiting on {}", w.text));
        let (state, reason) = (node.state.label(), &node.reason);
        format!(
            "this node is {state}: {reason}{}",
            waiting.unwrap_or_default()
        )
    };
    let is = |so: bool| if so { Ok(()) } else { Err(here()) };
    match goal {
        Goal::Ready => {
            is(node.state == NodeState::Ready && (node.gate_open || report.is_witness()))?;
            node.withheld.clone().map_or(Ok(()), Err)
        }
        Goal::Member => {
            is((node.ordinal.is_some() || report.is_witness()) && node.state != NodeState::Left)
        }
        Goal::Left => is(node.state == NodeState::Left),
        Goal::Converged | Goal::Repaired => {
            is(node.state == NodeState::Ready && (node.gate_open || report.is_witness()))?;
            check_converged(report)
        }
    }
}

/// The end of this node's WAL, if the agent knows it.
fn own_position(report: &StatusReport) -> Option<Lsn> {
    let me = report.answered_by.node;
    let own = report.members.iter().find(|member| member.node == me)?;
    (report.node.state == NodeState::Ready).then_some(own.wal)
}

/// Has each other member applied what this one had written by then? The first report says how much that is.
fn check_arrived(report: &StatusReport, written: &mut Option<Lsn>) -> Result<(), String> {
    let me = report.answered_by.node;
    let written = *written.get_or_insert(own_position(report).unwrap_or(Lsn(0)));
    let behind = report.members.iter().find(|member| {
        let mut edges = report.edges.iter();
        edges.any(|e| e.provider == me && e.subscriber == member.node && e.applied < written)
    });
    behind.map_or(Ok(()), |member| {
        Err(format!(
            "{} still applies what this node has written",
            member.name
        ))
    })
}

fn check_converged(report: &StatusReport) -> Result<(), String> {
    if let [first, ..] = report.tables.other_schema.as_slice() {
        return Err(format!(
            "a schema change has not arrived on {first}, or on this node"
        ));
    }
    let unready = report
        .members
        .iter()
        .chain(&report.witnesses)
        .find(|member| member.state != Some(NodeState::Ready));
    if let Some(member) = unready {
        let state = member.state.map_or("silent", NodeState::label);
        return Err(format!("{} is {state}", member.name));
    }
    let expected = report.members.len() * report.members.len().saturating_sub(1);
    let replicating = report
        .edges
        .iter()
        .filter(|edge| edge.state == EdgeState::Replicating);
    let replicating = replicating.count();
    if replicating < expected {
        return Err(format!("{replicating} of {expected} edges replicate"));
    }
    if let Some(member) = report.members.iter().find(|it| it.queued_indexes > 0) {
        return Err(format!(
            "{} still builds indexes of other nodes",
            member.name
        ));
    }
    if let Some(action) = report.doing.first() {
        return Err(format!("still to be done: {action}"));
    }
    match report.members.iter().find(|member| member.compares_lost) {
        Some(member) => Err(format!(
            "{} still compares what a removed node may have written last",
            member.name
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_fixtures as fixture;

    #[test]
    fn goals_are_judged_by_the_report() {
        let mut report = fixture::mesh();
        assert_eq!(check_reached(Goal::Ready, &report), Ok(()));
        assert_eq!(check_reached(Goal::Member, &report), Ok(()));
        let lacking = check_reached(Goal::Left, &report).unwrap_err();
        assert!(
            lacking.starts_with("this node is ready: every subscription"),
            "{lacking}"
        );
        assert_eq!(
            check_reached(Goal::Converged, &report).unwrap_err(),
            "node-3 is joining"
        );
        report.members[2].state = Some(NodeState::Ready);
        assert_eq!(
            check_reached(Goal::Converged, &report).unwrap_err(),
            "3 of 6 edges replicate"
        );
        for edge in &mut report.edges {
            edge.state = EdgeState::Replicating;
        }
        let doing = check_reached(Goal::Converged, &report).unwrap_err();
        assert_eq!(doing, "still to be done: make the slot for node-3");
        report.doing.clear();
        assert_eq!(check_reached(Goal::Converged, &report), Ok(()));
        report.members[1].compares_lost = true;
        assert_eq!(
            check_reached(Goal::Converged, &report).unwrap_err(),
            "node-2 still compares what a removed node may have written last"
        );
        report.edges.pop();
        assert_eq!(
            check_reached(Goal::Converged, &report).unwrap_err(),
            "5 of 6 edges replicate"
        );

        let mut written = None;
        assert_eq!(check_arrived(&report, &mut written), Ok(()));
        written = Some(Lsn(0x2_0000_0000));
        assert_eq!(
            check_arrived(&report, &mut written).unwrap_err(),
            "node-2 still applies what this node has written"
        );

        let forming = fixture::forming();
        for goal in [Goal::Ready, Goal::Member, Goal::Converged, Goal::Left] {
            let lacking = check_reached(goal, &forming).unwrap_err();
            assert!(
                lacking.ends_with("waiting on 2 of 3 nodes are there"),
                "{lacking}"
            );
        }
    }
}
