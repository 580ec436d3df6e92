//! Roles are created, changed, renamed and dropped on one node, and are then the same on all.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, anyhow, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};

/// How long a change may take to reach the other node. A bound for "never".
const ARRIVES_WITHIN: u64 = 30;

/// Everything that should be the same, one line a role; the last one is the database's settings.
const ROLES: &str = "
    select r.rolname, to_jsonb(r) - 'oid' - 'rolname',
           array(select concat_ws(' ', g.rolname, bool_or(m.admin_option),
                                  bool_or((to_jsonb(m)->>'inherit_option')::bool),
                                  bool_or((to_jsonb(m)->>'set_option')::bool))
                   from pg_auth_members m join pg_authid g on g.oid = m.roleid
                  where m.member = r.oid group by g.rolname order by 1),
           array(select (s.setdatabase <> 0) || c from pg_db_role_setting s, unnest(s.setconfig) c
                  where s.setrole = r.oid order by 1)
      from pg_authid r where r.oid >= 16384 and r.rolname <> 'pgaa_mesh'
     union all
    select 'all', null, null, array(select (s.setdatabase <> 0) || c
                                      from pg_db_role_setting s, unnest(s.setconfig) c
                                     where s.setrole = 0 order by 1)
     order by 1";

/// 63 bytes that need quotes, some of them everywhere.
const HOSTILE: &str = r#""o'n""e; drop role app;-- \ $$ %I
ünïcode :x ''''''''''''''''''""#;

fn equal(cluster: &Cluster, what: &str, nodes: &[&Node]) -> Result<()> {
    cluster.eventually(seconds(ARRIVES_WITHIN), what, |_| {
        let first = nodes[0].sql(ROLES)?;
        for node in &nodes[1..] {
            let roles = node.sql(ROLES)?;
            ensure!(
                roles == first,
                "{}:\n{first}\n{}:\n{roles}",
                nodes[0].name(),
                node.name()
            );
        }
        Ok(())
    })?;
    Ok(())
}

fn has(node: &Node, condition: &str) -> Result<()> {
    let found = node.sql(&format!(
        "select count(*) from pg_authid r where {condition}"
    ))?;
    ensure!(
        found == "1",
        "{}: {found} roles where {condition}",
        node.name()
    );
    Ok(())
}

/// Plays a story on two nodes that have these roles. The third is ready to boot.
fn play_with(roles: &str, story: impl FnOnce(&Cluster, [&Node; 3]) -> Result<()>) -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        for node in cluster.nodes() {
            node.configure_agent(&cluster.config(2))?;
            let text = std::fs::read_to_string(node.config_file())?;
            // Other nodes come in by a line of the harness, without a password.
            let clients = format!("[postgres]\nclients = [\"{}/32\"]\n", a.address());
            std::fs::write(node.config_file(), text.replace("[postgres]\n", &clients))?;
        }
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two nodes are a mesh", |c| {
            c.assembled_among(&[a, b])
        })?;
        await_admin_answer(cluster, &[a, b], "select pgaa.roles_travel()", "t")?;
        a.sql(roles)?;
        equal(cluster, "both have the roles", &[a, b])?;
        story(cluster, [a, b, c])
    })
}

#[test]
fn attributes_and_grants_are_the_same_on_all_nodes() -> Result<()> {
    play_with("", |cluster, [a, b, c]| {
        everything_travels(cluster, a, b)?;
        a_role_comes_before_what_names_it(cluster, a, b)?;
        grants_of_roles_are_revoked(cluster, a, b)?;
        a.sql("create role late createdb; create role later")?;
        a_node_joins(cluster, [a, b], c)
    })
}

