//! Evaluates the clocks: which is an outlier, whether this node may take part yet, and whether load balancers should
//! avoid it. A running node is only warned about.

use super::Inputs;
use crate::clock::consensus::{Consensus, MeasuredClock, excessive_skew_us, find_consensus};
use crate::clock::distrust::{Pair, ordered_pair};
use crate::clock::interval::Interval;
use crate::clock::{ClockCause, ClockReading, ClockSource, ClockVerdict, PairReading};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::join::takes_part;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A member that answers and whose clock can't be measured for so long (its agent may be older)
/// keeps nobody from joining.
const MEASURE_MAX: Duration = Duration::from_secs(10);

/// How far sources of time may differ beyond what both admit, microseconds: they are not read at
/// one moment.
const SOURCES_SLACK_US: u64 = 5_000;

/// The maximum number of pairs that are named when there is no majority.
const APART_NAMED_MAX: usize = 3;

/// The clock problem that keeps a node from taking part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClockBlock {
    /// These clocks have not been compared yet.
    Unmeasured(String),
    /// This node's clock differs from the mesh's.
    Apart(String),
}

impl ClockBlock {
    /// The explanation for the operator.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            ClockBlock::Unmeasured(text) | ClockBlock::Apart(text) => text,
        }
    }
}

fn own_clock(inputs: &Inputs<'_>) -> MeasuredClock {
    MeasuredClock {
        at: Interval::point(0),
        tolerance_us: inputs.policy.clock.tolerance_us(0),
    }
}

fn peer_clock(inputs: &Inputs<'_>, pair: &PairReading) -> MeasuredClock {
    MeasuredClock {
        at: pair.interval(),
        tolerance_us: inputs.policy.clock.tolerance_us(pair.round_trip_us),
    }
}

/// The clocks of these nodes, as far as they were measured lately, against this node's.
fn measured_clocks<'a>(
    inputs: &Inputs<'_>,
    nodes: impl IntoIterator<Item = &'a NodeId>,
) -> BTreeMap<NodeId, MeasuredClock> {
    let clock = &inputs.observed.clock;
    let others = nodes.into_iter().filter(|node| **node != inputs.me);
    others
        .filter_map(|node| Some((*node, peer_clock(inputs, clock.fresh_reading(*node)?))))
        .collect()
}

/// Every clock of the mesh that can be compared, this node's among them.
fn all_clocks(inputs: &Inputs<'_>, roster: &Roster) -> BTreeMap<NodeId, MeasuredClock> {
    let mut clocks = measured_clocks(inputs, &roster.members());
    clocks.insert(inputs.me, own_clock(inputs));
    clocks
}

/// How far the clocks of all pairs are apart, by whoever of the two has measured it, this node's
/// own measurements first.
#[must_use]
pub fn pair_offsets(inputs: &Inputs<'_>) -> BTreeMap<Pair, MeasuredClock> {
    let mut all = BTreeMap::new();
    let Some(roster) = inputs.roster else {
        return all;
    };
    let members = roster.members();
    let mut add = |from: NodeId, to: NodeId, pair: &PairReading| {
        let mut seen = peer_clock(inputs, pair);
        if from > to {
            seen.at = Interval::around(pair.offset_us.saturating_neg(), pair.error_us);
        }
        all.entry(ordered_pair(from, to)).or_insert(seen);
    };
    for node in &members {
        if let Some(pair) = inputs.observed.clock.fresh_reading(*node) {
            add(inputs.me, *node, pair);
        }
    }
    for record in roster.records.values().filter(|r| r.node != inputs.me) {
        for (other, pair) in &record.clock_pairs {
            if members.contains(other) && *other != record.node && *other != inputs.me {
                add(record.node, *other, pair);
            }
        }
    }
    all
}

/// The clocks that disagree with a majority for certain.
#[must_use]
pub fn odd_clocks(inputs: &Inputs<'_>) -> BTreeSet<NodeId> {
    let Some(roster) = inputs.roster else {
        return BTreeSet::new();
    };
    let clocks = all_clocks(inputs, roster);
    find_consensus(&clocks).outliers(&clocks)
}

