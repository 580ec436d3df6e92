//! The loop: observe, plan, act, report.

pub mod act;
mod blocked;
pub mod main_loop;
mod observation;
pub mod status;
pub mod upgrade;
