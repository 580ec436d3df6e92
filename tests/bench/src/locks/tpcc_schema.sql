-- TPC-C's tables, without their filler columns, and its three transactions that write. A site uses only its own warehouse.
drop table if exists warehouse, district, customer, history, orders, new_order, order_line, item, stock;
create table warehouse (w int primary key, ytd numeric default 0);
create table district (w int, d int, ytd numeric default 0, next_order int default 1, primary key (w, d));
create table customer (w int, d int, c int, balance numeric default 0, payments int default 0, deliveries int default 0, primary key (w, d, c));
create table history (w int, d int, c int, amount numeric, at timestamptz default now());
create table orders (w int, d int, o int, c int, carrier int, at timestamptz default now(), primary key (w, d, o));
create table new_order (w int, d int, o int, primary key (w, d, o));
create table order_line (w int, d int, o int, line int, item int, amount numeric, delivered_at timestamptz, primary key (w, d, o, line));
create table item (item int primary key, price numeric);
create table stock (w int, item int, quantity int default 50, ytd int default 0, primary key (w, item));

create or replace function order_item(warehouse int, district int, number int, line int, wanted int) returns void language sql as $$
    update stock set quantity = case when quantity > 15 then quantity - 5 else quantity + 86 end, ytd = ytd + 5 where (w, item) = (warehouse, wanted);
    insert into order_line select warehouse, district, number, line, item, 5 * price from item where item = wanted
$$;

create or replace function deliver(warehouse int, district int) returns void language sql as $$
    with taken as (
        delete from new_order
         where (w, d, o) = (warehouse, district, (select min(o) from new_order where (w, d) = (warehouse, district))) returning o),
    sent as (update orders set carrier = 1 where (w, d, o) = (warehouse, district, (table taken)) returning c),
    lines as (update order_line set delivered_at = now() where (w, d, o) = (warehouse, district, (table taken)) returning amount)
    update customer set balance = balance + (select sum(amount) from lines), deliveries = deliveries + 1
     where (w, d, c) = (warehouse, district, (table sent))
$$
