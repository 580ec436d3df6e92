//! Compares and repairs tables without a key. They are equal if every row occurs equally often on all nodes.
//!
//! A row is known by a hash of its values. No index orders those, so every question reads the whole table, and asks
//! about many rows at once. Must not know how rows are hashed or written.

mod compare;
mod repair;
#[cfg(test)]
mod tests;

pub use compare::{CountedRows, compare_keyless};
pub use repair::{fetch_contents, repair_keyless, right_count};

use crate::rows::RowValues;
use crate::verify::ComparisonFailure;
use std::collections::BTreeMap;
use std::future::Future;

/// The bits of a row's hash.
pub const HASH_BITS: u32 = 63;

/// Selects the rows whose hash, shifted right by `parent_shift`, is one of `parents`, and groups them by `shift`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketQuery {
    /// The buckets to divide.
    pub parents: Vec<u64>,
    /// The low bits that their numbers lack.
    pub parent_shift: u32,
    /// The shift of the resulting buckets.
    pub shift: u32,
}

impl BucketQuery {
    /// One bucket for each of these rows.
    #[must_use]
    pub fn for_rows(hashes: Vec<u64>) -> BucketQuery {
        BucketQuery {
            parents: hashes,
            parent_shift: 0,
            shift: 0,
        }
    }
}

/// The rows whose hashes begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Bucket {
    /// How many they are.
    pub rows: u64,
    /// The wrapping sum of their hashes. An exclusive or would lose pairs of equal rows.
    pub sum: u64,
}

impl Bucket {
    /// Adds further rows.
    pub fn add(&mut self, other: Bucket) {
        self.rows = self.rows.saturating_add(other.rows);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// An order to change how often a node has a row, if it still has what was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountRepair {
    /// The row's hash.
    pub hash: u64,
    /// The row's values.
    pub values: RowValues,
    /// The copies that the node had.
    pub seen: u64,
    /// The copies that it should have.
    pub right: u64,
}

/// One table on all nodes, which are numbered from 0.
pub trait KeylessTable: Sync {
    /// How many nodes there are.
    fn nodes(&self) -> usize;
    /// The buckets that have rows.
    fn buckets(
        &self,
        node: usize,
        query: &BucketQuery,
    ) -> impl Future<Output = Result<BTreeMap<u64, Bucket>, ComparisonFailure>> + Send;
    /// The values of as many of these rows as fit into an answer.
    fn contents(
        &self,
        node: usize,
        hashes: &[u64],
    ) -> impl Future<Output = Result<BTreeMap<u64, RowValues>, ComparisonFailure>> + Send;
    /// Carries out these orders.
    fn repair(
        &self,
        node: usize,
        orders: Vec<CountRepair>,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// Returns when everything that was committed on any node before the call has arrived on all.
    fn fence(&self) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
}