/// The nodes whose clocks must agree with this one's before it takes part; `None` when it takes part already, or
/// needn't ask.
fn reference_nodes(inputs: &Inputs<'_>, roster: &Roster) -> Option<BTreeSet<NodeId>> {
    let counts: &dyn Fn(&NodeRecord) -> bool = match inputs.lifecycle.stage {
        Stage::Founding => &|record| roster.decree.member(record.node).is_some(),
        Stage::Joining(JoinPhase::Leasing) => &|record| takes_part(record) == Some(true),
        Stage::Single
        | Stage::Joining(_)
        | Stage::Ready
        | Stage::Resyncing
        | Stage::Leaving
        | Stage::Left => return None,
    };
    let judges = roster
        .records
        .values()
        .filter(|record| record.node != inputs.me && counts(record));
    Some(judges.map(|record| record.node).collect())
}

/// The clock problem that keeps a node from taking part.
#[must_use]
pub fn clock_block(inputs: &Inputs<'_>) -> Option<ClockBlock> {
    let roster = inputs.roster?;
    let judges = reference_nodes(inputs, roster)?;
    let clocks = measured_clocks(inputs, &judges);
    let lacking: Vec<String> = judges
        .iter()
        .filter(|node| {
            inputs.observed.peers.get(node) == Some(&Reach::Up) && !clocks.contains_key(node)
        })
        .map(|node| roster.name_of(*node))
        .collect();
    let since = inputs.memory.stage_since.unwrap_or(inputs.now);
    if !lacking.is_empty() && inputs.now.since(since) < MEASURE_MAX {
        let text = format!("the clocks of {} to be compared", lacking.join(", "));
        return Some(ClockBlock::Unmeasured(text));
    }
    let found = find_consensus(&clocks);
    if found.admits(&own_clock(inputs)) {
        return None;
    }
    let ahead = found.distance_us(&own_clock(inputs));
    let text = format!(
        "this node's clock to agree with the mesh: it is {} the clocks of {} of {} other nodes; check: {}",
        describe_offset(ahead),
        found.agree,
        judges.len(),
        inputs.observed.clock.local.source.command()
    );
    Some(ClockBlock::Apart(text))
}

/// "5.0 s ahead of", "12.5 ms behind".
fn describe_offset(us: i64) -> String {
    let way = if us < 0 { "behind" } else { "ahead of" };
    format!("{} {way}", format_span(us.unsigned_abs()))
}

/// "0.2 ms", "5.0 s".
fn format_span(us: u64) -> String {
    if us < 999_950 {
        format!("{:.1} ms", us as f64 / 1e3)
    } else {
        format!("{:.1} s", us as f64 / 1e6)
    }
}

/// Why load balancers should avoid this node although it takes writes: strict mode only.
#[must_use]
pub fn unready_reason(inputs: &Inputs<'_>) -> Option<String> {
    if !inputs.policy.clock.strict || inputs.lifecycle.stage != Stage::Ready {
        return None;
    }
    let roster = inputs.roster?;
    let clocks = all_clocks(inputs, roster);
    let found = find_consensus(&clocks);
    let me = clocks.get(&inputs.me)?;
    let alone =
        found.majority().is_none() && clocks.values().any(|c| excessive_skew_us(me, c).is_some());
    if alone || found.outliers(&clocks).contains(&inputs.me) {
        return Some("clock.strict: its clock does not agree with the mesh".to_owned());
    }
    match inputs.observed.clock.local.verdict {
        ClockVerdict::Synchronized => None,
        ClockVerdict::Unknown | ClockVerdict::Drifting | ClockVerdict::Unsynchronized => {
            Some("clock.strict: its clock is not synchronized".to_owned())
        }
    }
}

