insert into warehouse values (0), (1);
insert into district select w, generate_series(1, 10) from warehouse;
insert into customer select w, d, generate_series(1, 3000) from district;
insert into item select generate_series(1, 100000), 9.99;
insert into stock select w, item from warehouse, item;
analyze warehouse, district, customer, item, stock
