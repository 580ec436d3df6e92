//! Sequences that feed primary keys: two nodes must never give out the same value.
//!
//! Each node has blocks or a range of the values; `functions/sequences/` divides them. Changes nothing unasked.

use super::Ddl;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use pgaa_core::observed::SequenceFacts;
use std::collections::BTreeMap;

/// There are few values left when it is less than this part of the range.
const FEW: i64 = 8;

/// A sequence and the key column it feeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeySequence {
    pub(crate) table_oid: u32,
    sequence_oid: u32,
    table: String,
    sequence: String,
    column: String,
    /// Has each node blocks or a range of its values, or its own steps?
    ranged: bool,
    /// Does the sequence end at its maximum? False for a shared one that counts down or cycles.
    ends: bool,
    first: i64,
    last: i64,
    narrow: bool,
    given: i64,
}

impl KeySequence {
    /// The sequence's problem: two nodes would give the same value, or few are left.
    pub(crate) fn problem(&self) -> Option<SequenceFacts> {
        let left = self.last.saturating_sub(self.given);
        let few = self.ends && left < self.last.saturating_sub(self.first) / FEW;
        (!self.ranged || few).then(|| SequenceFacts {
            name: self.sequence.clone(),
            column: self.column.clone(),
            left: self.ranged.then_some(left),
            narrow: self.narrow,
        })
    }
}

/// Every sequence that feeds a key column.
pub(crate) async fn list_key_sequences(
    session: &Session,
    excluded: &Vec<String>,
    migrated: bool,
) -> Result<Vec<KeySequence>, SqlError> {
    read_key_sequences(session, excluded, migrated, false).await
}

/// The key sequences that have no range. They are listed even while the mesh has one writer.
pub(crate) async fn plain_key_sequences(
    session: &Session,
    excluded: &Vec<String>,
) -> Result<Vec<u32>, SqlError> {
    let all = read_key_sequences(session, excluded, true, true).await?;
    Ok(all
        .iter()
        .filter(|it| !it.ranged)
        .map(|it| it.sequence_oid)
        .collect())
}

async fn read_key_sequences(
    session: &Session,
    excluded: &Vec<String>,
    migrated: bool,
    with_shared: bool,
) -> Result<Vec<KeySequence>, SqlError> {
    let sql = sql!("sequences");
    let rows = session.rows(&sql, &[excluded, &with_shared]).await?;
    let mut found = Vec::with_capacity(rows.len());
    for row in &rows {
        found.push(KeySequence {
            table_oid: column(sql.name, row, "oid")?,
            sequence_oid: column(sql.name, row, "seqrelid")?,
            table: column(sql.name, row, "table_name")?,
            sequence: column(sql.name, row, "sequence_name")?,
            column: column(sql.name, row, "attname")?,
            ranged: column(sql.name, row, "ranged")?,
            first: column(sql.name, row, "seqmin")?,
            last: column(sql.name, row, "seqmax")?,
            narrow: column(sql.name, row, "narrow")?,
            ends: true,
            given: 0,
        });
    }
    let oids: Vec<u32> = found.iter().map(|feeding| feeding.sequence_oid).collect();
    let states = read_states(session, &oids).await?;
    for feeding in &mut found {
        feeding.given = states.get(&feeding.sequence_oid).copied().unwrap_or(0);
    }
    if migrated {
        mark_stepped(session, &mut found, &states).await?;
        let shared = super::blocks::list_shared(session).await?;
        for feeding in &mut found {
            if let Some(ends) = shared.get(&feeding.sequence_oid) {
                (feeding.ranged, feeding.ends) = (true, *ends);
            }
        }
    }
    Ok(found)
}

/// A stepped sequence is as safe as a range while it gives this node's values.
async fn mark_stepped(
    session: &Session,
    found: &mut [KeySequence],
    states: &BTreeMap<u32, i64>,
) -> Result<(), SqlError> {
    let sql = sql!("sequences_stepped");
    let mut stepped: BTreeMap<u32, (i64, Option<i64>)> = BTreeMap::new();
    for row in &session.rows(&sql, &[]).await? {
        let step = (
            column(sql.name, row, "step")?,
            column(sql.name, row, "remainder")?,
        );
        stepped.insert(column(sql.name, row, "sequence")?, step);
    }
    for feeding in found {
        if let Some((step, own)) = stepped.get(&feeding.sequence_oid) {
            // The ordinal is unknown for a moment after the migration.
            feeding.ranged = own
                .zip(states.get(&feeding.sequence_oid))
                .is_none_or(|(own, given)| given.checked_rem_euclid(*step) == Some(own));
        }
    }
    Ok(())
}

