//! Who writes where, and what operators see of that.

use super::{await_writer, ensure_refused, play_with, run_as, session_of};
use crate::RECOVERY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::{APPLICATION, Node, SITE_ROLES};
use pgaa_harness::row_locks::with_row_locks;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/site-homes.md");

fn fetch(node: &Node, port: u16, route: &str) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}{route}");
    run(clean("ip").args(["netns", "exec", node.namespace(), "curl", "-s", &url]))
}

/// The node that a driver chooses among all for this role.
fn chosen_by_driver(servers: &[&Node], role: &str) -> Result<String> {
    let hosts: Vec<String> = servers.iter().map(|it| it.address().to_string()).collect();
    let conninfo = format!(
        "host={} user={role} target_session_attrs=read-write",
        hosts.join(",")
    );
    let mut psql = servers[0].application(servers[0], "psql");
    run(psql.args(["-XAt", &conninfo, "-c", "select host(inet_server_addr())"]))
}

#[test]
fn the_manuals_tenants_write_only_on_their_own_homes() -> Result<()> {
    play_with(3, "", |cluster, servers| {
        let (a, b) = (servers[0], servers[1]);
        for block in PAGE.split("```sql\n").skip(1) {
            let (statements, _) = block.split_once("```").context("the block has no end")?;
            a.application_sql(
                &statements
                    .replace("shop_fra", SITE_ROLES[0])
                    .replace("shop_ams", SITE_ROLES[1]),
            )?;
        }
        await_answer(cluster, servers, "select count(*) from page_view", "0")?;
        let view = "insert into page_view as v values ('/', 1) on conflict (page) do update set views = v.views + 1";
        for site in 0..2 {
            let (home, away) = (servers[site], servers[1 - site]);
            run_as(
                site,
                home,
                &format!("insert into ticket (number) values (1); {view}"),
            )?;
            let hint = format!(
                "the home of the site site{site}, and a transaction must begin there. The home is {}.",
                home.name()
            );
            for write in [
                view,
                "select from ticket for update",
                "select pg_advisory_lock(1)",
            ] {
                cluster.eventually(RECOVERY_MAX, "the error names the home", |_| {
                    ensure_refused(run_as(site, away, write), &hint)
                })?;
            }
            ensure!(chosen_by_driver(servers, SITE_ROLES[site])? == home.address().to_string());
            away.application_sql(view)?;
        }
        run_as(0, a, "insert into fra.invoice values (1, 100)")?;
        await_answer(
            cluster,
            servers,
            "select views, (select count(*) from ticket, fra.invoice) from page_view",
            "4|2",
        )?;
        ensure!(run_as(1, a, "select count(*) from ticket, fra.invoice")? == "1");
        ensure_refused(run_as(1, b, "delete from fra.invoice"), "permission denied")?;
        ensure_refused(
            a.sql(&format!(
                "begin; set role {}; {view}; set role {}; {view}",
                SITE_ROLES[0], SITE_ROLES[1]
            )),
            "can't write for the home of the site site1 too",
        )?;
        ensure_refused(
            run_as(
                0,
                a,
                "select pg_logical_emit_message(true, 'pgaa.admission', '')",
            ),
            "reserved",
        )?;

        let doctor = String::from_utf8(b.ask(&["doctor"])?.stdout)?
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        ensure!(
            doctor.contains("their writes can conflict: public.page_view ->"),
            "{doctor}"
        );
        ensure_moves_show(cluster, servers)
    })
}

fn ensure_moves_show(cluster: &Cluster, servers: &[&Node]) -> Result<()> {
    let (a, b, c) = (servers[0], servers[1], servers[2]);
    let shows = |status: &str, away: u8, [yes, no]: [&Node; 2]| {
        let is_shown = |_: &Cluster| {
            let text = String::from_utf8(c.ask(&["status"])?.stdout)?;
            ensure!(
                text.contains(&format!("{status}; roles: app_site0; failover: auto")),
                "{text}"
            );
            let metric = format!("pgaa_site_home_away{{site=\"site0\"}} {away}");
            ensure!(fetch(c, 7433, "/metrics")?.contains(&metric));
            ensure!(fetch(c, 7433, "/")?.contains("stands in for <bdi>site0") == (away == 1));
            let answers =
                [yes, no].map(|it| fetch(it, 7434, "/home/site/site0").unwrap_or_default());
            ensure!(answers == ["yes", "no"], "{answers:?}");
            Ok(())
        };
        cluster.eventually(RECOVERY_MAX, status, is_shown).map(drop)
    };
    shows("the home of the site site0 is a", 0, [a, b])?;
    c.order(&["home", "move", "b", "--site", "site0"])?;
    // Longer than two leases, after each of which a stand-in offers the home back.
    thread::sleep(Duration::from_secs(6));
    shows("b stands in for the site site0", 1, [b, a])?;
    c.order(&["home", "move", "--site", "site0"])?;
    shows("the home of the site site0 is a", 0, [a, b])?;
    ensure_refused(
        c.order(&["home", "move", "--site", "nowhere"]),
        "the site nowhere has no server",
    )
}

