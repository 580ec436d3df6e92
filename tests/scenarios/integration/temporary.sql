-- How applications use temporary objects. None of these needs the schema lease.
-- django-postgres-copy, django-fast-update
DROP TABLE IF EXISTS "temp_work";
CREATE TEMPORARY TABLE "temp_work" ("size" text);
DROP TABLE IF EXISTS "temp_work";
-- django-bulk-load
CREATE TEMPORARY TABLE "loading" ON COMMIT DROP AS SELECT "id" FROM "work" WITH NO DATA;
drop table if exists one, pg_temp.two, "Third one" cascade;
drop view if exists one /* controller='orders' */;
drop table if exists one \; create temp table one (like work including all) \; drop table if exists one, two;
select * into temp two from work;
select * into local temporary table "Third one" from work;
alter table "Third one" add note text;
create index on "Third one" using hash (id);
create index concurrently two_id on two (abs(id));
drop index two_id;
comment on table two is 'mine';
create view on_two as select * from two;
drop table two, "Third one" cascade;
create table if not exists pg_temp.four (id serial primary key);
alter table four rename to five;
create type pg_temp.pair as (a int, b int);
create or replace function pg_temp.once() returns int language sql return 1;
drop function pg_temp.once();
create temp sequence counter;
alter sequence counter restart;
do $$ begin
    drop table if exists six;
    create temp table six (id int);
    create index on six (id);
    execute ' drop table if exists seven; ';
    drop table six;
end $$;
