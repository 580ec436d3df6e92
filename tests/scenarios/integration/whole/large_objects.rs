//! Large objects replicate, through SQL and through libpq's functions.

use super::{grow, psql};
use crate::RECOVERY_MAX;
use crate::keyless::await_ok;
use crate::verify::verify;
use anyhow::{Result, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::server_file;
use pgaa_harness::scenario::play_unstarted;

const FILES: &str = "
    select string_agg(concat_ws(' ', name, length(lo_get(content)), left(encode(lo_get(content), 'escape'), 12)), ', ' order by name) from file";

/// All of every object.
const CATALOGS: &str = "
    select md5(string_agg(concat_ws(' ', m.oid, lomowner::regrole, lomacl, obj_description(m.oid, 'pg_largeobject'), md5(lo_get(m.oid)),
               (select string_agg(refobjid::regrole || deptype::text, ' ' order by refobjid::regrole::text) from pg_shdepend
                 where classid = 'pg_largeobject'::regclass and objid = m.oid)), ', ' order by m.oid)), count(*)
      from pg_largeobject_metadata m";

#[test]
fn large_objects_reach_all_nodes_and_one_that_joins() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        grow(cluster, 2, &[a, b], &[a, b])?;
        a.application_sql("create table file (name text primary key, content oid)")?;
        a.sql("grant pg_read_all_stats to app")?;
        a.sql("grant execute on function pg_get_backend_memory_contexts to app")?;
        cluster.await_schema_on(a, &[a, b])?;
        let upload = a.file("upload");
        server_file(&upload, &"0123456789".repeat(2_000_000), 0o644)?;
        // Neither knows the other's OIDs.
        cluster.net.cut(a.name(), b.name())?;
        let memory = psql(
            a,
            &format!(
                "begin; \\lo_import {} 'a comment'
                 insert into file values ('libpq', :LASTOID);
                 select sum(total_bytes) from pg_backend_memory_contexts where name ~ 'Combo|Transaction'; commit;
                 insert into file values ('put', lo_creat(-1)), ('cut', lo_from_bytea(0, 'abcdef')), ('gone', lo_create(0));
                 select lo_put(content, 0, 'hello'), lo_put(content, 1, 'a') from file where name = 'put' \\g /dev/null
                 begin; select lo_open(content, 131072) as fd from file where name = 'cut' \\gset
                 select lo_truncate(:fd, 3), lo_lseek(:fd, 2, 0), lowrite(:fd, 'XY') \\g /dev/null
                 savepoint s; select lowrite(:fd, 'rolled back') \\g /dev/null
                 rollback to s; commit;
                 with gone as (delete from file where name = 'gone' returning content) select lo_unlink(content) from gone \\g /dev/null",
                upload.display()
            ),
        )?;
        ensure!(memory.parse::<u64>()? < 300_000, "{memory} bytes");
        b.application_sql(
            "set jit_above_cost = 0; insert into file select 'jit' || n, lo_from_bytea(0, n::text::bytea) from generate_series(1, 2) n",
        )?;
        cluster.net.heal()?;
        let files = "cut 4 abXY, jit1 1 1, jit2 1 2, libpq 20000000 012345678901, put 5 hallo";
        await_answer(cluster, &[a, b], FILES, files)?;

        b.sql(&format!(
            "create role reader; create role keeper; select lo_import('{}', 7), lo_create(8);
             grant select on large object 7 to reader with grant option; alter large object 8 owner to reader;
             set role reader; grant select on large object 7 to app; reset role; reassign owned by reader to keeper",
            a.config_file().display()
        ))?;
        let owners = "select string_agg(concat(lomowner::regrole, lomacl), ' ' order by oid) from pg_largeobject_metadata where oid < 9";
        await_answer(
            cluster,
            &[a, b],
            owners,
            "postgres{postgres=rw/postgres,reader=r*/postgres,app=r/reader} keeper",
        )?;
        grow(cluster, 2, &[c], &all)?;
        c.application_sql("insert into file values ('third', lo_from_bytea(0, 'joined'))")?;
        await_answer(cluster, &all, FILES, &format!("{files}, third 6 joined"))?;
        let expected = b.sql(CATALOGS)?;
        ensure!(
            expected.ends_with("|8")
                && a.sql(CATALOGS)? == expected
                && c.sql(CATALOGS)? == expected,
            "{expected}"
        );
        await_ok(cluster, &all)?;
        let report = verify(c, &["--no-throttle"])?;
        ensure!(
            report.finding() == ComparisonResult::Equal && report.tables.len() == 2,
            "{report:?}"
        );

        // Two nodes write one page at once.
        cluster.net.isolate(a.name())?;
        for (node, text) in [(a, "left!"), (b, "right")] {
            node.application_sql(&format!(
                "select lo_put(content, 0, '{text}') from file where name = 'put'"
            ))?;
        }
        cluster.net.heal()?;
        cluster.eventually(RECOVERY_MAX, "all report it", |_| {
            all.iter()
                .try_for_each(|node| node.tells("table_diverged", "pg_largeobject"))
        })?;
        let object = b.sql("select content from public.file where name = 'put'")?;
        let report = verify(b, &["--no-throttle", "--repair"])?;
        let keys: Vec<_> = report
            .tables
            .iter()
            .flat_map(|table| &table.different)
            .map(|row| row.key.join(" "))
            .collect();
        ensure!(keys == [format!("{object} 0")], "{report:?}");
        a.sql(&format!("select pgaa.send_large_objects('{{{object}}}')"))?;
        await_answer(
            cluster,
            &all,
            &format!("select encode(lo_get({object}), 'escape')"),
            "right",
        )?;
        await_ok(cluster, &all)
    })
}