/// No agent runs, so nothing but the transaction itself can send them.
#[test]
fn roles_and_the_databases_properties_arrive_with_their_transaction() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        await_admin_answer(cluster, &[a, b], "select pgaa.roles_travel()", "t")?;
        a.stop_agent()?;
        b.stop_agent()?;
        ensure!(a.sql("create role undone; select 1 / 0").is_err());
        for (change, question, answer) in [
            (
                "create role tenant login in role app",
                "pg_has_role('tenant', 'app', 'member'), to_regrole('undone') is null",
                "t|t",
            ),
            (
                "comment on role tenant is 'it''s new'",
                "shobj_description('tenant'::regrole, 'pg_authid')",
                "it's new",
            ),
            (
                "comment on database shop is 'live'",
                "shobj_description(oid, 'pg_database') from pg_database where datname = 'shop'",
                "live",
            ),
            (
                "alter database shop connection limit 77",
                "datconnlimit from pg_database where datname = 'shop'",
                "77",
            ),
            (
                "select set_config('search_path', 'Billing,\"Old\"', true); alter role tenant set search_path from current",
                "setconfig[1] from pg_db_role_setting where setrole = 'tenant'::regrole",
                "search_path=Billing,\"Old\"",
            ),
            (
                "grant create on database shop to tenant",
                "datacl::text ~ 'tenant=C/' from pg_database where datname = 'shop'",
                "t",
            ),
        ] {
            a.sql(change)?;
            let position = a.sql("select pgaa.current_position()")?;
            b.sql(&format!("select pgaa.wait_for('{position}', '30 s')"))?;
            let found = b.sql(&format!("select {question}"))?;
            ensure!(found == answer, "{change}: {found}");
        }

        // A rename needs the schema lease, or another node could grant to the former name.
        let rename = "set statement_timeout = '2s'; alter role tenant rename to client";
        ensure!(a.sql(rename).is_err(), "it has no lease");
        a.start_agent()?;
        b.start_agent()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("alter role tenant rename to client")?;
        equal(cluster, "the role is renamed", &[a, b])?;
        has(b, "r.rolname = 'client'")
    })
}

#[test]
fn owners_are_renamed_and_dropped() -> Result<()> {
    play_with(
        "create role clerk login password 'x'",
        |cluster, [a, b, _]| {
            a_renamed_role_keeps_what_it_owns(cluster, a, b)?;
            a_dropped_role_that_owns_something_waits(cluster, a, b)
        },
    )
}

#[test]
fn nodes_that_were_apart_agree_on_their_roles() -> Result<()> {
    play_with(
        "create role staff noinherit; create role late; create role later",
        |cluster, [a, b, c]| {
            changes_meet(cluster, a, b)?;
            a_node_joins(cluster, [a, b], c)?;
            a_node_is_down(cluster, [a, b], c)?;
            nodes_begin_with_different_roles(cluster, a, b)
        },
    )
}

fn everything_travels(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    a.sql(&format!(
        "create role {HOSTILE} login createdb password 'it''s' valid until '2031-02-03 04:05:06+07'
             connection limit 5;
         create role staff noinherit;
         grant staff to {HOSTILE} with admin option;
         grant pg_monitor to staff;
         alter role {HOSTILE} set search_path to \"$user\", {HOSTILE}, public;
         alter role {HOSTILE} in database {db} set application_name to E'a''b\\\\c\"\\n=, d';
         alter role staff set search_path to '';
         alter database {db} set work_mem to '5MB';
         alter role all set my.variable to 'x';
         alter role app password 'once'",
        db = pgaa_harness::node::DATABASE,
    ))?;
    equal(
        cluster,
        "a role with everything is on the other node",
        &[a, b],
    )?;
    has(
        b,
        "r.rolname = 'app' and r.rolpassword like 'SCRAM-SHA-256$%'",
    )?;
    has(
        b,
        "r.rolname like 'o''n%' and r.rolcanlogin and r.rolconnlimit = 5 and pg_has_role(r.oid, 'staff', 'member')",
    )?;
    // And back, item by item, by an ordinary role.
    // Since PostgreSQL 16 that takes the admin option, and only the grantor revokes (see `grantors`).
    b.sql(&format!(
        "alter role app createrole; grant {HOSTILE} to app with admin option"
    ))?;
    b.application_sql(&format!(
        "alter role {HOSTILE} nologin password null valid until 'infinity' connection limit -1;
         create role clerk login password 'x'"
    ))?;
    b.sql(&format!(
        "revoke staff from {HOSTILE}; revoke {HOSTILE} from app;
         alter role {HOSTILE} reset all;
         alter role {HOSTILE} in database {db} reset all;
         alter database {db} reset work_mem;
         alter role all reset my.variable",
        db = pgaa_harness::node::DATABASE,
    ))?;
    equal(
        cluster,
        "what was taken away is gone on the other node",
        &[b, a],
    )?;
    has(a, "r.rolname = 'clerk' and r.rolcanlogin")?;
    has(
        a,
        "r.rolname like 'o''n%' and not r.rolcanlogin and r.rolpassword is null and not pg_has_role(r.oid, 'staff', 'member')",
    )?;
    quiet(cluster, a, b)
}

