//! Makes the mesh's WAL senders cheaper: they send rows in batches, and decode several records at a time.

mod batch;
mod read_ahead;

/// Call it once, in a WAL sender of the mesh.
pub fn install() {
    batch::install();
    read_ahead::install();
}
