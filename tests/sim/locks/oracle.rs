//! Judges each lock: nobody on another node holds the row, and the commits of its earlier holders are visible.

use super::server::ROWS;
use pgaa_locks::{Millis, Mode, Node, Position};
use std::collections::BTreeMap;

/// So long after the last disturbance, nodes agree again on the author of a row that two of them have written.
const SETTLING_MS: Millis = 4_000;

/// A committed transaction's lock on a row.
#[derive(Clone, Copy)]
pub struct Earlier {
    pub node: Node,
    pub mode: Mode,
    pub locked_at: Millis,
    pub position: Position,
}

#[derive(Default)]
pub struct Oracle {
    pub earlier: [Vec<Earlier>; ROWS],
    /// When one node last counted the other as absent, or still lacked its commits from that time.
    pub apart_at: BTreeMap<(Node, Node), Millis>,
    /// When any fault last lasted, any node was apart from another, or a stream stood still.
    pub disturbed_at: Millis,
    /// The rows that two nodes have held during an absence.
    forked: [bool; ROWS],
    pub overlaps: u64,
}

impl Oracle {
    /// Two nodes have the row at once. The other one has had it since `since`.
    pub fn judge_overlap(
        &mut self,
        row: usize,
        (one, other): (Node, Node),
        since: Millis,
        now: Millis,
    ) -> Result<(), String> {
        let were_apart = [(one, other), (other, one)]
            .iter()
            .any(|pair| self.apart_at.get(pair).is_some_and(|at| *at >= since));
        let is_settling = self.forked[row] && now < self.disturbed_at + SETTLING_MS;
        if !were_apart && !is_settling {
            return Err(format!(
                "at {now}, {one} locks row {row}, which {other} has had since {since}"
            ));
        }
        (self.forked[row], self.overlaps) = (true, self.overlaps + 1);
        Ok(())
    }

    /// The rows are no longer forked once nothing has been disturbed for long enough.
    pub fn settle(&mut self, now: Millis) {
        if now >= self.disturbed_at + SETTLING_MS {
            self.forked = Default::default();
        }
    }
}
