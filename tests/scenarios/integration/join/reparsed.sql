-- Definitions that PostgreSQL prints differently after a dump and restore.
create type temper as enum ('good', 'bad');
create domain usual as temper default 'good';
create domain code as varchar(5) check (value in ('a', 'b'));
create table doc (
    id int primary key, kind varchar(10), low int, high int, fixed char(2), coded code,
    tags text[] default array['a'::varchar, 'b'],
    flag boolean default (current_setting('port')::varchar in ('1', '2')),
    known boolean generated always as (kind in ('a', 'b')) stored,
    constraint kinds check (kind in ('a', 'it''s ) ]', null)),
    constraint others check (kind not in ('x', 'y') and fixed in ('a', 'b') and coded in ('a', 'b')),
    constraint ranges check (low between 1 and 5 and high between 2 and 9 and id > 0),
    constraint outside check (low not between symmetric 7 and 8 or id in (low, high, low + 1, 4, 5)),
    constraint pairs check ((id, low, high) is distinct from (1, 2, 3) or (id, low) = (1, 2) and high > 0),
    constraint numbers check (low::numeric = any (array[1, -2, high]) or low::float8 = any (array[[1, 2], [3, 4]])),
    constraint apart exclude (low with =) where (kind in ('a', 'b')));
create index doc_some on doc ((kind in ('a', 'b'))) where low between 1 and 2 and kind in ('c', 'd');
create statistics doc_kinds on (kind in ('a', 'b')), low from doc;
create policy some_kinds on doc using (kind in ('a', 'b')) with check (exists (select 'x' from doc));
create table split (kind varchar) partition by list ((kind in ('a', 'b')));
create function mark() returns trigger language plpgsql as 'begin return new; end';
create trigger mark before update on doc for each row when (new.kind in ('a', 'b')) execute function mark();
create function is_known(kind varchar) returns boolean return kind in ('a', 'b');
create function label() returns text begin atomic select 'a'; end;
create view checked with (check_option = local, security_barrier) as select id from doc where kind in ('a', 'b');
create rule quiet as on delete to checked where old.id between 1 and 2 and old.id > 0 do instead nothing;
create view united as
    select kind, id, 'good'::temper as temper, now() as at, 1.5::float8 as share, tags, fixed, flag from doc
    union all select 'a', -1, 'bad', null, null, null, 'x', null;
create materialized view counted as select count(*) from doc where kind in ('a', 'b');
do $$ begin
    execute format('create view long as select id from doc where kind in (%s)',
                   (select string_agg(quote_literal(i), ', ') from generate_series(1, 3000) as i));
end $$;
create table elder (id int primary key, price numeric(5, 2) default 1);
create table heir (primary key (id)) inherits (elder);
alter table heir alter price drop default;
