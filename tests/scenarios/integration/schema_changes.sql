-- A table that every node writes to, and the procedures that do it. What another structure refuses is left out,
-- as an application of an older version does that goes on.
create table work (
    id int primary key, node int not null, amount int not null default 0, weight int default 1,
    size int default 2, note text default 'note', extra int default 3, gone text default 'gone');
create table side (id uuid primary key, node int);
create table pulse (node int primary key, at timestamptz not null default now());
insert into pulse (node) select generate_series(11, 13);

create schema harness;
create procedure harness.work(n int) language plpgsql as $$
declare
    key int := n * 1000 + floor(random() * 300);
begin
    if random() < 0.1 then
        delete from work where id = key;
    else
        update work set amount = amount + 1 where id = key;
        if not found then
            insert into work (id, node) values (key, n);
        end if;
    end if;
    insert into side (id) values (gen_random_uuid());
exception when undefined_table or undefined_column or not_null_violation then
    null;
end $$;
create procedure harness.beat(n int) language sql as 'update pulse set at = clock_timestamp() where node = n';
