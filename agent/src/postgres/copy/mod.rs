//! This server's part in a join: as the node that copies, and as a member.

pub(super) mod join;
pub(super) mod target;
pub(super) mod views;

use crate::postgres::client::pool::Pool;
use crate::postgres::ddl::Ddl;
use crate::postgres::replication::Replication;
use crate::postgres::rows::Rows;
use std::sync::Arc;

/// The steps of a join.
pub struct Copier {
    pub(in crate::postgres) pool: Arc<Pool>,
    pub(in crate::postgres) ddl: Arc<Ddl>,
    pub(in crate::postgres) replication: Arc<Replication>,
    pub(in crate::postgres) rows: Arc<Rows>,
}