/// Nothing is written when nothing has changed.
fn quiet(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    let written = "select sum(n_tup_ins) from pg_stat_user_tables where relname like 'role%'
                    and schemaname = 'pgaa'";
    cluster.eventually(seconds(ARRIVES_WITHIN), "the agents rest", |_| {
        let read = || Ok::<_, anyhow::Error>((a.sql(written)?, b.sql(written)?));
        let before = read()?;
        std::thread::sleep(seconds(3));
        let after = read()?;
        ensure!(before == after, "{before:?}, then {after:?}");
        Ok(())
    })?;
    Ok(())
}

/// A stream that met the GRANT first would stop.
fn a_role_comes_before_what_names_it(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    a.sql(
        "begin isolation level serializable;
         create role readers;
         create role reader in role readers;
         select pgaa.publish_roles();
         select pglogical.replicate_ddl_command('grant usage on schema public to readers');
         alter role reader login;
         select pgaa.publish_roles();
         commit",
    )?;
    equal(cluster, "a role came before its privileges", &[a, b])?;
    cluster.eventually(seconds(ARRIVES_WITHIN), "the privileges are there", |_| {
        let granted = "select count(*) from pg_namespace n, aclexplode(n.nspacl) x
                        where n.nspname = 'public' and x.grantee = 'readers'::regrole";
        ensure!(b.sql(granted)? == "1");
        Ok(())
    })?;
    Ok(())
}

/// What a role has granted can be revoked on another node, by whoever may do so.
fn grants_of_roles_are_revoked(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    let database = a.sql("select quote_ident(current_database())")?;
    a.sql(&format!(
        "create role manager createrole; create role deputy; create role hired;
         grant create on database {database} to manager with grant option;
         set role manager;
         create role worker;
         grant create on database {database} to deputy; grant create on database {database} to hired"
    ))?;
    let granted =
        "select string_agg(r, ' ' order by r) from unnest('{manager,deputy,hired}'::text[]) r
                    where has_database_privilege(r, current_database(), 'create')";
    let all_have = |what: &str, expected: &str| {
        cluster.eventually(seconds(ARRIVES_WITHIN), what, |_| {
            for node in [a, b] {
                let found = node.sql(granted)?;
                ensure!(found == expected, "{}: {found}", node.name());
            }
            Ok(())
        })
    };
    all_have("the grants arrive", "deputy hired manager")?;
    b.sql(&format!("revoke create on database {database} from hired"))?;
    all_have("a grant is revoked elsewhere", "deputy manager")?;
    equal(cluster, "memberships have their options", &[a, b])
}

fn a_renamed_role_keeps_what_it_owns(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    b.sql_here("create schema desk authorization clerk")?;
    for role in ["first", "second", "third", "left", "right"] {
        a.sql(&format!("create role \"{role}\""))?;
        a.sql(&format!("create schema of_{role} authorization \"{role}\""))?;
    }
    let owners = "select string_agg(nspname || ' ' || nspowner::regrole, ', ' order by nspname)
                    from pg_namespace where nspname ~ '^of_'";
    cluster.eventually(seconds(ARRIVES_WITHIN), "the schemas arrive", |_| {
        ensure!(a.sql(owners)? == b.sql(owners)?);
        Ok(())
    })?;
    a.sql("alter role clerk rename to cashier; create role clerk")?;
    // In one transaction: names that others free, and two that are exchanged.
    a.sql(
        "alter role third rename to fourth; alter role second rename to third;
         alter role first rename to second;
         alter role \"left\" rename to middle; alter role \"right\" rename to \"left\";
         alter role middle rename to \"right\"",
    )?;
    equal(
        cluster,
        "a role has another name, and its name another role",
        &[a, b],
    )?;
    let owner = b.sql("select nspowner::regrole from pg_namespace where nspname = 'desk'")?;
    ensure!(owner == "cashier", "the schema belongs to {owner}");
    let (here, there) = (a.sql(owners)?, b.sql(owners)?);
    ensure!(here == there, "{here}; {there}");
    let renamed =
        r#"of_first second, of_left "right", of_right "left", of_second third, of_third fourth"#;
    ensure!(here == renamed, "{here}");
    Ok(())
}