/// Everything that is wrong with the clocks, as seen from here.
#[must_use]
pub fn clock_findings(inputs: &Inputs<'_>) -> Vec<Finding> {
    if inputs.policy.is_witness {
        // It stamps no commit.
        return Vec::new();
    }
    let mut findings: Vec<Finding> = local_source_finding(inputs).into_iter().collect();
    let Some(roster) = inputs.roster else {
        return findings;
    };
    let clocks = all_clocks(inputs, roster);
    let found = find_consensus(&clocks);
    let odd = found.outliers(&clocks);
    let view = ComparedClocks {
        inputs,
        roster,
        clocks: &clocks,
        found: &found,
    };
    findings.extend(odd.iter().filter_map(|node| view.outlier_findings(*node)));
    findings.extend(view.skew_findings(&odd));
    findings.extend(view.source_findings(&odd));
    findings
}

/// Do all members run on this machine? Then they share its clock, whatever that is worth. A loopback
/// address is reached from nowhere else.
fn one_machine(roster: &Roster) -> bool {
    let mut records = roster.records.values();
    !roster.records.is_empty() && records.all(|r| r.endpoints.grpc.ip().is_loopback())
}

/// The finding about the local time source. Last-update-wins needs clocks that agree with one another, not with true
/// time: where there is one clock, a missing source is no problem.
fn local_source_finding(inputs: &Inputs<'_>) -> Option<Finding> {
    if inputs.roster.is_some_and(one_machine) {
        return None;
    }
    let clock = &inputs.observed.clock.local;
    let text = match (clock.verdict, clock.cause) {
        (ClockVerdict::Synchronized, _) => return None,
        (ClockVerdict::Unknown, _) => {
            "the clock's quality is unknown: no time source could be asked".to_owned()
        }
        (ClockVerdict::Unsynchronized, _) => "the clock follows no time source".to_owned(),
        (ClockVerdict::Drifting, ClockCause::Unreachable) => {
            "the clock drifts: none of its time servers answers any more".to_owned()
        }
        (ClockVerdict::Drifting, ClockCause::Stale) => {
            "the clock drifts: its time source has been silent for too long".to_owned()
        }
        (ClockVerdict::Drifting, ClockCause::Error | ClockCause::None | ClockCause::NoSource) => {
            format!(
                "the clock can be wrong by {}, more than the {} of clock.max_error_ms",
                format_span(clock.error_us.unwrap_or(0)),
                format_span(inputs.policy.clock.error_us_max())
            )
        }
    };
    Some(Finding {
        severity: Health::Degraded,
        code: FindingCode::Clock.into(),
        text: format!("{text}; last-update-wins needs synchronized clocks"),
        command: clock.source.command().to_owned(),
        subject: Subject::default(),
    })
}

/// All clocks, held against one another.
struct ComparedClocks<'a> {
    inputs: &'a Inputs<'a>,
    roster: &'a Roster,
    clocks: &'a BTreeMap<NodeId, MeasuredClock>,
    found: &'a Consensus,
}

