-- Runs on the plain server. It draws statements that fit the schema there, runs them, and records their outcomes.
create schema judge authorization app;
set role app;
create table judge.step (number serial, statement text, state text);
create table judge.template (weight int, statement text);

-- TABLE, PLAIN, PARTED, VIEW and so on stand for an existing object, COLUMN for a column of the first relation. NAME is one of
-- a few, so that names are used again. NUMBER is another one in each statement.
insert into judge.template values
    (4, 'create table SCHEMA.NAME (id int primary key, a int, b text)'),
    (2, 'create table SCHEMA.NAME (id int, a int default 1, b text)'),
    (2, 'create table SCHEMA.NAME (id int primary key, a int, b text) partition by range (id)'),
    (1, 'create table SCHEMA.NAME (id int, a int) partition by range (id)'),
    (3, 'create table SCHEMA.NAME partition of PARTED default'),
    (2, 'create table SCHEMA.NAME partition of PARTED for values from (NUMBER) to (NUMBER + 200)'),
    (1, 'alter table PARTED attach partition PLAIN for values from (minvalue) to (NUMBER * 1)'),
    (1, 'alter table PARENT detach partition PARTITION'),
    (2, 'create table SCHEMA.NAME (primary key (id)) inherits (PLAIN)'),
    (1, 'create table SCHEMA.NAME () inherits (PLAIN)'),
    (2, 'create table SCHEMA.NAME (like TABLE including all)'),
    (1, 'create table SCHEMA.NAME as select * from TABLE'),
    (1, 'create table SCHEMA.NAME (id int primary key references TABLE on delete cascade, a int)'),
    (1, 'create table SCHEMA.NAME (id int primary key, a int generated always as (id * 2) stored)'),
    (2, 'drop table TABLE cascade'),
    (2, 'alter table TABLE rename to NAME'),
    (1, 'alter table TABLE set schema SCHEMA'),
    (1, 'create table SCHEMA.swap (like PLAIN including all); insert into SCHEMA.swap (id) select id from only PLAIN;
         drop table PLAIN; alter table SCHEMA.swap rename to NAME'),
    (1, 'alter table PLAIN rename to NAME; create view PLAIN as select 1 as id'),
    (1, 'alter schema judged_1 rename to judged_0; alter schema judged_2 rename to judged_1; alter schema judged_0 rename to judged_2'),
    (1, 'alter table TABLE owner to heir'),
    (1, 'grant select on TABLE to public'),
    (1, 'comment on table TABLE is ''number NUMBER'''),
    (1, 'alter table TABLE enable row level security; create policy NAME on TABLE using (id > 0)'),
    (2, 'alter table TABLE add NAME int default NUMBER'),
    (1, 'alter table TABLE add NAME ENUM'),
    (1, 'alter table TABLE add NAME DOMAIN default 1'),
    (1, 'alter table TABLE add NAME int generated always as (id + 1) stored'),
    (1, 'alter table TABLE drop COLUMN cascade'),
    (1, 'alter table TABLE rename COLUMN to NAME'),
    (1, 'alter table TABLE alter COLUMN type text'),
    (1, 'alter table TABLE alter COLUMN type bigint using id * 3'),
    (1, 'alter table TABLE alter COLUMN set not null'),
    (1, 'alter table TABLE alter COLUMN set default ''2'''),
    (1, 'alter table TABLE add check (id > 0)'),
    (1, 'alter table TABLE add primary key (id)'),
    (1, 'alter table TABLE add unique (id, COLUMN)'),
    (1, 'alter table OWNING drop constraint CONSTRAINT cascade'),
    (1, 'create type SCHEMA.NAME as enum (''1'', ''2'')'),
    (1, 'alter type ENUM add value ''NUMBER'''),
    (1, 'alter type ENUM rename value ''2'' to ''NUMBER'''),
    (1, 'drop type ENUM cascade'),
    (1, 'create domain SCHEMA.NAME as int check (value > 0)'),
    (1, 'alter domain DOMAIN add check (value > 1) not valid'),
    (1, 'drop domain DOMAIN cascade'),
    (1, 'create function SCHEMA.NAME(int) returns int language sql as ''select $1 + 1'''),
    (1, 'alter function FUNCTION rename to NAME'),
    (1, 'drop function FUNCTION cascade'),
    (1, 'create index on TABLE (FUNCTION(id))'),
    (1, 'create index NAME on TABLE (COLUMN)'),
    (1, 'create index concurrently index_NUMBER on PLAIN (COLUMN)'),
    (1, 'create index concurrently index_NUMBER on PLAIN (FUNCTION(id))'),
    (1, 'alter index INDEX rename to NAME'),
    (1, 'drop index INDEX'),
    (3, 'drop index concurrently INDEX'),
    (3, 'create unique index concurrently index_NUMBER on PLAIN (id)'),
    (4, 'alter table PARENT detach partition PARTITION concurrently'),
    (1, 'create view SCHEMA.NAME as select * from TABLE'),
    (1, 'create materialized view SCHEMA.NAME as select id from TABLE'),
    (1, 'create materialized view SCHEMA.NAME as select id from VIEW with no data'),
    (1, 'drop view VIEW cascade'),
    (1, 'drop materialized view MATERIALIZED'),
    (1, 'create sequence SCHEMA.NAME'),
    (1, 'alter sequence SEQUENCE owned by TABLE.id'),
    (1, 'alter sequence SEQUENCE rename to NAME'),
    (1, 'create trigger NAME before insert on TABLE for each row execute function public.shift()'),
    (1, 'truncate TABLE'),
    (1, 'truncate only PLAIN'),
    (1, 'truncate TABLE cascade'),
    (9, 'insert into TABLE (id) select generate_series(NUMBER, NUMBER + 4)'),
    (3, 'update TABLE set COLUMN = ''1'' where id % 2 = 0'),
    (1, 'update TABLE set id = id + 100000 where id % 5 = 1'),
    (2, 'delete from TABLE where id % 3 = 0');

create view judge.relation as
select oid, oid::regclass::text as name, relkind, relispartition from pg_class where relnamespace::regnamespace::text ~ '^judged_';

create view judge.candidate (word, name, relation, companion) as
select w.word, r.name, r.oid, null
  from judge.relation as r
  join (values ('TABLE', 'rp'), ('PLAIN', 'r'), ('PARTED', 'p'), ('VIEW', 'v'), ('MATERIALIZED', 'm'), ('INDEX', 'iI'),
               ('SEQUENCE', 'S')) as w(word, kinds) on strpos(w.kinds, r.relkind::text) > 0
union all select 'PARENT', inhparent::regclass::text, null, r.name
  from judge.relation as r join pg_inherits on inhrelid = r.oid where r.relispartition and r.relkind = 'r'
union all select 'OWNING', r.name, null, quote_ident(conname)
  from judge.relation as r join pg_constraint on conrelid = r.oid and contype <> 'n'
union all select case typtype when 'e' then 'ENUM' else 'DOMAIN' end, oid::regtype::text, null, null
  from pg_type where typtype in ('e', 'd') and typnamespace::regnamespace::text ~ '^judged_'
union all select 'FUNCTION', oid::regproc::text, null, null from pg_proc where pronamespace::regnamespace::text ~ '^judged_'
union all select 'SCHEMA', 'judged_' || n, null, null from generate_series(1, 2) as n
union all select 'NAME', quote_ident(n), null, null
  from unnest('{alpha, beta, gamma, delta, epsilon, zeta, eta, theta, iota, kappa, lambda, "Mixed Case", "it''s"}'::text[]) as n;

-- NULL if the schema lacks what the template needs.
create function judge.draw(number int) returns text language plpgsql as $$
declare
    drawn text := (select t.statement from judge.template as t, generate_series(1, t.weight) order by random() limit 1);
    wanted text;
    chosen judge.candidate;
    first oid;
begin
    foreach wanted in array '{TABLE, PLAIN, PARTED, PARENT, OWNING, VIEW, MATERIALIZED, INDEX, SEQUENCE, ENUM, DOMAIN, FUNCTION,
                              SCHEMA, NAME}'::text[] loop
        continue when strpos(drawn, wanted) = 0;
        select * into chosen from (select * from judge.candidate where word = wanted order by name, companion offset 0) as sorted
         order by random() limit 1;
        if not found then
            return null;
        end if;
        first := coalesce(first, chosen.relation);
        drawn := regexp_replace(replace(drawn, wanted, chosen.name), 'PARTITION|CONSTRAINT', coalesce(chosen.companion, '\&'));
    end loop;
    return replace(replace(regexp_replace(drawn, '\s+', ' ', 'g'), 'NUMBER', (number * 10)::text), 'COLUMN', coalesce((
        select quote_ident(attname) from pg_attribute
         where attrelid = first and attnum > 0 and not attisdropped and attname <> 'id' order by random() limit 1), 'missing'));
end $$;

-- Each step is a transaction of up to three statements. Most of those that fail are left out.
create procedure judge.generate(seed int, steps int) language plpgsql as $$
declare
    number int := 0;
    statement text;
    state text;
begin
    perform setseed(seed / 1e6);
    truncate judge.step;
    while (select count(*) from judge.step) < steps loop
        number := number + 3;
        statement := judge.draw(number);
        for more in 1..2 loop
            statement := statement || case when random() < 0.3 then '; ' || judge.draw(number + more) else '' end;
        end loop;
        continue when statement is null or statement ~ 'concurrently' and statement ~ ';';
        begin
            execute replace(statement, ' concurrently', '');
            -- PostgreSQL allows a sequence with the name of a type, but can't restore its own dump then.
            assert not exists (select from pg_class join pg_type on (typnamespace, typname) = (relnamespace, relname) where relkind = 'S');
            state := '00000';
        exception when assert_failure then
            continue;
        when others then
            state := sqlstate;
        end;
        -- A concurrent build that fails may leave an invalid index.
        if state = '00000' or random() < 0.15 and statement !~ 'concurrently' then
            insert into judge.step (statement, state) values (statement, state);
        end if;
        commit;
    end loop;
end $$;
