create table late_key (i int, t text);
insert into late_key values (1, 'a'), (1, 'b'), (2, 'c'), (3, 'd');
delete from late_key where t = 'b';
alter table late_key add primary key (i);

create table never_keyed (i int, t text);
insert into never_keyed values (1, 'a'), (1, 'b'), (2, 'c'), (3, 'd');
delete from never_keyed where t = 'b';
create unique index on never_keyed (i);

create table revoked (i int primary key);
insert into revoked values (1), (2);
revoke update on revoked from current_user;
alter table revoked add t timestamptz default clock_timestamp();

create table given_key (x int, y text);
insert into given_key select i, 'a' from generate_series(1, 100) as i;
update given_key set y = 'z' where x <= 10;
delete from given_key where x > 90;
alter table given_key add column id serial primary key;

create temp table mine (a int, b int);
create rule r as on insert to mine do instead nothing;
create policy p on mine using (true);
create statistics st on a, b from mine;
create function g() returns void language sql as 'insert into mine values (1)';
create domain pg_temp.d as mine[];
drop statistics st;

create temp table mine (a int);
create function tf() returns trigger language plpgsql as 'begin return new; end';
create trigger tr before insert on mine for each row execute function tf();
drop trigger tr on mine;

create table identities (a int generated always as identity primary key, b int);
alter table identities alter a restart with 100;
alter table identities alter column a set start with 7 restart;

create table narrowed (id bigint generated always as identity primary key, b int);
insert into narrowed (b) values (1), (2);
alter table narrowed alter column id set data type integer;

create table part (a int);
insert into part values (1), (20);
delete from part where a = 20;
create table whole (a int) partition by range (a);
alter table whole attach partition part for values from (0) to (10);
alter table whole detach partition part;

create table limited (a int);
insert into limited values (1), (20);
delete from limited where a = 20;
alter table limited add constraint small check (a < 10);
alter table limited rename constraint small to tiny;

create table ratio (a int, b int);
insert into ratio values (1, 0);
create index concurrently broken on ratio ((a / b));
alter index broken rename to still_broken;

select lo_create(4000);
comment on large object 4000 is 'on all nodes';
grant select on large object 4000 to public;

create table gone (id int primary key);
create temp table passing (a int);
drop table passing, gone;

create type span as range (subtype = float8);
create table spans (id int primary key, s span default span(0, 1));

create sequence s;
alter sequence s as integer maxvalue 2147483647;
create sequence bounded as integer maxvalue 100000;
alter sequence bounded as smallint maxvalue 20000;
create sequence "start";
alter sequence "start" increment by 2;
alter sequence "start" restart;

create table u (i int primary key, x int);
insert into u values (1, 1), (2, 1);
create unique index concurrently ux on u (x);
drop index ux;
create index ix on u (x);
drop index concurrently if exists ix;
drop  table   if exists u;

create table p (a int) partition by range (a);
create table p1 partition of p for values from (0) to (100);
alter table p detach partition p1 concurrently;
alter table p1 drop constraint p1_a_check;
create table p2 partition of p for values from (100) to (200);
alter table p detach partition p2 concurrently;

create materialized view m as select 1 as a with no data;
refresh materialized view m;
create materialized view m2 as select * from m;

create table b (i int primary key, x int);
insert into b values (1, 1), (2, 1);
create materialized view mx as select x from b;
update b set x = i;
refresh materialized view mx;
create unique index on mx (x);

create table quotients (a int, b int) partition by range (a);
create table quotients_1 partition of quotients for values from (0) to (10);
insert into quotients values (1, 0);
create index concurrently on quotients_1 ((a / b));
create index on quotients ((a / b));
drop table quotients;

create temp table passing (a varchar(7) collate "C" not null, "B b" numeric(4, 1) default 3);
create table lasting (id int primary key, like passing excluding defaults);
create table never (like passing including all);
create table matched (id int primary key, a text, passing text, check (a like passing));

create table measures (a int) partition by list (a);
create table rest partition of measures default;
insert into measures values (1);
delete from measures;
create table ones (a int);
alter table measures attach partition ones for values in (1);
drop table measures;
create table ones (a int primary key);

create table published (id int primary key, a int);
create publication some for table published;
alter publication some drop table published;
alter publication some add table published (id);

/* a; */ create table commented /* b */ (id int primary key);

create extension cube;
create table cubes (k cube primary key, other cube unique);
insert into cubes select cube(g), cube(g) from generate_series(1, 9) as g;

create sequence small_first;
create table fed (id int primary key default nextval('small_first'), a int);
insert into fed (a) values (1);

create table linked (a int not null, b int not null, unique (a, b));
insert into linked values (1, 1), (1, 2);
alter table linked add token uuid default gen_random_uuid();
alter table linked alter token set not null;
create view tokens as select token from linked;

create table joined (a int, b int);
insert into joined values (1, 1), (2, 2);
alter table joined add made timestamptz not null default now();

begin\; savepoint a\; create table undone (id int primary key)\; rollback to a\; create table sent (id int primary key)\; commit;
alter role current_user set application_name = 'x'\; alter table sent add b int;
grant connect on database :"DBNAME" to public\; grant select on sent to public;

create function f(text) returns text language sql immutable as 'select $1';
/* concurrently f() */ create index not_concurrent on sent (b);
create table nothing as select;

create temp table sent (a int);
grant insert on public.sent to public;
grant delete on sent to public;
grant update on public.sent to session_user;
create unlogged table quick as select 1 as a;

create table "Sent" (id int primary key);
do $do$ begin execute 'alter table "Sent"
ADD b int'; end $do$;

create table noted (id int primary key, x text);
insert into noted values (1, 'a'), (2, 'b');
/* drop */ alter table noted add note text default 'please drop column x' -- drop column x
;
create domain own_id as uuid default gen_random_uuid();
alter table noted add "my ""id""" own_id;
alter table noted alter x type uuid using gen_random_uuid();

create table events (id int primary key, created_at int, start int);
create index events_created_at on events (created_at);
create sequence begins;
alter sequence begins as int owned by events.start;
alter sequence begins restart -- from the beginning
;
drop table if/**/exists never_there;

drop index concurrently events_created_at;

/* index (for speed) */ create index concurrently fast on events (start);

create table outcome as select f('a');
create table first_zone (id int)\; set timezone = 'Asia/Tokyo'\; create table second_zone (id int);

create table doubled (id int primary key, twice int generated always as (id * 2) stored);
create table alike (like doubled including all);
alter table doubled alter twice type bigint;
alter table doubled alter twice drop expression, alter twice set default 7;

create table no_key (id int, v text);
insert into no_key values (1, 'a');
update no_key set v = 'b';
create temp table no_key (x int);
alter table public.no_key add primary key (id);

set search_path = public, pg_temp;
create table hidden (id int primary key);
create temp table hidden (id int);
drop table hidden;

create schema app;
create table public.ordered (id bigint generated always as identity primary key);
create table app.ordered (id smallint generated always as identity primary key);
alter table ordered alter id type int;

begin;
set constraints all immediate;
create table immediate (id int primary key);
commit;

create temp table twin (id int);
create table public.twin (id int primary key);
do $do$ begin create index on twin (id); drop table twin; create index twin_again on twin (id); end $do$;

create table counted (id serial primary key);
insert into counted default values;
create type pair as (a int, b int);
select lastval()\; create table paired (id int primary key, twice pair generated always as ((id, id)) stored);

create table last_one (id int primary key)
