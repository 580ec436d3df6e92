//! The loop: observe, plan, act, report.

pub mod act;
pub mod main_loop;
pub mod status;
pub mod upgrade;
