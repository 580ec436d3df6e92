//! A repair for whichever version of a row keeps the winner of a collision out, as `postgres/rows/repair/collision.rs` does it.

use super::World;
use pgaa_core::rows::{Collision, Repair, RepairOutcome};

impl World {
    pub(super) fn displace(
        &mut self,
        at: usize,
        repair: &Repair,
        collision: &Collision,
    ) -> RepairOutcome {
        let winner = collision.replacement.as_ref().unwrap();
        let content = winner.right.content.values().unwrap()["v"]
            .as_ref()
            .unwrap()
            .parse()
            .unwrap();
        let rows = &self.nodes[at].rows;
        let is_unchanged = rows.get(&collision.winner).map(|row| row.token) == winner.seen;
        if !is_unchanged || self.rival(at, &collision.winner, content).as_ref() != Some(&repair.key)
        {
            return RepairOutcome::Raced;
        }
        let loser = rows[&repair.key];
        let mut won = self.done[&collision.winner].iter();
        if !won.any(|one| one.stamp.at_us >= collision.lost_us) && self.clocks_agree() {
            self.wrong
                .get_or_insert(format!("{repair:?} has decided for the older row"));
        }
        self.displaced.insert(loser.content);
        if loser.stamp.at_us > collision.lost_us {
            self.count("losers that had changed since the decision");
        }
        let outcome = self.repair(
            at,
            &Repair {
                seen: Some(loser.token),
                collision: None,
                ..repair.clone()
            },
        );
        if outcome == RepairOutcome::Done && repair.right.is_none() {
            let right = Some(winner.right.clone());
            let repair = Repair {
                key: collision.winner.clone(),
                seen: winner.seen,
                right,
                rule: String::new(),
                read_at: repair.read_at,
                patience: repair.patience,
                collision: None,
            };
            return self.repair(at, &repair);
        }
        outcome
    }
}
