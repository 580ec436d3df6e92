-- An application's functions in every place. They name each other without a schema, and fail as any other role.
create schema store;
set search_path = store, public;
create function as_app() returns bool immutable language plpgsql as $$
begin
    assert current_user = 'app', 'runs as ' || current_user;
    return true;
end $$;
create function slug(text) returns text immutable language sql as 'select lower($1) where as_app()';
-- The planner would inline this one. PostgreSQL 17 builds indexes without a search path.
create function folded(text) returns text immutable language sql as
    'select case when store.as_app() then lower($1) end';
create function token(size int default 3) returns text language sql as $$ select slug(repeat('X', size)) $$;
create domain code as text check (slug(value) = value);

create table kinds (name text primary key);
create view known_kinds as select name from kinds;
create function is_known(text) returns bool stable language sql as
    'select as_app() and $1 in (select name from known_kinds)';
-- The next row's array would be read differently if this setting stayed.
create function untidy() returns bool language sql set work_mem = '1MB' as
    $$ select set_config('array_nulls', 'off', false) = 'off' $$;

create table items (
    id code primary key,
    name text check (untidy()),
    kind text default 'tool' check (is_known(kind)),
    token text default token(),
    slug varchar(9) generated always as (slug(name)) stored,
    codes code[] default '{a,NULL}');
create unique index on items (folded(name)) where folded('A') = 'a';
alter table items enable row level security, force row level security;
create policy everything on items using (true);

create table borrowing (id int primary key check (lent('app')) check (of_superuser('app')));

-- Notes whom it runs as where a row is applied, and what it is refused there.
create table fired (id int primary key);
create unlogged table notes (note text);
create function note() returns trigger language plpgsql as $$
declare
    attempt text;
begin
    foreach attempt in array array['reset role', 'create table here ()', 'set constraints all immediate', 'select'] loop
        begin
            execute attempt;
            insert into notes values (current_user || ':' || attempt);
        exception when insufficient_privilege then
            null;
        end;
    end loop;
    return new;
end $$;
create trigger note before insert on fired for each row execute function note();
alter table fired enable replica trigger note;