async fn read_states(session: &Session, oids: &Vec<u32>) -> Result<BTreeMap<u32, i64>, SqlError> {
    let what = "reading sequences";
    let mut states = BTreeMap::new();
    for query in session
        .generate_statements(&sql!("sequence_states_query"), &[oids])
        .await?
    {
        for row in session.query_generated(what, &query).await? {
            states.insert(column(what, &row, 0)?, column(what, &row, 1)?);
        }
    }
    Ok(states)
}

/// The applied or planned fix of one sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SequenceFix {
    /// "schema.sequence", quoted where needed.
    pub sequence: String,
    /// The table it feeds.
    pub table: String,
    /// The column it feeds.
    pub column: String,
    /// Is the column or the sequence narrower than bigint?
    pub narrow: bool,
    /// Had each node a range of its values before?
    pub ranged: bool,
}

/// The result of a periodic check.
#[derive(Debug, Default)]
pub struct SequenceCheck {
    /// The sequences of which this node has few values left.
    pub ending: Vec<String>,
    /// The sequences in which two members have the same range.
    pub overlapping: Vec<String>,
}

impl Ddl {
    /// Checks all sequences, and sends their positions if a sender has started since the last check.
    pub async fn check_sequences(&self) -> Result<SequenceCheck, SqlError> {
        let sql = sql!("sequences_check");
        let row = self.pool.pooled(Purpose::Long).row(&sql, &[]).await?;
        Ok(SequenceCheck {
            ending: column(sql.name, &row, "ending")?,
            overlapping: column(sql.name, &row, "overlapping")?,
        })
    }

    /// Gives members that share a range their own ones, unless it is a `dry_run`. Returns the sequences.
    pub async fn separate_ranges(&self, dry_run: bool) -> Result<Vec<String>, SqlError> {
        let sql = sql!("sequences_separate");
        let rows = self
            .pool
            .pooled(Purpose::Change)
            .rows(&sql, &[&dry_run])
            .await?;
        rows.iter().map(|row| scalar(sql.name, row)).collect()
    }

    /// Gives each node a range of the values of every sequence that feeds a key, on all nodes. This node
    /// goes on with the values that it gives now. With `dry_run` nothing is changed. Only those in
    /// `names`, where any are given.
    pub async fn fix_sequences(
        &self,
        names: &[String],
        dry_run: bool,
    ) -> Result<Vec<SequenceFix>, SqlError> {
        let session = self.pool.take(Purpose::Change).await?;
        let mut fixes: Vec<SequenceFix> = Vec::new();
        for feeding in list_key_sequences(&session, &self.pool.excluded_schemas, true).await? {
            let named = names.is_empty() || names.contains(&feeding.sequence);
            if !named || fixes.iter().any(|fix| fix.sequence == feeding.sequence) {
                continue;
            }
            if !feeding.ranged && !dry_run {
                let spread = sql!("sequence_spread");
                session.rows(&spread, &[&feeding.sequence]).await?;
            }
            fixes.push(SequenceFix {
                sequence: feeding.sequence,
                table: feeding.table,
                column: feeding.column,
                narrow: feeding.narrow,
                ranged: feeding.ranged,
            });
        }
        self.pool.note_change();
        Ok(fixes)
    }

    /// Gives this node another range of a sequence, whose own one comes to its end. False where none is free.
    pub async fn take_next_range(
        &self,
        sequence: &str,
        ordinals: impl FnOnce() -> Vec<i32>,
    ) -> Result<bool, SqlError> {
        // It may wait for the schema lease.
        let session = self.pool.take(Purpose::Long).await?;
        let sql = sql!("sequence_next_range");
        session.begin().await?;
        // No node joins from here on, so the members' ordinals are final.
        session.rows(&sql!("schema_lease_need"), &[]).await?;
        let row = session.row(&sql, &[&sequence, &ordinals()]).await?;
        session.commit().await?;
        self.pool.note_change();
        scalar(sql.name, &row)
    }

    /// Gives this node ranges of its own: it was copied from another one, with the ranges of that.
    pub async fn take_own_ranges(&self) -> Result<(), SqlError> {
        // A transaction locks each sequence that it changes.
        const BATCH: usize = 100;
        let (session, sql) = (
            self.pool.pooled(Purpose::Long),
            sql!("sequence_own_positions"),
        );
        let sequences: Vec<u32> = scalar(sql.name, &session.row(&sql, &[]).await?)?;
        for batch in sequences.chunks(BATCH) {
            let session = self.pool.pooled(Purpose::Long);
            session
                .rows(&sql!("sequence_own_ranges"), &[&batch])
                .await?;
        }
        self.pool.note_change();
        Ok(())
    }
}