#[test]
fn a_role_gets_no_second_home() -> Result<()> {
    play_with(2, "", |cluster, servers| {
        let (a, b) = (servers[0], servers[1]);
        let set = |setting: &str| a.order(&["config", "set", setting]);
        ensure_refused(
            set("writes.site_roles.site1+=app_site0"),
            "is also in writes.site_roles.site0",
        )?;
        a.sql("create role team; create role member in role team, app_site0; create role worker")?;
        ensure_refused(
            set("writes.site_roles.site1+=team"),
            "the role member would belong to writes.site_roles.site0 and writes.site_roles.site1",
        )?;
        for grant in [
            "grant app_site1 to team",
            "create role two in role app_site0, app_site1",
            "alter group app_site1 add user member",
        ] {
            ensure_refused(a.sql(grant), "a role cannot have several homes")?;
        }

        a.sql("create role middle in role app_site0; create role below in role middle")?;
        for loss in [
            "revoke app_site0 from member",
            "alter group app_site0 drop user member",
            "alter role app_site0 rename to other",
            "drop role middle",
        ] {
            ensure_refused(a.sql(loss), "would lose its home")?;
        }
        a.sql("alter role below rename to lower; drop role lower, middle")?;

        // A name can be listed before its role has it.
        let said = set("writes.site_roles.site0+=successor")?;
        ensure!(said.contains("No role is named successor"), "{said}");
        cluster.eventually(RECOVERY_MAX, "status names it", |_| {
            b.tells("role_missing", "successor (writes.site_roles.site0)")
        })?;
        a.sql("alter role member rename to successor; revoke app_site0 from successor")?;
        await_writer(cluster, 0, a)?;
        ensure_refused(
            a.sql("grant app_site1 to successor"),
            "a role cannot have several homes",
        )?;

        // The homes of the mesh and of the sites are independent.
        set("writes.home_roles=worker")?;
        a.order(&["home", "move", "a"])?;
        ensure_refused(
            b.sql("set role worker; select pg_advisory_lock(1)"),
            "The home is a",
        )?;
        await_writer(cluster, 1, b)?;
        let probed = [fetch(b, 7434, "/home/site")?, fetch(b, 7434, "/home")?];
        ensure!(probed == ["yes", "no"], "{probed:?}");

        // No guard runs in another database.
        a.sql_in("postgres", "grant app_site1 to app_site0")?;
        ensure_refused(
            run_as(0, a, "select pg_advisory_lock(1)"),
            "so it can write on neither",
        )?;
        let doctor = String::from_utf8(a.ask(&["doctor"])?.stdout)?;
        ensure!(doctor.contains("the role app_site0 belongs to"), "{doctor}");
        a.sql("revoke app_site1 from app_site0")?;
        await_writer(cluster, 0, a)
    })
}

/// Counts up on a server by reading and writing, whenever it can. Returns its commits and its failures.
fn count_up(site: usize, server: &Node, is_over: &AtomicBool) -> [u64; 2] {
    let mut counts = [0; 2];
    while !is_over.load(SeqCst) {
        let written = session_of(site, server).and_then(|session| {
            let next = session.text(&format!(
                "begin; select last + 1 from counter where site = {site} for update"
            ))?;
            session.text(&format!(
                "update counter set last = {next} where site = {site}; commit"
            ))
        });
        counts[usize::from(written.is_err())] += 1;
        thread::sleep(Duration::from_millis(20));
    }
    counts
}