fn a_dropped_role_that_owns_something_waits(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    a.kill9_agent()?;
    a.sql("drop role cashier; drop role clerk; create role late")?;
    a.start_agent()?;
    cluster.eventually(seconds(30), "the role waits to be dropped", |_| {
        has(b, "r.rolname = 'cashier' and not r.rolcanlogin")?;
        has(b, "r.rolname = 'late'")?;
        let findings = b.status()?.findings;
        let told = findings.iter().find(|f| f.code == "role_pending");
        ensure!(
            told.is_some_and(|f| f.text.contains("schema desk")),
            "{findings:?}"
        );
        Ok(())
    })?;
    // The stream goes on meanwhile.
    a.sql("create role later")?;
    cluster.eventually(seconds(ARRIVES_WITHIN), "other roles arrive", |_| {
        has(b, "r.rolname = 'later'")
    })?;
    b.sql_here("drop schema desk")?;
    cluster.eventually(seconds(30), "the role is dropped", |_| {
        ensure!(a.sql(ROLES)? == b.sql(ROLES)?);
        ensure!(b.sql("select to_regrole('cashier') is null")? == "t");
        ensure!(
            b.status()?
                .findings
                .iter()
                .all(|f| f.code != "role_pending")
        );
        Ok(())
    })?;
    Ok(())
}

/// Both nodes change one role while they don't see each other.
fn changes_meet(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    cluster.net.isolate("a")?;
    a.sql(
        "alter role late password 'first' createdb; grant staff to late; create role twin createdb",
    )?;
    cluster.eventually(seconds(ARRIVES_WITHIN), "one side is published", |_| {
        ensure!(a.sql("select count(*) from pgaa.role where name = 'twin'")? == "1");
        Ok(())
    })?;
    b.sql("alter role late password 'second' connection limit 7; create role twin login")?;
    let newest = b.sql("select rolpassword from pg_authid where rolname = 'late'")?;
    cluster.net.heal()?;
    cluster.eventually(seconds(60), "the nodes agree", |_| {
        let (on_a, on_b) = (a.sql(ROLES)?, b.sql(ROLES)?);
        ensure!(on_a == on_b, "{on_a}\n{on_b}");
        has(
            a,
            &format!(
                "r.rolname = 'late' and r.rolpassword = '{newest}' and r.rolcreatedb
                         and r.rolconnlimit = 7"
            ),
        )?;
        has(
            a,
            "r.rolname = 'twin' and r.rolcanlogin and not r.rolcreatedb",
        )
    })?;
    Ok(())
}

/// It gets all roles, and tells the others nothing that they know.
fn a_node_joins(cluster: &Cluster, [a, b]: [&Node; 2], c: &Node) -> Result<()> {
    cluster.boot(&[c])?;
    cluster.eventually(ASSEMBLY_MAX, "a node has joined", |_| {
        ensure!(c.status()?.node.state == NodeState::Ready);
        ensure!(c.sql("select pgaa.roles_travel()")? == "t");
        Ok(())
    })?;
    equal(cluster, "it has the same roles", &[a, b, c])?;
    let own = "select count(*) from pgaa.role r join pgaa.local l on l.node = r.node";
    ensure!(c.sql(own)? == "0", "it has published what it has copied");
    c.sql("drop role later; alter role late nocreatedb")?;
    equal(cluster, "its own changes travel", &[c, a, b])?;
    has(
        a,
        "r.rolname = 'late' and not r.rolcreatedb and to_regrole('later') is null",
    )?;
    a.sql("create role visitor login password 'one'")?;
    equal(cluster, "a new role is on three nodes", &[a, b, c])?;
    logs_in(a, c, "visitor", "one")
}

