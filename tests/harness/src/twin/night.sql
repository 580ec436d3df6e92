-- The nightly jobs and migrations of $day, beside the day's traffic. Each line is a transaction.
create table orders_$next (like orders including all); alter table orders attach partition orders_$next for values in ($next)
update orders set state = 'archived' where day = 0 and -id % 20 = $day % 20
delete from audit where day < $day - 1
truncate customer_total; insert into customer_total select customer, sum(gross) from orders where day < $day group by customer
refresh materialized view concurrently region_total
alter table order_line add column discount_$day int
update order_line set discount_$day = quantity where order_id < 0 and -order_id % 50 = $day % 50
create index concurrently on order_line (discount_$day) where discount_$day is not null
create index concurrently if not exists customer_lower_email on customer (lower(email))
analyze orders, customer, customer_total, region_total
