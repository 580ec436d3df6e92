-- The tables of one seed. The check constraint is slow for rows that only a bulk statement changes.
create schema $s;
create function $s.pause() returns bool language plpgsql as 'begin perform pg_sleep(0.04); return true; end';
create table $s.account (
    id int primary key, balance bigint not null, cents bigint generated always as (balance * 100) stored
) partition by hash (id);
create table $s.account_0 partition of $s.account for values with (modulus 2, remainder 0);
create table $s.account_1 partition of $s.account for values with (modulus 2, remainder 1);
comment on column $s.account.balance is '@merge(add)';
insert into $s.account select generate_series(0, $accounts - 1), 0;
alter table $s.account add check (balance = 0 or id % $slow <> 0 or $s.pause());

-- One row for each transaction. Only its author's session computes the right hour.
create function $s.hour_of(timestamptz) returns int immutable language sql as 'select extract(hour from $1)::int';
create table $s.entry (
    id bigint primary key, credited int not null, at timestamptz not null default '2026-01-01 00:00Z',
    hour int generated always as ($s.hour_of(at)) stored
);

create table $s.list (id int primary key);
create table $s.item (id int primary key, place int not null unique deferrable initially deferred);
insert into $s.item select g, g from generate_series(1, 600) as g;