/// Its database is read-only for applications when it comes back: that stops no stream.
fn a_node_is_down(cluster: &Cluster, [a, b]: [&Node; 2], c: &Node) -> Result<()> {
    let database = pgaa_harness::node::DATABASE;
    b.application_sql(&format!(
        "alter database {database} set default_transaction_read_only = on"
    ))?;
    equal(cluster, "a setting is on three nodes", &[b, a, c])?;
    c.stop_agent()?;
    c.stop_postgres()?;
    let write = |node: &Node, sql: &str| node.sql(&format!("set transaction read write; {sql}"));
    write(
        a,
        "alter role visitor rename to guest; alter role guest password 'two'; drop role late",
    )?;
    write(
        b,
        "create role night in role staff; alter role night set work_mem to '3MB'",
    )?;
    equal(cluster, "the others go on", &[a, b])?;
    c.start_postgres()?;
    c.start_agent()?;
    cluster.eventually(seconds(60), "it has caught up", |_| {
        ensure!(a.sql(ROLES)? == c.sql(ROLES)?);
        Ok(())
    })?;
    write(
        a,
        &format!("alter database {database} reset default_transaction_read_only"),
    )?;
    equal(cluster, "the setting is gone", &[a, b, c])?;
    has(
        c,
        "r.rolname = 'night' and pg_has_role(r.oid, 'staff', 'member') and to_regrole('late') is null",
    )?;
    logs_in(a, c, "guest", "two")
}

/// As after an update from an agent that left roles alone.
fn nodes_begin_with_different_roles(cluster: &Cluster, a: &Node, b: &Node) -> Result<()> {
    for node in cluster.nodes() {
        node.stop_agent()?;
    }
    for node in cluster.nodes() {
        node.sql_unsent("delete from pgaa.role; delete from pgaa.role_here")?;
    }
    a.sql(
        "create role only_a in role staff; create role common login password 'a';
         alter role guest password null",
    )?;
    b.sql("create role only_b; create role common createdb password 'b'")?;
    for node in cluster.nodes() {
        node.start_agent()?;
    }
    cluster.eventually(seconds(60), "all nodes have all roles", |_| {
        for node in cluster.nodes() {
            has(
                node,
                "r.rolname = 'only_a' and pg_has_role(r.oid, 'staff', 'member')",
            )?;
            has(node, "r.rolname = 'only_b'")?;
            has(
                node,
                "r.rolname = 'common' and r.rolcanlogin and r.rolcreatedb",
            )?;
            has(node, "r.rolname = 'guest' and r.rolpassword is not null")?;
        }
        Ok(())
    })?;
    let password = "select rolpassword from pg_authid where rolname = 'common'";
    ensure!(
        a.sql(password)? != b.sql(password)?,
        "a password was replaced"
    );
    let newest = a.sql(&format!("alter role common password 'one'; {password}"))?;
    cluster.eventually(
        seconds(ARRIVES_WITHIN),
        "the next change settles it",
        |_| {
            ensure!(a.sql(password)? == newest && b.sql(password)? == newest);
            Ok(())
        },
    )?;
    Ok(())
}

/// From another machine, by a line that the agent has written.
fn logs_in(from: &Node, to: &Node, role: &str, password: &str) -> Result<()> {
    let mut command = from.application(to, "psql");
    command.env("PGUSER", role).env("PGSSLMODE", "require");
    command.args(["-XqAt", "-c", "select current_user"]);
    ensure!(
        run(&mut command).is_err(),
        "{role} logs in without its password"
    );
    let said = run(command.env("PGPASSWORD", password))?;
    ensure!(said.trim() == role, "{said}");
    Ok(())
}

