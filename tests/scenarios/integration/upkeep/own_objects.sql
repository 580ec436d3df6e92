-- What pgaa.expected_objects() must list.
select c.relname::text, t.tgname::text, t.tgenabled::text, pg_get_triggerdef(t.oid)
  from pg_trigger as t join pg_class as c on c.oid = t.tgrelid
 where c.relnamespace = 'pgaa'::regnamespace and not t.tgisinternal
union all
select c.relname, i.relname, null, coalesce(pg_get_constraintdef(k.oid), pg_get_indexdef(i.oid))
  from pg_index as x join pg_class as c on c.oid = x.indrelid join pg_class as i on i.oid = x.indexrelid
  left join pg_constraint as k on k.conindid = i.oid and k.contype in ('p', 'u')
 where c.relnamespace = 'pgaa'::regnamespace
union all
select null, evtname, evtenabled::text, concat('CREATE EVENT TRIGGER ', evtname, ' ON ', evtevent,
       ' WHEN TAG IN (' || quote_literal(evttags[1]) || ')', ' EXECUTE FUNCTION ', evtfoid::regprocedure)
  from pg_event_trigger