impl ComparedClocks<'_> {
    fn possessive_name(&self, node: NodeId) -> String {
        if node == self.inputs.me {
            "this node's clock".to_owned()
        } else {
            format!("the clock of {}", self.roster.name_of(node))
        }
    }

    fn reading(&self, node: NodeId) -> Option<ClockReading> {
        if node == self.inputs.me {
            return Some(self.inputs.observed.clock.local);
        }
        self.roster.records.get(&node).map(|record| record.clock)
    }

    fn command(&self, node: NodeId) -> String {
        let source = self.reading(node).map_or(ClockSource::None, |r| r.source);
        let command = match source {
            ClockSource::Chrony => "chronyc -n sources; chronyc makestep",
            ClockSource::None
            | ClockSource::Kernel
            | ClockSource::Timesyncd
            | ClockSource::NtpdRs => source.command(),
        };
        if node == self.inputs.me {
            command.to_owned()
        } else {
            format!("on {}: {command}", self.roster.name_of(node))
        }
    }

    /// The one whose clock a majority contradicts; and its own source, where that sees nothing.
    fn outlier_findings(&self, node: NodeId) -> Option<Finding> {
        let clock = self.clocks.get(&node)?;
        let ahead = self.found.distance_us(clock);
        let effect = if ahead < 0 {
            "its writes lose against older ones"
        } else {
            "its writes win over newer ones"
        };
        let reading = self.reading(node).unwrap_or_default();
        let contradicted = reading.verdict == ClockVerdict::Synchronized;
        let source = contradicted.then(|| {
            format!(
                "; its own time source ({}) claims an accuracy of {}, and must be wrong",
                reading.source.label(),
                format_span(reading.error_us.unwrap_or(0))
            )
        });
        Some(Finding {
            severity: Health::Critical,
            code: FindingCode::ClockOdd.into(),
            text: format!(
                "{} is {} the {} others that agree (give or take {}): {effect}{}",
                self.possessive_name(node),
                describe_offset(ahead),
                self.found.agree,
                format_span(clock.at.error_us()),
                source.unwrap_or_default()
            ),
            command: self.command(node),
            subject: Subject::default(),
        })
    }

    /// Pairs that are too far apart, where no majority says who is wrong.
    fn skew_findings(&self, odd: &BTreeSet<NodeId>) -> Vec<Finding> {
        let settled: Vec<&NodeId> = self.clocks.keys().filter(|n| !odd.contains(n)).collect();
        let mut findings = Vec::new();
        for (index, one) in settled.iter().enumerate() {
            for other in &settled[index + 1..] {
                let (Some(a), Some(b)) = (self.clocks.get(one), self.clocks.get(other)) else {
                    continue;
                };
                let Some(least) = excessive_skew_us(a, b) else {
                    continue;
                };
                findings.push(Finding {
                    severity: Health::Critical,
                    code: FindingCode::ClockApart.into(),
                    text: format!(
                        "{} and {} differ by at least {}, and no majority shows which is wrong",
                        self.possessive_name(**one),
                        self.possessive_name(**other),
                        format_span(least)
                    ),
                    command: self.remedy_for_pair(**one, **other),
                    subject: Subject::default(),
                });
            }
        }
        findings.truncate(APART_NAMED_MAX);
        findings
    }

    /// The remedy for whichever of two clocks is unsynchronised, or else for this node's.
    fn remedy_for_pair(&self, one: NodeId, other: NodeId) -> String {
        let vouched = |node| {
            self.reading(node)
                .is_some_and(|r| r.verdict == ClockVerdict::Synchronized)
        };
        match (vouched(one), vouched(other)) {
            (true, false) => self.command(other),
            (false, true) => self.command(one),
            (true, true) | (false, false) if other == self.inputs.me => self.command(other),
            (true, true) | (false, false) => self.command(one),
        }
    }

    /// Sources of time that contradict one another although nobody's clock is off yet: true time,
    /// as each node's source has it, against this node's clock.
    fn source_findings(&self, odd: &BTreeSet<NodeId>) -> Vec<Finding> {
        let claim = |node: &NodeId, clock: &MeasuredClock| {
            let reading = self.reading(*node)?;
            let beyond = reading
                .error_us?
                .checked_sub(reading.offset_us.unsigned_abs())?;
            let follows = match reading.verdict {
                ClockVerdict::Synchronized | ClockVerdict::Drifting => true,
                ClockVerdict::Unknown | ClockVerdict::Unsynchronized => false,
            };
            follows.then(|| MeasuredClock {
                at: clock
                    .at
                    .shifted(reading.offset_us.saturating_neg())
                    .widened(beyond),
                tolerance_us: SOURCES_SLACK_US,
            })
        };
        let claims: BTreeMap<NodeId, MeasuredClock> = self
            .clocks
            .iter()
            .filter_map(|(node, clock)| Some((*node, claim(node, clock)?)))
            .collect();
        let found = find_consensus(&claims);
        let contradicted = found.outliers(&claims);
        let mut findings = Vec::new();
        for node in contradicted.difference(odd) {
            let (Some(claim), Some(reading)) = (claims.get(node), self.reading(*node)) else {
                continue;
            };
            findings.push(Finding {
                severity: Health::Degraded,
                code: FindingCode::ClockSource.into(),
                text: format!(
                    "{} follows a time source ({}) that is {} those of {} other nodes",
                    self.possessive_name(*node),
                    reading.source.label(),
                    describe_offset(found.distance_us(claim)),
                    found.agree
                ),
                command: self.command(*node),
                subject: Subject::default(),
            });
        }
        findings
    }
}
