-- The row that two nodes update at once.
CREATE TABLE public.demo_account (id int PRIMARY KEY, balance int NOT NULL);
INSERT INTO public.demo_account VALUES (1, 100)
