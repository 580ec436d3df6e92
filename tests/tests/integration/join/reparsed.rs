//! A join copies the schema as text. `verify` reports no difference for that, and still finds real ones.

use super::{join, mesh};
use crate::structure::named;
use crate::verify::verify;
use anyhow::{Result, ensure};
use pgaa_tests::scenario::play_unstarted;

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
