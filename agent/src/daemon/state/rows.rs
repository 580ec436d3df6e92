//! What the tasks that compare and repair rows share.

use pgaa_core::ids::NodeId;
use pgaa_core::rows::RowValues;
use pgaa_core::time::Mono;
use pgaa_core::verify::Key;

/// A large row, as another node has it.
#[derive(Debug)]
pub struct LargeRow {
    pub version: (String, NodeId, Key, u32),
    pub values: RowValues,
    pub since: Mono,
}
