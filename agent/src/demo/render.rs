//! The configuration of one node.
//!
//! Pure text; must not write it.

use super::directory::{DemoDirectory, NodeDirectory};
use super::ports::DemoPorts;
use super::state::{CLUSTER, DATABASE, DemoNode, DemoState, ROLE};
use std::path::Path;
use toml_edit::{Array, DocumentMut, Item, Table, value};

/// The agent's configuration.
#[must_use]
pub fn agent_config(state: &DemoState, node: &DemoNode, directory: &DemoDirectory) -> String {
    let at = directory.node(&node.name);
    let mut file = DocumentMut::new();
    file["cluster"] = Item::Table(cluster_section(state, directory));
    file["node"] = Item::Table(toml_section([("name", value(&node.name))]));
    for (site, role) in state.site_roles() {
        file["node"]["site"] = value(&node.site);
        file["writes"]["site_roles"][site] = value(Array::from_iter([role]));
    }
    if state.has_copies {
        file["durability"] = Item::Table(toml_section([
            ("copies", value(2)),
            ("confirm", value("stored")),
        ]));
    } else {
        // The demo's partition pauses the agents, which would have to release the commits that wait for a copy.
        file["durability"] = Item::Table(toml_section([("copies", value(1))]));
    }
    file["postgres"] = Item::Table(postgres_section(state, node, &at));
    file["network"] = Item::Table(network_section(node.ports));
    file["paths"] = Item::Table(toml_section([
        ("state_dir", path_item(&at.state())),
        ("run_dir", path_item(&at.run())),
    ]));
    // Several servers share one machine. Data stays as safe as with the defaults.
    file["parameters"] = Item::Table(toml_section([
        ("shared_buffers", value("16MB")),
        ("max_wal_size", value("256MB")),
        ("min_wal_size", value("32MB")),
    ]));
    file.to_string()
}

fn toml_section<const N: usize>(entries: [(&str, Item); N]) -> Table {
    Table::from_iter(entries)
}

fn path_item(path: &Path) -> Item {
    // `DemoDirectory` refuses directories that aren't UTF-8.
    value(path.to_string_lossy().into_owned())
}

fn cluster_section(state: &DemoState, directory: &DemoDirectory) -> Table {
    toml_section([
        ("name", value(CLUSTER)),
        (
            "bootstrap_expect",
            value(i64::try_from(state.founders).unwrap_or(i64::MAX)),
        ),
        ("seeds", value(Array::from_iter(state.seeds()))),
        ("token_file", path_item(&directory.token_file())),
    ])
}

fn postgres_section(state: &DemoState, node: &DemoNode, at: &NodeDirectory) -> Table {
    let pg_ctl = state.bin_dir.join("pg_ctl").to_string_lossy().into_owned();
    let data = at.data().to_string_lossy().into_owned();
    let restart = [
        pg_ctl.as_str(),
        "restart",
        "--wait",
        "--mode=fast",
        "--pgdata",
        data.as_str(),
    ];
    toml_section([
        ("database", value(DATABASE)),
        ("data_dir", path_item(&at.data())),
        ("config_dir", path_item(&at.data())),
        ("bin_dir", path_item(&state.bin_dir)),
        ("socket_dir", path_item(&at.sockets())),
        ("port", value(i64::from(node.ports.postgres))),
        ("superuser", value("postgres")),
        ("owner", value(ROLE)),
        ("restart_command", value(Array::from_iter(restart))),
    ])
}

fn network_section(ports: DemoPorts) -> Table {
    toml_section([
        ("listen", value("127.0.0.1")),
        ("advertise", value("127.0.0.1")),
        ("grpc_port", value(i64::from(ports.grpc))),
        ("gossip_port", value(i64::from(ports.grpc))),
        ("http", value(DemoPorts::local(ports.http).to_string())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_base::config::{MachineFacts, Seed, Sources, load};
    use pgaa_core::policy::FoundingSet;
    use pgaa_postgres::instance::owner::Owner;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    /// A space, because such a directory is allowed, and the longest number of nodes.
    #[test]
    fn the_agent_reads_what_is_written() {
        let parent = tempfile::tempdir().unwrap();
        fs::set_permissions(parent.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let directory = parent.path().join("a demo");
        let demo_dir =
            DemoDirectory::create(Some(&directory), &Owner::of(&directory).unwrap()).unwrap();
        let ports = |n: u16| DemoPorts {
            postgres: 10 * n,
            grpc: 10 * n + 1,
            http: 10 * n + 2,
        };
        let founders: Vec<DemoPorts> = (1..=9).map(ports).collect();
        let mut state = DemoState::new("/pg/bin".into(), "/x".into(), &founders);
        state.append(ports(10));
        let node = &state.nodes[9];
        let at = demo_dir.node(&node.name);
        fs::write(&at.config, agent_config(&state, node, &demo_dir)).unwrap();
        let sources = Sources::single(&at.config);
        let settings = load(&sources, &MachineFacts::of_machine(&sources))
            .unwrap()
            .settings;
        assert_eq!(settings.node.name.as_str(), "n10");
        assert_eq!(settings.policy.expect, 9);
        assert!(matches!(&settings.policy.founding_set, FoundingSet::Addresses(a) if a.len() == 9));
        assert_eq!(settings.seeds[8], Seed::Address(DemoPorts::local(91)));
        assert_eq!(settings.token_files, [demo_dir.token_file()]);
        assert_eq!(settings.paths.agent_socket(), at.agent_socket());
        assert_eq!(settings.postgres.data_dir, at.data());
        assert_eq!(settings.postgres.config_dir, at.data());
        assert_eq!(
            (settings.postgres.port, settings.network.grpc_port),
            (100, 101)
        );
        assert_eq!(settings.network.gossip_port, 101);
        assert_eq!(settings.network.http, Some(DemoPorts::local(102)));
    }
}
