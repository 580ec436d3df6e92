-- The expressions are long enough to be stored out of line, even when they are compressed.
drop schema if exists jobs cascade;
create schema jobs;
set search_path = jobs;
create table keyed (id int primary key, n int not null check (n >= 0), body text, serial bigserial unique);
create table keyless (id int, n int not null check (n >= 0), body text);
create index on keyless (n);
create index on keyless (id);
create table merged (id int primary key, n int not null check (n >= 0), body text);
comment on column merged.n is '@merge(add)';
create table checked (like keyless including constraints, primary key (id));
create table guarded (like checked including all);
create table defaulted (like checked including all);
create table parted (like checked including all) partition by list (id);
create table parted_rest partition of parted default;
create table tick (id bigserial primary key);
do $$
declare
    words text := (select string_agg(quote_literal(md5(g::text)), ', ') from generate_series(1, 200) as g);
begin
    execute format('alter table checked add check (body not in (%s))', words);
    execute format('alter table guarded enable row level security; create policy first on guarded using (body not in (%s))', words);
    create policy second on guarded using (true);
    execute format('alter table defaulted add long text default (array[%s])[1], add short int default 1', words);
    execute format('create table parted_some partition of parted for values in (%s)',
                   (select string_agg((g * 7)::text, ', ') from generate_series(0, 600) as g));
    for job in 0..2 loop
        execute format('create table own_%s (like merged including constraints including indexes)', job);
        execute format('create table log_%s (note text)', job);
    end loop;
end $$
