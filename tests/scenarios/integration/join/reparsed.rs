//! A join copies the schema as text. `verify` reports no difference for that, and still finds real ones.

use super::{join, mesh};
use crate::structure::named;
use crate::verify::verify;
use anyhow::{Result, ensure};
use pgaa_harness::command::run;
use pgaa_harness::scenario::play_unstarted;

/// Small changes of the same definitions. That of the view is at its end.
const CHANGES: &str = "
    alter table doc drop constraint kinds, add constraint kinds check (kind in ('a', 'it''s )  ]', null));
    alter table doc drop constraint ranges,
        add constraint ranges check ((low >= 1 or low <= 5) and high between 2 and 9 and id > 0);
    alter domain usual set default 'bad';
    alter view checked set (check_option = cascaded);
    do $$ begin
        execute 'create or replace view long as ' || replace(pg_get_viewdef('long'), '3000', '3001');
    end $$;";

#[test]
fn a_joined_node_has_the_same_structure_until_it_is_changed() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(include_str!("reparsed.sql"))?;
        join(cluster, b)?;
        cluster.await_assembly(crate::ASSEMBLY_MAX)?;
        let found = named(&verify(a, &[])?)?;
        ensure!(found.is_empty(), "{found:#?}");
        b.sql_here(CHANGES)?;
        let found = named(&verify(a, &[])?)?;
        let changed = [
            "constraint public.doc.kinds AB",
            "constraint public.doc.ranges AB",
            "type public.usual AB",
            "view public.checked AB",
            "view public.long AB",
        ];
        ensure!(found.iter().eq(changed), "{found:#?}");
        Ok(())
    })
}

/// A parent gets columns after its children, so they aren't where a dump puts them.
const INHERITED: &str = r#"
    create table people (id int primary key, check (id > 0));
    create table tagged (tag text collate "C" default 'none');
    create table staff (office text not null default 'hall', twice int generated always as (id * 2) stored, primary key (id),
                        check (office <> tag) no inherit) inherits (people, tagged);
    create table "it's" (rank int) inherits (staff);
    alter table people add phone varchar(9) check (phone <> '');
    alter table staff alter office set storage main, alter office set statistics 7, set (fillfactor = 70);
    create view everybody as select * from staff;
    insert into staff values (1, 'a', 'room 7', default, '555-0100');
    insert into "it's" values (2, 'b', 'room 8', default, 3, '555-0101')"#;

#[test]
fn a_joined_node_has_inherited_columns_in_the_same_order() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        mesh(cluster, 1)?;
        a.application_sql(INHERITED)?;
        join(cluster, b)?;
        cluster.await_assembly(crate::ASSEMBLY_MAX)?;
        let rows = b.application_sql(r#"table only staff; table "it's"; table everybody"#)?;
        let wanted = "1|a|room 7|2|555-0100\n2|b|room 8|4|3|555-0101\n1|a|room 7|2|555-0100\n2|b|room 8|4|555-0101";
        ensure!(rows == wanted, "{rows}");
        let [original, copy] = [a, b].map(|node| {
            let mut dump = node.application(node, "pg_dump");
            run(dump.args([
                "--schema-only",
                "--table=people|tagged|staff|it?s|everybody",
            ]))
        });
        let (original, copy) = (original?, copy?);
        // A meta-command has a random key.
        let counts = |line: &&str| !line.starts_with('\\');
        let is_same = original
            .lines()
            .filter(counts)
            .eq(copy.lines().filter(counts));
        ensure!(is_same && copy.contains("fillfactor"), "{original}\n{copy}");
        Ok(())
    })
}
