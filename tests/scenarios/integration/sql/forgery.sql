-- What a superuser has: functions that change the schema, some of them for everybody.
create schema upkeep;
create table upkeep.log (id int primary key);
create table upkeep.precious (id int);
insert into upkeep.precious values (1), (2);
create function upkeep.upgrade(text) returns void language sql
    as 'alter table upkeep.log add column if not exists note text';
create table public.shared (id int primary key);
create function public.new_month(text) returns void
    language plpgsql security definer set search_path = pg_catalog, pg_temp as $function$
begin
    execute format('create table public.%I (id int primary key)', $1);
end
$function$;
create function public.add_note() returns void
    language plpgsql security definer set search_path = pg_catalog, pg_temp as $function$
begin
    alter table public.shared add column if not exists note text;
end
$function$
