//! What the comments say, refuse and are suggested for.

use super::{concurrently, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::command::output;
use pgaa_harness::node::Node;

fn notices(node: &Node, statement: &str) -> Result<String> {
    let said = output(node.application(node, "psql").args(["-Xqc", statement]))?;
    ensure!(said.status.success(), "{said:?}");
    Ok(String::from_utf8(said.stderr)?)
}

#[test]
fn marks_are_confirmed_refused_and_suggested() -> Result<()> {
    let schema = r#"create table "Page" (id int primary key, views int not null, ratio float not null, likes int, title text, body text);
        comment on column "Page".views is 'It''s read often.'; insert into "Page" select i, 0, 0 from generate_series(1, 12) i;
        create table later (id int, n int not null)"#;
    play_with(schema, |cluster, [a, b, _]| {
        for (column, reason) in [
            ("id", "part of a key"),
            ("ratio", "floating-point"),
            ("likes", "allows NULL"),
            ("title", "its type"),
        ] {
            a.refuses(
                &format!(r#"comment on column "Page".{column} is '@merge(add)'"#),
                reason,
            )?;
        }
        a.refuses(
            r#"comment on table "Page" is '@merge(add)'"#,
            "a table @merge(columns)",
        )?;
        ensure!(
            notices(a, "comment on column later.n is '@merge(add)'")?
                .contains("once it has a primary key")
        );
        ensure!(notices(a, "comment on table later is 'no mark'")?.is_empty());
        cluster.change_schema(
            "alter table later add primary key (id); insert into later values (1, 0)",
        )?;

        let write = |column, n| {
            format!(
                r#"update "Page" set views = views + {n}, {column} = '{n}'; update later set n = n + {n}"#
            )
        };
        concurrently(cluster, &[(a, &write("title", 1)), (b, &write("body", 2))])?;
        let rows = r#"select distinct views, title, body, n from "Page", later"#;
        await_admin_answer(cluster, &cluster.all(), rows, "2||2|3")?;
        let report: serde_json::Value =
            serde_json::from_str(&a.order(&["conflict", "list", "-o", "json"])?)?;
        ensure!(a.order(&["conflict", "list"])?.contains("@merge(columns)"));
        cluster.eventually(crate::RECOVERY_MAX, "doctor suggests it", |_| {
            let doctor = String::from_utf8(a.ask(&["doctor", "-o", "json"])?.stdout)?;
            ensure!(doctor.contains("@merge(add)"), "{doctor}");
            Ok(())
        })?;
        let mut said = String::new();
        for suggestion in report["suggestions"].as_array().context("no suggestions")? {
            said += &notices(a, suggestion["statement"].as_str().context("no statement")?)?;
        }
        ensure!(
            said.contains("add up in views; concurrent updates of different columns both stay"),
            "{said}"
        );
        cluster.await_schema(a)?;
        concurrently(cluster, &[(a, &write("title", 4)), (b, &write("body", 8))])?;
        await_admin_answer(cluster, &cluster.all(), rows, "14|4|8|15")?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            r#"select col_description('"Page"'::regclass, 2)"#,
            "It's read often. @merge(add)",
        )?;

        a.refuses("alter table later alter n type float", "floating-point")?;
        ensure!(
            notices(a, "comment on column later.n is null")?.contains("nothing is merged any more")
        );
        Ok(())
    })
}
