-- Adds $1 to the demo's account, and returns the balance.
UPDATE public.demo_account SET balance = balance + $1 RETURNING balance
