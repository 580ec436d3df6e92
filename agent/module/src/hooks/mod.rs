//! PostgreSQL's hooks that several layers share. They only dispatch.

pub mod calls;
pub mod executor;
pub mod native;
pub mod start;
pub mod utility;
