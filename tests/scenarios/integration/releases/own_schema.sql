-- Everything that the agent defines in a database, one line each. pg_dump leaves it out, as part of an extension.
select regexp_replace(line, '\s+', ' ', 'g') from (
    select concat_ws(' ', oid::regprocedure, md5(pg_get_functiondef(oid)), array(select unnest(proacl)::text order by 1))
      from pg_proc
     where (pronamespace = 'pgaa'::regnamespace or proname = 'setval') and proname <> 'changes_before_lease'
    union all
    select concat_ws(' ', c.relname, c.relkind, c.relpersistence, c.relreplident, c.relacl, pg_get_indexdef(c.oid), a.attnum,
                     a.attname, a.atttypid::regtype, a.attnotnull, a.attidentity, pg_get_expr(d.adbin, d.adrelid))
      from pg_class c
      left join pg_attribute a on a.attrelid = c.oid and a.attnum > 0
      left join pg_attrdef d on (d.adrelid, d.adnum) = (c.oid, a.attnum)
     where c.relnamespace = 'pgaa'::regnamespace
    union all
    select concat_ws(' ', conname, pg_get_constraintdef(oid)) from pg_constraint where connamespace = 'pgaa'::regnamespace
    union all
    select concat_ws(' ', pg_get_triggerdef(oid), tgenabled) from pg_trigger
     where tgrelid::regclass::text like 'pgaa.%' and not tgisinternal
    union all
    select concat_ws(' ', evtname, evtevent, evtfoid::regproc, evtenabled, evttags) from pg_event_trigger
    union all
    select pg_describe_object(classid, objid, 0) from pg_depend where deptype = 'e'
    union all
    select concat_ws(' ', set_name, set_reloid) from pglogical.replication_set_table join pglogical.replication_set using (set_id)
    union all
    select concat_ws(' ', sub_replication_sets, sub_force_text_transfer) from pglogical.subscription
    union all
    select concat_ws(' ', number, name) from pgaa.migration
) as definitions(line)
