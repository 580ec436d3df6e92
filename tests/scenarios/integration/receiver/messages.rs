//! A consumer on any node gets each transactional logical message once, in its transaction.

use crate::RECOVERY_MAX;
use crate::keyless::await_ok;
use crate::writes::play_with;
use anyhow::Result;
use pgaa_harness::answers::await_admin_answer;

const SCHEMA: &str = "create table orders (id int primary key);
    create function announce() returns trigger language plpgsql as $$
        begin perform pg_logical_emit_message(true, 'outbox', 'trigger'); return null; end $$;
    create trigger announce after insert on orders for each row when (new.id = 3) execute function announce();
    alter table orders enable always trigger announce";

/// The keys and messages of each transaction, in the slot that is named after the node.
const CONSUMED: &str = "
    select string_agg(case when length(item) > 100 then length(item)::text else item end, ',' order by n) collate \"C\"
      from pg_logical_slot_peek_binary_changes(pgaa.own_name(), null, null) with ordinality as c(lsn, xid, data, n),
           substring(encode(data, 'escape') from '^(?:table public.orders: INSERT: id.integer.|message: transactional: 1 prefix: outbox, sz: [0-9]+ content):(.*)') as item
     where item is not null group by xid::text order by 1";

#[test]
fn messages_arrive_once_and_in_their_place_also_through_a_relay() -> Result<()> {
    play_with(SCHEMA, |cluster, all @ [a, b, c]| {
        for node in all {
            node.sql(
                "select pg_create_logical_replication_slot(pgaa.own_name(), 'test_decoding')",
            )?;
        }
        let emit =
            |content: &str| format!("select pg_logical_emit_message(true, 'outbox', {content})");
        a.application_sql(&format!(
            "begin; insert into orders values (1); {}; savepoint s; {}; rollback to s; insert into orders values (2); commit",
            emit("'between'"), emit("'undone'")))?;
        b.application_sql("insert into orders values (3)")?;
        b.application_sql(&emit(r"'b\000\377'::bytea"))?;
        c.application_sql(&emit("repeat('x', 400000)"))?;
        c.application_sql(&format!("begin; {}; rollback", emit("'undone'")))?;
        let direct = r"1,between,2 3,trigger 400000 b\000\377";
        await_admin_answer(cluster, &all, CONSUMED, direct)?;

        cluster.net.cut("a", "c")?;
        a.application_sql(&emit("'relayed'"))?;
        await_admin_answer(cluster, &all, CONSUMED, &format!("{direct} relayed"))?;
        cluster.net.heal()?;
        cluster.await_assembly(RECOVERY_MAX)?;
        a.application_sql(&format!("delete from orders; {}", emit("'ultimate'")))?;
        await_admin_answer(
            cluster,
            &all,
            CONSUMED,
            &format!("{direct} relayed ultimate"),
        )?;
        // `status` reports slots that nobody has advanced for a minute.
        for node in all {
            node.sql("select pg_drop_replication_slot(pgaa.own_name())")?;
        }
        await_ok(cluster, &all)
    })
}
