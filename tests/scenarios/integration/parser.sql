-- Statements that only PostgreSQL's parser reads right. Each table in the schema `made` must reach the other node.
create schema made;

-- An SQL function with a namesake.
create function make(int) returns void language sql as 'create table made.by_int ()';
create function make(text) returns void language sql as 'select 1; create table made.by_text ()';
select make('x');

-- What looks like the end of a statement in the call stack.
do $do$ begin execute 'create table made.in_block (note text default ''a"
PL/pgSQL function x'')'; end $do$;

-- The server has read the whole message before the setting changes.
set standard_conforming_strings = off\; create table made.standard (note text default 'x\ny');
reset standard_conforming_strings\; create table made.escaped (note text default 'x\'; --\ty');

-- An error in the middle of a nested statement.
do $do$ begin
    begin create table made.failed (id int primary key, id int); exception when duplicate_column then null; end;
    create table made.after_error ();
end $do$;

-- Keywords within names, strings and expressions.
create table made."concurrently" ("drop column x" int, "on" int);
create index on made."concurrently" ("on");
alter table made.concurrently drop "drop column x";
create table made.U&"d\0061ta" (owner name default session_user);
create policy own on made.data to session_user using (owner = session_user);

-- A key of new columns for a table with rows.
create table made.numbered (note text);
insert into made.numbered values ('a'), ('b');
alter table made.numbered add id uuid default gen_random_uuid(), add primary key (id);
