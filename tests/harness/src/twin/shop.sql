-- The application of the twin comparison. Its arguments alone decide what a procedure writes, so both systems end with the same rows.

create table heartbeat (id int primary key, at timestamptz not null);
insert into heartbeat values (1, now());

create table customer (id int primary key, email text not null unique, region int not null, spent bigint not null default 0);
create table product (id int primary key, name text not null, sold bigint not null default 0);
insert into product select g, 'product ' || g from generate_series(0, 499) as g;

-- Day 0 is the history, whose keys are negative.
create table orders (
    day int, id bigint, customer int not null references customer, state text not null, net int not null, note text,
    gross numeric generated always as (net * 1.19) stored, primary key (day, id)
) partition by list (day);
create table orders_0 partition of orders for values in (0);
create table orders_1 partition of orders for values in (1);
create index on orders (customer);
create index on orders (id) where state = 'open';
create table order_line (order_id bigint, line int, product int not null, quantity int not null, primary key (order_id, line));
create table receipt (id bigint primary key, downloads int not null default 0, body text not null);
alter table receipt alter body set storage external;
create table audit (day int not null, order_id bigint not null, action text not null);
create index on audit (order_id);

create table job (id bigint primary key, state text not null, payload text not null);
create index on job (state, id);

create table article (
    id int primary key, views int not null default 0, body text not null,
    words tsvector generated always as (to_tsvector('simple', body)) stored
);
-- The short articles and the short pending list keep the plan of a search independent of when autovacuum last ran.
create index on article using gin (words) with (gin_pending_list_limit = 64);
insert into article select -g, 0, 'stub ' || md5(g::text) from generate_series(1, 10000) as g;

create table customer_total (customer int primary key, gross numeric not null);
create materialized view region_total as select region, sum(spent) as spent from customer group by region;
create unique index on region_total (region);

create function prose(seed bigint) returns text immutable language sql as $$
    select string_agg('w' || abs(hashint8(seed * 1000 + g) % 50000), ' ') from generate_series(1, 400) as g
$$;

-- 2,000 orders of the history, with 200 customers and 20 articles: about 10 MB.
create procedure load_history(batch int) language sql as $$
    insert into customer select g, 'customer' || g || '@example.com', g % 20 from generate_series(batch * 200, batch * 200 + 199) as g;
    insert into orders select 0, -1 - g, g / 10, 'shipped', g % 900, repeat(md5(g::text), 25)
      from generate_series(batch * 2000, batch * 2000 + 1999) as g;
    insert into order_line select -1 - g, l, (g + l) % 500, l from generate_series(batch * 2000, batch * 2000 + 1999) as g, generate_series(1, 2) as l;
    insert into receipt select g, 0, repeat(md5(g::text), 1100) from generate_series(batch * 200, batch * 200 + 199) as g;
    insert into article select g, 0, prose(g) from generate_series(batch * 20, batch * 20 + 19) as g;
$$;

create procedure place_order(today int, n bigint, batches int) language plpgsql as $$
declare
    buyer int := n * 7919 % (batches * 200);
begin
    insert into orders (day, id, customer, state, net, note) values (today, n, buyer, 'open', n % 900, repeat(md5(n::text), 5));
    insert into order_line select n, l, (n + l) % 500, l from generate_series(1, 2) as l;
    update customer set spent = spent + n % 900 where id = buyer;
    update product set sold = sold + 1 where id = n % 500;
    update orders set state = 'shipped' where day in (today - 1, today) and id = n - 20;
    insert into audit values (today, n, 'ordered');
end $$;

create procedure work_queue(today int, n bigint, batches int) language plpgsql as $$
begin
    insert into job select n * 5 + g, 'waiting', repeat(md5(n::text), 12) from generate_series(0, 4) as g;
    update job set state = 'running' where id between (n - 50) * 5 and (n - 50) * 5 + 4;
    delete from job where id between (n - 100) * 5 and (n - 100) * 5 + 4;
end $$;

create procedure browse(today int, n bigint, batches int) language plpgsql as $$
begin
    perform count(*) from article where words @@ ('w' || n % 50000)::tsquery;
    update article set views = views + 1 where id = n * 31 % (batches * 20);
    update receipt set downloads = downloads + 1 where id = n * 31 % (batches * 200);
    if n % 20 = 0 then
        update article set body = prose(-n) where id = n / 20 % (batches * 20);
    end if;
end $$;
