//! Corrections to other background processes: pglogical's supervisor, and the startup process of a restored copy.

#[cfg(feature = "pg15")]
mod barriers;
pub mod restored_copy;
pub mod supervisor;
