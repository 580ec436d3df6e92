//! Tells the event triggers which schema change is running, and what PostgreSQL's parser has made of it: see
//! `docs/design/schema-changes.md`.

mod adapt;
pub mod calls;
mod facts;
mod parser;
mod portable;
mod session;
pub mod stack;
mod temporary;
mod tree;
