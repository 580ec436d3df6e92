//! The keys of all sections but `[writes]`, `[backup]` and `[restore]`.

use super::{ConfigKey, Default, KeyKind, PORT, define_key};

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];
const RESOLUTIONS: &[&str] = &["last_update_wins", "apply_remote", "keep_local", "error"];

/// Above this the full mesh of N x (N - 1) edges costs more than anything it replicates.
const NODES_MAX: i64 = 48;

/// The keys, in the order of the sample file.
pub(super) const KEYS: &[ConfigKey] = &[
    define_key(
        "cluster.name",
        KeyKind::Text,
        Default::Required,
        "\"shop\"",
        "The cluster's name, the same on every node: 1 to 32 characters of a-z, 0-9 and '-'.",
    ),
    define_key(
        "cluster.bootstrap_expect",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Required,
        "3",
        "How many nodes create the cluster together. More nodes can join later.",
    ),
    define_key(
        "cluster.seeds",
        KeyKind::List,
        Default::EmptyList,
        "[\"10.0.0.11\", \"db.internal.example\"]",
        "Where to find other nodes. Each entry is an address or a DNS name (SRV, A, AAAA), with \":port\" if the \
         port isn't 7432, or \"exec:/path/to/program\" for a program that prints such entries.",
    ),
    define_key(
        "cluster.token_file",
        KeyKind::Path,
        Default::Unset("the systemd credential pgaa.token, else /etc/pgaa/token"),
        "\"/etc/pgaa/token\"",
        "The file that holds the join token.",
    ),
    define_key(
        "cluster.late_joins_h",
        KeyKind::Integer {
            min: 0,
            max: 87_600,
        },
        Default::Integer(0),
        "24",
        "How long the first join token admits more machines after the cluster has formed, in hours. With 0 it \
         admits only the first `bootstrap_expect` machines, and others need a token from `pgaa-agent token create`. \
         Otherwise it admits a machine while a node is missing: see `wanted_nodes`. The same on all nodes.",
    ),
    define_key(
        "cluster.max_nodes",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Integer(16),
        "16",
        "The number of nodes for which the agent sizes max_replication_slots, max_wal_senders and \
         max_worker_processes. A change needs `pgaa-agent cluster restart`.",
    ),
    define_key(
        "cluster.stall_timeout_s",
        KeyKind::Integer { min: 0, max: 3_600 },
        Default::Integer(3),
        "3",
        "How long a server's disk, link or WAL senders may stall before it counts as sick, in seconds, and at least 3. A sick home \
         is replaced. 0 turns the probes off.",
    ),
    define_key(
        "cluster.replace_after_s",
        KeyKind::Integer {
            min: 0,
            max: 31_536_000,
        },
        Default::Integer(0),
        "300",
        "A new machine automatically replaces a member that a majority could not reach for this many seconds. The \
         new machine needs a valid join token: see `late_joins_h`. With 0 only an operator replaces a node. The \
         same on all nodes.",
    ),
    define_key(
        "cluster.wanted_nodes",
        KeyKind::Integer { min: 0, max: 64 },
        Default::Unset(
            "bootstrap_expect if machines are replaced or restored automatically, else 0",
        ),
        "3",
        "`status` warns if the mesh has fewer members, counting witnesses. If you set it and `replace_after_s`, a silent \
         member is also removed while this many others are ready. The first join token admits no further machine while this \
         many answer.",
    ),
    define_key(
        "cluster.founding_wait_s",
        KeyKind::Integer {
            min: 0,
            max: 86_400,
        },
        Default::Integer(60),
        "60",
        "How long a new, empty cluster waits for a founding member that has stopped answering, in seconds. After \
         that the other members accept writes if they are a majority.",
    ),
    define_key(
        "cluster.conflict_resolution",
        KeyKind::Word(RESOLUTIONS),
        Default::Text("last_update_wins"),
        "\"last_update_wins\"",
        "Which row wins when two nodes change it concurrently. With last_update_wins the later commit wins, and \
         with apply_remote the earlier one. With error, replication from the other node stops until you decide. \
         keep_local is an alias of last_update_wins. The same on all nodes.",
    ),
    define_key(
        "cluster.notify",
        KeyKind::Word(&["all", "local"]),
        Default::Unset("\"all\", but \"local\" in a mesh that version 0.1 created"),
        "\"all\"",
        "Whether NOTIFY reaches the listeners on all nodes, or only those on the same node. The same on all nodes.",
    ),
    define_key(
        "node.name",
        KeyKind::Text,
        Default::Unset("the host's name"),
        "\"node-1\"",
        "This node's name in commands and their output: 1 to 32 characters of a-z, 0-9 and '-'.",
    ),
    define_key(
        "node.role",
        KeyKind::Word(&["server", "witness"]),
        Default::Text("server"),
        "\"witness\"",
        "A server runs PostgreSQL. A witness is an agent without PostgreSQL, usually in a third site: it votes, and \
         stores no rows.",
    ),
    define_key(
        "node.site",
        KeyKind::Text,
        Default::Text(""),
        "\"eu-west\"",
        "The name of this node's site, such as a data centre. The nodes of one site share a home (/home/site), and \
         a joining node prefers to copy from its own site. durability.sites, backup.prefer_sites and \
         backup.exclude_sites also use it.",
    ),
    define_key(
        "node.replaces",
        KeyKind::Text,
        Default::Text(""),
        "\"db2\"",
        "The name of a dead node that this one replaces: the dead node is removed when this one joins.",
    ),
    define_key(
        "postgres.database",
        KeyKind::Text,
        Default::Required,
        "\"shop\"",
        "The database to replicate; a mesh replicates only one. The agent creates it if it doesn't exist.",
    ),
    define_key(
        "postgres.owner",
        KeyKind::Text,
        Default::Unset("the superuser"),
        "\"shop\"",
        "The role that owns the database if the agent creates it.",
    ),
    define_key(
        "postgres.owner_password_file",
        KeyKind::Path,
        Default::Unset("the systemd credential pgaa.owner-password, else /etc/pgaa/owner-password"),
        "\"/etc/pgaa/owner-password\"",
        "The file with the password of postgres.owner, or its SCRAM-SHA-256 verifier. The agent sets the password \
         when the cluster forms. Use ALTER ROLE to change it later. The file site-passwords in the same directory has \
         those of the sites' roles, as a JSON object.",
    ),
    define_key(
        "postgres.clients",
        KeyKind::List,
        Default::EmptyList,
        "[\"10.0.1.0/24\"]",
        "The networks from which roles may connect to the database, with TLS and a password. For other kinds of \
         access, see postgres.access_rules.",
    ),
    define_key(
        "postgres.access_rules",
        KeyKind::List,
        Default::EmptyList,
        "[\"hostssl shop reports 10.0.2.0/24 scram-sha-256\"]",
        "Additional lines for pg_hba.conf. They precede the lines for postgres.clients and the file's own lines, \
         and apply only while the node is ready.",
    ),
    define_key(
        "postgres.excluded_schemas",
        KeyKind::List,
        Default::EmptyList,
        "[\"scratch\"]",
        "Schemas whose tables are never replicated.",
    ),
    define_key(
        "postgres.schema_wait_s",
        KeyKind::Integer {
            min: 0,
            max: 86_400,
        },
        Default::Integer(30),
        "30",
        "How long a transaction on this node may block another node's schema change, in seconds. The agent then \
         terminates the transaction, because all later changes from that node wait too. 0 means no limit.",
    ),
    define_key(
        "postgres.data_dir",
        KeyKind::Path,
        Default::Unset(
            "that of the PostgreSQL cluster on this machine, else /var/lib/postgresql/VERSION/main with the \
             distribution's version",
        ),
        "\"/var/lib/postgresql/15/main\"",
        "PostgreSQL's data directory, which contains PG_VERSION.",
    ),
    define_key(
        "postgres.config_dir",
        KeyKind::Path,
        Default::Unset("the matching /etc/postgresql/VERSION/NAME, else the data directory"),
        "\"/etc/postgresql/15/main\"",
        "The directory that contains postgresql.conf and pg_hba.conf.",
    ),
    define_key(
        "postgres.bin_dir",
        KeyKind::Path,
        Default::Unset("/usr/lib/postgresql/VERSION/bin"),
        "\"/usr/lib/postgresql/15/bin\"",
        "The directory that contains initdb and pg_ctl.",
    ),
    define_key(
        "postgres.socket_dir",
        KeyKind::Path,
        Default::Text("/var/run/postgresql"),
        "\"/var/run/postgresql\"",
        "The directory of PostgreSQL's Unix socket.",
    ),
    define_key(
        "postgres.port",
        PORT,
        Default::Unset("the port in postgresql.conf, else 5432"),
        "5432",
        "PostgreSQL's port.",
    ),
    define_key(
        "postgres.superuser",
        KeyKind::Text,
        Default::Text("postgres"),
        "\"postgres\"",
        "The role that the agent uses on the Unix socket.",
    ),
    define_key(
        "postgres.mesh_role",
        KeyKind::Text,
        Default::Text("pgaa_mesh"),
        "\"pgaa_mesh\"",
        "The role that the other nodes' servers log in with. pglogical needs it to be a superuser.",
    ),
    define_key(
        "postgres.restart_command",
        KeyKind::List,
        Default::EmptyList,
        "[\"pg_ctlcluster\", \"15\", \"main\", \"restart\"]",
        "The program that restarts PostgreSQL, and its arguments. If the list is empty, systemd restarts it.",
    ),
    define_key(
        "slots.budget_mb",
        KeyKind::Integer {
            min: 64,
            max: 1 << 40,
        },
        Default::Unset(
            "the free space on the WAL's disk, minus the reserve of slots.reserve_percent",
        ),
        "50000",
        "The most WAL that is retained for a node that is down or stuck, in MB. Beyond this budget the agent drops its \
         slot, and that node has to resynchronise. For a node that makes progress, only the disk is the limit.",
    ),
    define_key(
        "slots.reserve_percent",
        KeyKind::Integer { min: 2, max: 50 },
        Default::Integer(10),
        "10",
        "The percentage of the WAL's disk that replication slots must leave free.",
    ),
    define_key(
        "slots.warn_percent",
        KeyKind::Integer { min: 1, max: 100 },
        Default::Integer(50),
        "50",
        "Status warns when a slot retains this percentage of its budget.",
    ),
    define_key(
        "slots.alarm_percent",
        KeyKind::Integer { min: 1, max: 100 },
        Default::Integer(80),
        "80",
        "Status is critical when a slot retains this percentage of its budget.",
    ),
    define_key(
        "slots.give_up_s",
        KeyKind::Integer { min: 0, max: 3_600 },
        Default::Integer(60),
        "60",
        "The agent drops a slot early if it is above slots.alarm_percent and, at the current WAL rate, would exceed \
         its budget within this many seconds.",
    ),
    define_key(
        "slots.backstop_percent",
        KeyKind::Integer { min: 1, max: 95 },
        Default::Integer(95),
        "95",
        "The upper limit for max_slot_wal_keep_size, as a percentage of the disk. The agent keeps that parameter \
         above the slots' budget and adjusts it to the free space, so that it protects the disk while the agent is \
         stopped.",
    ),
    define_key(
        "network.listen",
        KeyKind::Text,
        Default::Text("0.0.0.0"),
        "\"0.0.0.0\"",
        "The address that gRPC and gossip listen on; \"::\" listens on both IPv6 and IPv4.",
    ),
    define_key(
        "network.advertise",
        KeyKind::Text,
        Default::Unset("the source address of the route to the first peer"),
        "\"10.0.0.11\"",
        "The address that other nodes use for this one.",
    ),
    define_key(
        "network.grpc_port",
        PORT,
        Default::Integer(7432),
        "7432",
        "The TCP port for gRPC between agents.",
    ),
    define_key(
        "network.gossip_port",
        PORT,
        Default::Integer(7432),
        "7432",
        "The UDP port for gossip, by which agents detect failed nodes.",
    ),
    define_key(
        "network.http",
        KeyKind::Text,
        Default::Text("127.0.0.1:7433"),
        "\"127.0.0.1:7433\"",
        "The address and port of the status page, health checks and metrics, or \"off\". It uses no encryption.",
    ),
    define_key(
        "network.http_status",
        KeyKind::Flag,
        Default::False,
        "true",
        "Whether network.http serves the status report at /status, without authentication. The report can contain \
         key values of rows.",
    ),
    define_key(
        "network.probes",
        KeyKind::Text,
        Default::Text("off"),
        "\"0.0.0.0:7434\"",
        "The address and port for the health checks of load balancers (/readyz, /home, /livez), or \"off\". It \
         answers only yes or no, and uses no encryption. Only a load balancer that has network.balancer_key learns more.",
    ),
    define_key(
        super::BALANCER_KEY,
        KeyKind::Text,
        Default::Text("off"),
        "\"off\"",
        "The secret with which the printed load balancers get the members, the password hashes of ordinary roles and a \
         certificate: 64 hexadecimal digits, or \"off\". `pgaa-agent balancer` sets it.",
    ),
    define_key(
        "network.names",
        KeyKind::List,
        Default::EmptyList,
        "[\"db1.example.com\", \"10.0.0.11\"]",
        "Additional DNS names and addresses for this node's certificate, for applications that use \
         sslmode=verify-full. The certificate always has the node's name, the host's name and the address that \
         other nodes use.",
    ),
    define_key(
        "network.drain_s",
        KeyKind::Integer { min: 0, max: 300 },
        Default::Integer(5),
        "5",
        "How long applications have to move to other nodes before this node leaves the mesh or PostgreSQL stops, in \
         seconds. The node waits only if a load balancer has checked it in the last minute.",
    ),
    define_key(
        "network.profile",
        KeyKind::Word(&["lan", "wan"]),
        Default::Text("lan"),
        "\"lan\"",
        "Selects the timeouts of gossip and failover: lan for one site, or the longer ones of wan for several sites.",
    ),
    define_key(
        "durability.copies",
        KeyKind::Integer {
            min: 1,
            max: NODES_MAX,
        },
        Default::Unset("2 if another server is in the same site, and else 1"),
        "2",
        "How many nodes, including this one, must have a commit before it returns to the application. With 1, \
         replication is asynchronous. If it is unset, only a server of the same site counts, it confirms when it has \
         stored the commit, and commits are not strict.",
    ),
    define_key(
        "durability.confirm",
        KeyKind::Word(&["stored", "applied"]),
        Default::Unset("applied if durability.copies covers all servers, and else stored"),
        "\"stored\"",
        "When another node confirms a commit: when it is stored on its disk, or when it is also applied and visible \
         there. With applied, commits wait for long statements and locks on that node.",
    ),
    define_key(
        "durability.spool_mb",
        KeyKind::Integer {
            min: 16,
            max: 1 << 30,
        },
        Default::Integer(16 << 10),
        "16384",
        "How much of each other node's changes may wait on a node's disk to be applied, in MiB. At that size the other \
         node waits.",
    ),
    define_key(
        "durability.streaming_kb",
        KeyKind::Integer {
            min: 0,
            max: 1 << 20,
        },
        Default::Integer(4 << 10),
        "4096",
        "While commits wait for copies, a large transaction is sent in parts of this size as it runs, in KiB (at least 64). \
         With 0 it is sent at its commit, and later commits wait for that.",
    ),
    define_key(
        "durability.sites",
        KeyKind::Integer { min: 1, max: 2 },
        Default::Integer(1),
        "2",
        "How many sites must have a commit before it returns. 2 implies at least two copies.",
    ),
    define_key(
        "durability.wait_s",
        KeyKind::Integer { min: 1, max: 3_600 },
        Default::Integer(5),
        "5",
        "How long a commit waits for other nodes to confirm it, in seconds. After that, commits return with fewer \
         copies, and status shows copies_missing. See also durability.strict.",
    ),
    define_key(
        "durability.max_lag_s",
        KeyKind::Integer { min: 0, max: 3_600 },
        Default::Unset("3, but 0 in a mesh that version 0.2 or earlier created"),
        "3",
        "The replication lag that a node tries not to exceed, in seconds. It delays its commits while a member \
         applies them too slowly. Unless you set it, a minority that is much slower falls behind instead. 0 turns the delays off.",
    ),
    define_key(
        "durability.strict",
        KeyKind::Flag,
        Default::TrueWithHomes,
        "true",
        "Whether commits keep waiting after durability.wait_s, until enough nodes confirm them. In a mesh with a \
         witness or with site roles they wait only if you set this explicitly.",
    ),
    define_key(
        "clock.max_error_ms",
        KeyKind::Integer {
            min: 1,
            max: 60_000,
        },
        Default::Integer(100),
        "100",
        "A clock counts as synchronized while its error bound is at most this, in milliseconds. The bound is the \
         sum of the offset, the root dispersion and half the root delay. NTP over the internet stays below 60.",
    ),
    define_key(
        "clock.max_offset_ms",
        KeyKind::Integer {
            min: 1,
            max: 60_000,
        },
        Default::Unset("50, or the round-trip time between the two nodes if that is longer"),
        "50",
        "The largest allowed difference between two nodes' clocks, in milliseconds. Beyond it a new node waits \
         before it joins, and status is critical on members. Commit times decide conflicts, so a larger difference \
         lets an older write win more often.",
    ),
    define_key(
        "clock.mode",
        KeyKind::Word(&["warn", "strict"]),
        Default::Text("warn"),
        "\"warn\"",
        "What happens if a member's clock can't be trusted. With warn, status reports it. With strict, the node \
         also fails /readyz and wait --for=ready, so that load balancers avoid it. It replicates in both modes.",
    ),
    define_key(
        "clock.chronyc",
        KeyKind::Path,
        Default::Text("/usr/bin/chronyc"),
        "\"/usr/bin/chronyc\"",
        "The path of chronyc, from which the agent reads the clock's accuracy.",
    ),
    define_key(
        "rows.compare_every_h",
        KeyKind::Integer { min: 0, max: 8_760 },
        Default::Integer(168),
        "168",
        "The interval between comparisons of all tables on all nodes, in hours; 0 turns them off. The ready node \
         with the lowest UUID runs them in the background, at half speed. Regardless of this setting, rows are \
         compared at once after a conflict that replication can't settle, or after a delete that may have raced with \
         another change.",
    ),
    define_key(
        "rows.history_days",
        KeyKind::Integer {
            min: 1,
            max: 36_500,
        },
        Default::Integer(30),
        "30",
        "How long conflicts, repairs, decided incidents and exports are kept with their copies of rows, in days.",
    ),
    define_key(
        "security.trust_table_owners",
        KeyKind::Flag,
        Default::False,
        "true",
        "Whether replication runs all user-defined functions as superuser. By default it runs them as the table's \
         owner, and refuses those that it can't run safely. If true, any table owner can become superuser on every \
         other node. The same on all nodes.",
    ),
    define_key(
        "security.rotate_keys_d",
        KeyKind::Integer { min: 0, max: 3_650 },
        Default::Integer(90),
        "90",
        "The interval between automatic rotations of the CA, the certificates and the gossip keys, in days; 0 turns \
         them off. Join tokens stay valid, and connections stay open. Each removal of a node causes a rotation too, \
         even with 0.",
    ),
    define_key(
        "paths.state_dir",
        KeyKind::Path,
        Default::Text("/var/lib/pgaa"),
        "\"/var/lib/pgaa\"",
        "The directory for the agent's state: its identity, certificates, list of members and votes. Include it in \
         backups of this machine, but never in a machine image.",
    ),
    define_key(
        "paths.run_dir",
        KeyKind::Path,
        Default::Text("/run/pgaa"),
        "\"/run/pgaa\"",
        "The directory for the agent's Unix sockets, agent.sock and read.sock.",
    ),
    define_key(
        "log.level",
        KeyKind::Word(LEVELS),
        Default::Text("info"),
        "\"info\"",
        "The least severe level that the agent logs.",
    ),
];
