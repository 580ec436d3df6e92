//! The keys of all sections but `[writes]`, `[backup]` and `[restore]`.

use super::{ConfigKey, Default, KeyKind, PORT, key};

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];
const RESOLUTIONS: &[&str] = &["last_update_wins", "apply_remote", "keep_local", "error"];

/// Above this the full mesh of N x (N - 1) edges costs more than anything it replicates.
const NODES_MAX: i64 = 48;

/// In the order of the sample file.
pub(super) const KEYS: &[ConfigKey] = &[
    key(
        "cluster.name",
        KeyKind::Text,
        Default::Required,
        "\"shop\"",
        "The cluster's name, the same on every node: 1 to 32 characters of a-z, 0-9 and '-'.",
    ),
    key(
        "cluster.bootstrap_expect",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Required,
        "3",
        "How many nodes form the cluster. Later ones join it.",
    ),
    key(
        "cluster.seeds",
        KeyKind::List,
        Default::EmptyList,
        "[\"10.0.0.11\", \"db.internal.example\"]",
        "Where to find other nodes: addresses or DNS names (SRV, A, AAAA), with \":port\" if it isn't \
         7432, or \"exec:/path/to/program\", which prints such a list.",
    ),
    key(
        "cluster.token_file",
        KeyKind::Path,
        Default::Unset("the systemd credential pgaa.token, else /etc/pgaa/token"),
        "\"/etc/pgaa/token\"",
        "The file that holds the join token.",
    ),
    key(
        "cluster.late_joins_h",
        KeyKind::Integer {
            min: 0,
            max: 87_600,
        },
        Default::Integer(0),
        "24",
        "For so many hours after the cluster has formed further machines can join with the same join \
         token. With 0 only the first `bootstrap_expect` machines can; others need a token of `pgaa-agent \
         token create`. The same on all nodes.",
    ),
    key(
        "cluster.max_nodes",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Integer(16),
        "16",
        "How many nodes slots, senders and workers are sized for. A change needs `pgaa-agent cluster restart`.",
    ),
    key(
        "cluster.replace_after_s",
        KeyKind::Integer {
            min: 0,
            max: 31_536_000,
        },
        Default::Integer(0),
        "300",
        "A new machine takes the place of a member that a majority has not heard for so many seconds. It needs a \
         valid token: see `late_joins_h`. With 0 only an operator replaces a node. The same on all nodes.",
    ),
    key(
        "cluster.founding_wait_s",
        KeyKind::Integer {
            min: 0,
            max: 86_400,
        },
        Default::Integer(60),
        "60",
        "How long empty founders wait for a founding member that went missing before they take \
         writes, seconds.",
    ),
    key(
        "cluster.conflict_resolution",
        KeyKind::Word(RESOLUTIONS),
        Default::Text("last_update_wins"),
        "\"last_update_wins\"",
        "Which row wins when two nodes changed it at the same time. keep_local is an alias of last_update_wins.",
    ),
    key(
        "cluster.notify",
        KeyKind::Word(&["all", "local"]),
        Default::Unset("\"all\", but \"local\" in a mesh that version 0.1 has founded"),
        "\"all\"",
        "Whether NOTIFY reaches the listeners on all nodes, or only those on its own. The same on all nodes.",
    ),
    key(
        "node.name",
        KeyKind::Text,
        Default::Unset("the host's name"),
        "\"node-1\"",
        "This node's name for people: 1 to 32 characters of a-z, 0-9 and '-'.",
    ),
    key(
        "node.role",
        KeyKind::Word(&["server", "witness"]),
        Default::Text("server"),
        "\"witness\"",
        "A witness is an agent without PostgreSQL, in a third site. It votes, and holds no rows.",
    ),
    key(
        "node.site",
        KeyKind::Text,
        Default::Text(""),
        "\"eu-west\"",
        "This node's site. Nodes of one site share a home (/home/site). backup.prefer_sites and \
         backup.exclude_sites refer to it.",
    ),
    key(
        "node.replaces",
        KeyKind::Text,
        Default::Text(""),
        "\"db2\"",
        "The name of a dead node that this one replaces: the dead node is removed when this one joins.",
    ),
    key(
        "postgres.database",
        KeyKind::Text,
        Default::Required,
        "\"shop\"",
        "The one database that is replicated; made when it isn't there.",
    ),
    key(
        "postgres.owner",
        KeyKind::Text,
        Default::Unset("the superuser"),
        "\"shop\"",
        "The role that owns the database when the agent makes it.",
    ),
    key(
        "postgres.owner_password_file",
        KeyKind::Path,
        Default::Unset("the systemd credential pgaa.owner-password, else /etc/pgaa/owner-password"),
        "\"/etc/pgaa/owner-password\"",
        "The file with the password that postgres.owner gets when the cluster forms, or with its \
         SCRAM-SHA-256 verifier. ALTER ROLE changes it later.",
    ),
    key(
        "postgres.clients",
        KeyKind::List,
        Default::EmptyList,
        "[\"10.0.1.0/24\"]",
        "Networks from which roles may log in to the database, over TLS and with a password; for others, \
         see postgres.access_rules.",
    ),
    key(
        "postgres.access_rules",
        KeyKind::List,
        Default::EmptyList,
        "[\"hostssl shop reports 10.0.2.0/24 scram-sha-256\"]",
        "Lines for pg_hba.conf. They come before postgres.clients and the lines of the file itself, and apply while the \
         node is ready.",
    ),
    key(
        "postgres.excluded_schemas",
        KeyKind::List,
        Default::EmptyList,
        "[\"scratch\"]",
        "Schemas whose tables are never replicated.",
    ),
    key(
        "postgres.schema_wait_s",
        KeyKind::Integer {
            min: 0,
            max: 86_400,
        },
        Default::Integer(30),
        "30",
        "How long a transaction on this node may hold up a schema change of another node, seconds; then \
         it is ended, because all later changes of that node wait as well. 0: never.",
    ),
    key(
        "postgres.data_dir",
        KeyKind::Path,
        Default::Unset(
            "the cluster found on this machine, else /var/lib/postgresql/VERSION/main with the distribution's version",
        ),
        "\"/var/lib/postgresql/15/main\"",
        "The data directory, where PG_VERSION lies.",
    ),
    key(
        "postgres.config_dir",
        KeyKind::Path,
        Default::Unset("/etc/postgresql/VERSION/NAME beside it, else the data directory"),
        "\"/etc/postgresql/15/main\"",
        "Where postgresql.conf and pg_hba.conf lie.",
    ),
    key(
        "postgres.bin_dir",
        KeyKind::Path,
        Default::Unset("/usr/lib/postgresql/VERSION/bin"),
        "\"/usr/lib/postgresql/15/bin\"",
        "Where initdb and pg_ctl lie.",
    ),
    key(
        "postgres.socket_dir",
        KeyKind::Path,
        Default::Text("/var/run/postgresql"),
        "\"/var/run/postgresql\"",
        "Where PostgreSQL's Unix socket lies.",
    ),
    key(
        "postgres.port",
        PORT,
        Default::Unset("the one in the cluster's postgresql.conf, else 5432"),
        "5432",
        "PostgreSQL's port.",
    ),
    key(
        "postgres.superuser",
        KeyKind::Text,
        Default::Text("postgres"),
        "\"postgres\"",
        "The role that the agent uses on the Unix socket.",
    ),
    key(
        "postgres.mesh_role",
        KeyKind::Text,
        Default::Text("pgaa_mesh"),
        "\"pgaa_mesh\"",
        "The role that the other nodes' servers log in with. pglogical needs it to be a superuser.",
    ),
    key(
        "postgres.restart_command",
        KeyKind::List,
        Default::EmptyList,
        "[\"pg_ctlcluster\", \"15\", \"main\", \"restart\"]",
        "How this PostgreSQL is restarted: a program and its arguments. Empty: systemd does it.",
    ),
    key(
        "slots.budget_mb",
        KeyKind::Integer {
            min: 64,
            max: 1 << 40,
        },
        Default::Unset("all that is free on the disk, less slots.reserve_percent of it"),
        "50000",
        "How much WAL is retained at most for one node that doesn't fetch it, MB. Beyond that the agent \
         drops its slot, and the node lacks changes.",
    ),
    key(
        "slots.reserve_percent",
        KeyKind::Integer { min: 2, max: 50 },
        Default::Integer(10),
        "10",
        "The share of the disk with the WAL that slots must leave free, percent.",
    ),
    key(
        "slots.warn_percent",
        KeyKind::Integer { min: 1, max: 100 },
        Default::Integer(50),
        "50",
        "How much of its budget a slot may hold back before status warns, percent.",
    ),
    key(
        "slots.alarm_percent",
        KeyKind::Integer { min: 1, max: 100 },
        Default::Integer(80),
        "80",
        "How much of its budget a slot may hold back before status calls it critical, percent.",
    ),
    key(
        "slots.give_up_s",
        KeyKind::Integer { min: 0, max: 3_600 },
        Default::Integer(60),
        "60",
        "A slot beyond slots.alarm_percent is dropped so many seconds before its budget would be used up \
         at the current rate.",
    ),
    key(
        "slots.backstop_percent",
        KeyKind::Integer { min: 1, max: 95 },
        Default::Integer(95),
        "95",
        "The most that max_slot_wal_keep_size may be, percent of the disk. It lies above what the \
         agent lets slots hold back, follows the disk, and counts while no agent runs.",
    ),
    key(
        "network.listen",
        KeyKind::Text,
        Default::Text("0.0.0.0"),
        "\"0.0.0.0\"",
        "The address that gRPC and gossip listen on; \"::\" for IPv6 (and IPv4 beside it).",
    ),
    key(
        "network.advertise",
        KeyKind::Text,
        Default::Unset("the address of the route to the first peer"),
        "\"10.0.0.11\"",
        "The address that other nodes use for this one.",
    ),
    key(
        "network.grpc_port",
        PORT,
        Default::Integer(7432),
        "7432",
        "gRPC between agents, TCP.",
    ),
    key(
        "network.gossip_port",
        PORT,
        Default::Integer(7432),
        "7432",
        "Gossip, UDP.",
    ),
    key(
        "network.http",
        KeyKind::Text,
        Default::Text("127.0.0.1:7433"),
        "\"127.0.0.1:7433\"",
        "Where the page, health and metrics are served, without encryption; \"off\" for nowhere.",
    ),
    key(
        "network.http_status",
        KeyKind::Flag,
        Default::False,
        "true",
        "Whether network.http serves the status report at /status, to everyone who can connect. The report \
         may name keys of rows.",
    ),
    key(
        "network.probes",
        KeyKind::Text,
        Default::Text("off"),
        "\"0.0.0.0:7434\"",
        "Where load balancers ask whether this node takes writes (/readyz, /home, /livez). It says yes or \
         no and nothing else, without encryption; \"off\" for nowhere.",
    ),
    key(
        "network.names",
        KeyKind::List,
        Default::EmptyList,
        "[\"db1.example.com\", \"10.0.0.11\"]",
        "Further DNS names and addresses by which applications reach this node, for sslmode=verify-full. Its \
         certificate always has the node's name, the host's name and the address that other nodes use.",
    ),
    key(
        "network.drain_s",
        KeyKind::Integer { min: 0, max: 300 },
        Default::Integer(5),
        "5",
        "How long applications may take to move to other nodes before this one leaves the mesh or PostgreSQL \
         stops, seconds. If no load balancer has asked in the last minute, the node doesn't wait.",
    ),
    key(
        "network.profile",
        KeyKind::Word(&["lan", "wan"]),
        Default::Text("lan"),
        "\"lan\"",
        "Timeouts of gossip and failover: within a site, or between sites.",
    ),
    key(
        "durability.copies",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Integer(1),
        "2",
        "How many nodes must have a commit before it returns to the application. 1: this node alone.",
    ),
    key(
        "durability.sites",
        KeyKind::Integer { min: 1, max: 2 },
        Default::Integer(1),
        "2",
        "In how many sites a commit must be before it returns. 2 implies at least two copies.",
    ),
    key(
        "durability.wait_s",
        KeyKind::Integer { min: 1, max: 3_600 },
        Default::Integer(5),
        "5",
        "How long a commit waits for nodes that confirm nothing, seconds. Then writes go on without them, \
         and status says so.",
    ),
    key(
        "durability.max_lag_s",
        KeyKind::Integer { min: 0, max: 3_600 },
        Default::Unset("3, but 0 in a mesh that version 0.2 or earlier has founded"),
        "3",
        "Commits are delayed so that no member that is applying them falls further behind than this, seconds. 0: never.",
    ),
    key(
        "durability.strict",
        KeyKind::Flag,
        Default::TrueIf("writes.mode", "home"),
        "true",
        "Whether commits wait instead until enough nodes are back. With a witness they do only if this is set.",
    ),
    key(
        "clock.max_error_ms",
        KeyKind::Integer {
            min: 1,
            max: 60_000,
        },
        Default::Integer(100),
        "100",
        "The largest error bound of a clock that counts as synchronized, milliseconds: offset, root \
         dispersion and half the root delay together. NTP over the internet stays below 60.",
    ),
    key(
        "clock.max_offset_ms",
        KeyKind::Integer {
            min: 1,
            max: 60_000,
        },
        Default::Unset("50, or the round trip between the two nodes where that is longer"),
        "50",
        "How far the clocks of two nodes may be apart, milliseconds; beyond it a node that wants \
         to join waits, and members warn. An update that knows of another node's change comes at \
         least a way through the network later.",
    ),
    key(
        "clock.mode",
        KeyKind::Word(&["warn", "strict"]),
        Default::Text("warn"),
        "\"warn\"",
        "What happens if a member's clock can't be trusted: with strict it isn't ready any more \
         (/readyz, wait --for=ready), so that load balancers avoid it. It still replicates.",
    ),
    key(
        "clock.chronyc",
        KeyKind::Path,
        Default::Text("/usr/bin/chronyc"),
        "\"/usr/bin/chronyc\"",
        "The program that is asked how good the clock is.",
    ),
    key(
        "rows.compare_every_h",
        KeyKind::Integer { min: 0, max: 8_760 },
        Default::Integer(168),
        "168",
        "How often all tables are compared on all nodes as a whole, in the background and at half \
         speed, hours; 0: never. Rows that conflicts and deletes name are compared at once in any \
         case. One node does it: the ready one with the lowest UUID.",
    ),
    key(
        "rows.history_days",
        KeyKind::Integer {
            min: 1,
            max: 36_500,
        },
        Default::Integer(30),
        "30",
        "How long conflicts, repairs and decided incidents are kept, with their copies of rows, days.",
    ),
    key(
        "security.trust_table_owners",
        KeyKind::Flag,
        Default::False,
        "true",
        "Whether replication runs users' functions as superuser, and refuses none. By default they run as \
         the table's owner. With this, whoever owns a table could become superuser on every other node. The same on all nodes.",
    ),
    key(
        "security.rotate_keys_d",
        KeyKind::Integer { min: 0, max: 3_650 },
        Default::Integer(90),
        "90",
        "After so many days the nodes get a new CA, new certificates and new gossip keys; 0: never. Join \
         tokens and connections stay. One node begins it: the ready one with the lowest UUID.",
    ),
    key(
        "paths.state_dir",
        KeyKind::Path,
        Default::Text("/var/lib/pgaa"),
        "\"/var/lib/pgaa\"",
        "Identity, certificates, members, votes. Part of every backup of this machine, never of an image.",
    ),
    key(
        "paths.run_dir",
        KeyKind::Path,
        Default::Text("/run/pgaa"),
        "\"/run/pgaa\"",
        "The two Unix sockets.",
    ),
    key(
        "log.level",
        KeyKind::Word(LEVELS),
        Default::Text("info"),
        "\"info\"",
        "What is logged.",
    ),
];
