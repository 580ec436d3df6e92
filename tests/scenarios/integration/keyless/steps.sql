-- Each paragraph is a transaction, on two nodes in turn. "--> table = rows" must then hold on both.
create table member (team int not null, person int not null);
create unique index member_key on member (team, person);
insert into member values (1, 1), (1, 2), (2, 1), (2, 2), (2, 3);
delete from member where (team, person) = (1, 2);
--> member = (1,1) (2,1) (2,2) (2,3)

update member set team = 3 where team = 1;
alter table member replica identity using index member_key;
delete from member where person = 3;
--> member = (2,1) (2,2) (3,1)

drop index member_key;
delete from member where person = 2;
alter table member replica identity default;
--> member = (2,1) (3,1)

create unique index concurrently on member (team)

update member set person = 7 where team = 2;
--> member = (2,7) (3,1)

alter table member alter team drop not null;
update member set team = null where team = 2;
--> member = (,7) (3,1)

create table captured (id int primary key, v text);
insert into captured values (1, 'x'), (2, 'x'), (3, 'x'), (4, 'x');
alter table captured replica identity full;
update captured set id = 5, v = 'y' where id = 1;
delete from captured where id = 2;
--> captured = (3,x) (4,x) (5,y)

alter table captured replica identity default;
delete from captured where id = 3;
alter table captured replica identity nothing;
delete from captured where id = 4;
alter table captured replica identity full;
--> captured = (5,y)
--> (select relreplident from pg_class where relname = 'captured') = (f)

create table "Odd: log" (gone int, n numeric, "the ""doc""" json, twice numeric generated always as (2 * n) stored);
alter table "Odd: log" drop gone;
create index on "Odd: log" (n);
insert into "Odd: log" values (1, '[1]'), (1, '[1]'), (1, '[1]'), (1.0, '[1]'), (null, null), (null, null), (null, 'null');
alter table "Odd: log" add later int default 9;
delete from "Odd: log" where ctid in ('(0,2)', '(0,4)', '(0,5)');
update "Odd: log" set n = 2 where ctid in ('(0,3)', '(0,7)');
--> "Odd: log" = (,,,9) (1,[1],2,9) (2,[1],4,9) (2,null,4,9)

create type mood as enum ('good');
create table typed (n int, day date, at timestamptz, f float8, i interval, b bytea, p point, m mood[], r regclass, large text,
                    serial int generated always as identity);
alter table typed alter large set storage external;
insert into typed values (1, '2026-04-03', now(), 0.1::float8 + 0.2, '-1 day -2 hours', 'a', '(1,2)', '{good}', 'typed', repeat('x', 99999));
set datestyle = 'SQL, DMY'; set timezone = 'Asia/Kolkata'; set extra_float_digits = -3; set intervalstyle = sql_standard;
set bytea_output = escape;
update typed set n = 2;
--> (select n, day, f, length(large) from typed) = (2,2026-04-03,0.30000000000000004,99999)

create table nothing ();
insert into nothing select from generate_series(1, 3);
delete from nothing where ctid = '(0,2)';
--> nothing = () ()

create table parent (id int primary key);
create table child (parent int references parent on update cascade on delete cascade, v int) partition by list (parent);
create table child_1 partition of child for values in (1);
create table child_other (v int, parent int);
alter table child attach partition child_other default;
insert into parent values (1), (2), (3);
insert into child values (1, 1), (1, 1), (2, 2), (3, 3);
delete from parent where id = 2;
update parent set id = 4 where id = 1;
merge into child using parent p on p.id = child.parent and v = 3 when matched then update set v = 5;
--> child = (3,5) (4,1) (4,1)

-- The order of one statement's changes matters for a unique index. A trigger whose name comes last has its say.
create table slot (place int unique, v text);
create function shout() returns trigger language plpgsql as
    'begin new.v := upper(new.v); return case when old.place <> 3 then new end; end';
create trigger "über" before update on slot for each row execute function shout();
insert into slot values (1, 'a'), (2, 'b'), (3, 'c');
with gone as (delete from slot where place = 1 returning *) insert into slot table gone;
insert into slot values (2, 'moved'), (2, 'new') on conflict (place) do update set place = 4;
update slot set v = 'no' where place = 3;
do 'begin delete from slot; raise exception ''undone''; exception when raise_exception then end';
--> slot = (1,a) (2,new) (3,c) (4,B)

-- With a scan for each row this would take hours.
create table bulk (n int, v int);
insert into bulk select least(n, 40000), 0 from generate_series(1, 60000) n;
update bulk set v = 1 where n % 2 = 0;
insert into bulk select n, 1 from generate_series(-20000, -1) n;
delete from bulk where v = 1 and n <> 2;
--> (select count(*), sum(v) from bulk) = (20001,1)

update bulk set v = 2;
truncate bulk;
insert into bulk values (1, 2), (3, 2);
delete from bulk where n = 3;
--> bulk = (1,2)
