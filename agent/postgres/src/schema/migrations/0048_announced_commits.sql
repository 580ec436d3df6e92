-- Migration 48: a schema change commits only when a majority knows of it. Runs once, in a transaction. docs/design/schema-lease.md

-- A transaction raises the first before it commits, and waits until the agent has raised the second as far.
CREATE UNLOGGED SEQUENCE pgaa.schema_commits_requested MINVALUE 0 START 0;
CREATE UNLOGGED SEQUENCE pgaa.schema_commits_announced MINVALUE 0 START 0
