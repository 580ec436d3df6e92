//! The history of conflicts, and transactions that can't be applied.

pub mod expiry;
pub mod history;
pub mod inbox;
pub(super) mod skip;
pub(super) mod undecided;

use crate::postgres::client::pool::Pool;
use crate::postgres::replication::Replication;
use crate::postgres::rows::Rows;
use std::sync::Arc;

/// The history of conflicts, and transactions that are skipped.
pub struct Conflicts {
    pub(in crate::postgres) pool: Arc<Pool>,
    pub(in crate::postgres) replication: Arc<Replication>,
    pub(in crate::postgres) rows: Arc<Rows>,
}