/// As the manual retires a role: its tables get another owner, and what is left of it is dropped.
#[test]
fn a_role_is_retired() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("create role old; create role team; grant old, team to app")?;
        a.application_sql(
            "grant create on schema public to old; set role old;
             create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
             create text search configuration words (copy = simple);
             create table kept (id int primary key, name text collate loose, words tsvector
                                    generated always as (to_tsvector('words'::regconfig, 'a')) stored);
             create statistics kept_statistics on id, name from kept;
             create table left_over (id int primary key); insert into kept values (1); reset role",
        )?;
        a.application_sql("reassign owned by old to app")?;
        a.application_sql("drop table left_over")?;
        a.application_sql("drop owned by old")?;
        a.sql("drop role old")?;
        // Without the privilege the statements behind it would fail elsewhere.
        a.application_sql("grant create on database shop to team")?;
        a.application_sql(
            "set role team; create schema theirs; create table theirs.t (id int primary key)",
        )?;
        cluster.await_schema(a)?;
        cluster.eventually(seconds(ARRIVES_WITHIN), "the role is gone", |_| {
            let found = b.sql(
                "select (select count(*) from public.kept), to_regclass('public.left_over') is null, to_regrole('old') is null,
                        (select string_agg(concat(schemaname, ' ', tablename, ' ', tableowner), ', ' order by tablename)
                           from pg_tables where tableowner in ('app', 'team'))",
            )?;
            ensure!(found == "1|t|t|public kept app, theirs t team", "{found}");
            Ok(())
        })?;
        // Also where nobody changes the schema afterwards.
        b.application_sql("set role team; create table theirs.u (id int primary key)")?;
        cluster.await_schema(b)?;
        b.application_sql("reassign owned by team to app")?;
        cluster.eventually(seconds(30), "the other node knows the owner", |_| {
            let owner = a.sql("select tableowner from pg_tables where tablename = 'u'")?;
            ensure!(owner == "app", "{owner}");
            Ok(())
        })?;
        Ok(())
    })
}

#[test]
fn a_change_that_is_committed_while_a_role_is_applied_travels() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("create role clerk")?;
        equal(cluster, "the role has arrived", &[a, b])?;
        // The trigger stands for another session: it runs after apply_role() has read the role.
        a.sql_here(
            "create function pg_temp.meanwhile() returns trigger language plpgsql
                 as $$ begin alter role clerk login; return null; end $$;
             create trigger meanwhile after delete on pgaa.role_problem execute function pg_temp.meanwhile();
             select pgaa.apply_role('clerk');
             drop trigger meanwhile on pgaa.role_problem",
        )?;
        equal(cluster, "the change has arrived", &[a, b])?;
        has(b, "r.rolname = 'clerk' and r.rolcanlogin")
    })
}

/// A node that took an arriving grant for its own would publish it again, and so undo a later revoke.
#[test]
fn a_change_that_arrives_while_the_agent_applies_its_role_is_not_sent_back() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        b.sql("create role clerk; create role staff")?;
        equal(cluster, "the roles have arrived", &[a, b])?;
        // The agent's work, without its pauses.
        let apply = "do $$ begin
            while not exists (select from pg_roles where rolname = 'done') loop
                perform pgaa.apply_role('clerk'); commit;
                perform pgaa.publish_roles(); commit;
            end loop; end $$";
        let change = "do $$ begin
            for round in 1..100 loop
                grant staff to clerk; perform pgaa.publish_roles(); commit; perform pg_sleep(0.02);
                revoke staff from clerk; perform pgaa.publish_roles(); commit; perform pg_sleep(0.02);
            end loop; end $$";
        std::thread::scope(|scope| {
            let applying = scope.spawn(|| a.sql_patiently(apply));
            let changed = b.sql_patiently(change).and(b.sql("create role done"));
            let applied = applying.join().map_err(|_| anyhow!("the thread panicked"));
            changed.and(applied.flatten())
        })?;
        let sent = a.sql(
            "select r.items from pgaa.role r join pgaa.local l using (node) where r.name = 'clerk'",
        )?;
        ensure!(sent.is_empty(), "a has published {sent}");
        equal(cluster, "the last change has arrived", &[a, b])?;
        has(
            a,
            "r.rolname = 'clerk' and not pg_has_role(r.oid, 'staff', 'member')",
        )
    })
}