#[test]
fn a_role_moves_with_all_its_commits_while_a_third_site_writes_on() -> Result<()> {
    play_with(3, "", |cluster, servers| {
        let (a, b, c) = (servers[0], servers[1], servers[2]);
        a.application_sql("create table counter (site int primary key, last int); insert into counter values (0, 0), (2, 0); grant all on counter to public")?;
        await_answer(cluster, servers, "select count(*) from counter", "2")?;
        let is_over = AtomicBool::new(false);
        let (moved, counts) = thread::scope(|scope| {
            let is_over = &is_over;
            let clients = [(0, a), (0, b), (2, c)]
                .map(|(site, server)| scope.spawn(move || count_up(site, server, is_over)));
            let moved = [(0, 1), (1, 0)].into_iter().try_for_each(|(from, to)| {
                let [out, into] = [
                    format!("writes.site_roles.site{from}-=app_site0"),
                    format!("writes.site_roles.site{to}+=app_site0"),
                ];
                thread::sleep(Duration::from_secs(1));
                c.order(&["config", "set", &out, &into])?;
                await_writer(cluster, 0, servers[to])?;
                ensure_refused(
                    run_as(0, servers[from], "delete from counter"),
                    &format!("the site site{to}"),
                )
            });
            is_over.store(true, SeqCst);
            (moved, clients.map(|it| it.join().unwrap_or_default()))
        });
        moved?;
        let [[on_a, _], [on_b, _], [on_c, failures]] = counts;
        ensure!(on_a > 0 && on_b > 0 && failures == 0, "{counts:?}");
        await_answer(
            cluster,
            servers,
            "select string_agg(last::text, ' ' order by site) from counter",
            &format!("{} {on_c}", on_a + on_b),
        )?;
        await_admin_answer(
            cluster,
            servers,
            "select count(*) from pgaa.conflict_history where concurrent",
            "0",
        )?;

        for (mode, roles_write_on_own_homes) in [("home", false), ("any", true)] {
            a.order(&["config", "set", &format!("writes.mode={mode}")])?;
            let chosen = [SITE_ROLES[0], SITE_ROLES[1], APPLICATION]
                .map(|it| chosen_by_driver(servers, it).unwrap_or_default());
            ensure!(
                !chosen[2].is_empty() && (chosen[0] != chosen[1]) == roles_write_on_own_homes,
                "{chosen:?}"
            );
        }
        Ok(())
    })
}

#[test]
fn doctor_names_the_tables_that_two_sites_write_in_any_way() -> Result<()> {
    with_row_locks(|| {
        play_with(2, "", |cluster, servers| {
            let (a, b) = (servers[0], servers[1]);
            a.application_sql(
                "create table parent (id int primary key); insert into parent values (1); grant all on parent to app_site1;
                 create table by_view (id int primary key); create view window_on as table by_view; grant all on window_on to app_site1;
                 create table by_function (id int primary key);
                 create function add_row() returns void language sql security definer as 'insert into public.by_function values (1)';
                 create table by_cascade (id int primary key references parent on delete cascade); insert into by_cascade values (1);
                 create table of_one (id int primary key); grant all on by_view, by_function, by_cascade, of_one to app_site0;
                 create table of_each (tenant name, id int, primary key (tenant, id)); create policy own on of_each using (tenant = current_user);
                 create table by_setting (tenant text primary key); create policy own on by_setting using (tenant = current_setting('app.tenant'));
                 create table by_index (id serial primary key, tenant name, mail text unique); create policy own on by_index using (tenant = current_user);
                 alter table of_each enable row level security; alter table by_setting enable row level security;
                 alter table by_index enable row level security; grant all on of_each, by_setting, by_index to app_site0, app_site1",
            )?;
            await_answer(cluster, servers, "select count(*) from by_cascade", "1")?;
            let names = |tables: &str| {
                let said = String::from_utf8(a.ask(&["doctor", "-o", "json"])?.stdout)?;
                ensure!(
                    said.contains(&format!("can conflict: {tables}\"")),
                    "{said}"
                );
                Ok(())
            };
            names("public.by_index, public.by_setting")?;
            a.application_sql("drop table by_index, by_setting")?;
            run_as(
                0,
                a,
                "insert into of_one values (1); insert into of_each values (current_user, 1)",
            )?;
            run_as(
                1,
                b,
                "insert into of_each values (current_user, 1); insert into window_on values (1); select add_row(); delete from parent",
            )?;
            names("public.by_cascade, public.by_function, public.by_view")
        })
    })
}
