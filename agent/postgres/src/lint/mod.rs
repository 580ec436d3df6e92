//! Reads every SQL text of the agent, and finds what could run code that an ordinary role has
//! defined. The agent's sessions are a superuser's.
//!
//! The objects in pg_catalog, pglogical and pgaa belong to a superuser. So everything is named with its schema;
//! operators are found through the path that `pinned` sets. Casts are never looked up in a path: only values and types
//! that are PostgreSQL's own may be cast. A text within a statement is read as a part of a query that the server writes
//! for tables of users.

mod rules;
mod tokens;

use pgaa_fixtures::{SOURCE_DIRECTORIES, agent_directory};
use rules::find_violations;
use std::fs;
use std::path::{Path, PathBuf};

/// The exceptions: the file, the finding, and why.
const ALLOWED: &[(&str, &str, &str)] = &[
    (
        "merge_suggestions.sql",
        "calls merge without its schema",
        "the text of a comment",
    ),
    (
        "unreplicable.sql",
        "calls type without its schema",
        "a regular expression",
    ),
    (
        "same_rows.sql",
        "calls merge without its schema",
        "the text of a message",
    ),
    (
        "rules.sql",
        "calls merge without its schema",
        "the text of a message",
    ),
    (
        "source_tables.sql",
        "casts a value of any type",
        "literal OIDs",
    ),
    (
        "source_view_rows.sql",
        "casts a value of any type",
        "a literal OID",
    ),
    (
        "streams.sql",
        "names before without its schema",
        "the text of a message",
    ),
    (
        "database.sql",
        "calls pg_terminate_backend without its schema",
        "a remedy, which is only printed",
    ),
    (
        "highest_value.sql",
        "casts a value of any type",
        "only where the type is PostgreSQL's own",
    ),
    (
        "column_values.sql",
        "casts a value of any type",
        "runs on other nodes, as the role that changes the table",
    ),
    (
        "column_values.sql",
        "casts to any type",
        "runs on other nodes, as the role that changes the table",
    ),
    (
        "unsent_rows.sql",
        "casts a value of any type",
        "runs on other nodes, as the role that changes the table",
    ),
    (
        "table_steps.sql",
        "casts to any type",
        "runs as the role that has changed the table",
    ),
    (
        "row_times.sql",
        "names an operator without its schema",
        "it is that of an index, with its schema",
    ),
    (
        "row_times.sql",
        "names ON without its schema",
        "a trigger's events",
    ),
    (
        "references.sql",
        "names an operator without its schema",
        "it is that of a foreign key, with its schema",
    ),
    (
        "0045_site_homes.sql",
        "names ON without its schema",
        "a trigger's events",
    ),
    (
        "0033_late_commits.sql",
        "names ON without its schema",
        "a trigger's events",
    ),
    (
        "expected_objects.sql",
        "names ON without its schema",
        "a trigger's events",
    ),
    (
        "expected_objects.sql",
        "casts to bigint",
        "an index of our own table, as PostgreSQL prints it",
    ),
    (
        "expected_objects.sql",
        "calls cardinality without its schema",
        "an index of our own table, as PostgreSQL prints it",
    ),
    (
        "key_index.sql",
        "casts a value of any type",
        "from a domain to its base type, for which no cast counts",
    ),
    (
        "key_index.sql",
        "casts to any type",
        "a null, or from a domain to its base type",
    ),
    (
        "key_index.sql",
        "names an operator without its schema",
        "it is that of an operator class, with its schema",
    ),
    (
        "way_out.sql",
        "casts a value of any type",
        "runs as the role that owns the table",
    ),
    (
        "way_out.sql",
        "casts to any type",
        "runs as the role that owns the table",
    ),
    (
        "schema_change_order.sql",
        "casts to pgaa",
        "rows of our own tables",
    ),
    (
        "columns.sql",
        "casts a value of any type",
        "only where the type is PostgreSQL's own",
    ),
    (
        "columns.sql",
        "calls json_build_object, which runs casts",
        "its value is a text",
    ),
    (
        "row_queries.sql",
        "calls json_build_object, which runs casts",
        "its values are texts",
    ),
    (
        "row_queries.sql",
        "casts a, which may be of any type",
        "an array of texts",
    ),
    (
        "table_queries.sql",
        "casts a value of any type",
        "columns of a query above it, whose types stand beside it",
    ),
    (
        "table_queries.sql",
        "names an operator without its schema",
        "its schema is written into the query",
    ),
    (
        "table_queries.sql",
        "casts shown, which may be of any type",
        "a text",
    ),
    (
        "table_queries.sql",
        "casts to any type",
        "the types that stand beside the queries",
    ),
];

/// The ways to open a connection: PostgreSQL's programs, the driver, our own protocol.
const CONNECTING: &[&str] = &[
    "Config::new()",
    "NoTls",
    "PGOPTIONS",
    "Wire::connect(",
    "pg_amcheck\")",
    "psql\")",
];

/// The files that open connections without the pinned settings, and why.
const UNPINNED: &[(&str, &str)] = &[
    (
        "src/demo/self_test.rs",
        "plays an administrator on scratch servers, who must not pass for the agent",
    ),
    (
        "postgres/src/checkup/mod.rs",
        "any server, with the path set for one read-only transaction",
    ),
    (
        "daemon/src/config/connection.rs",
        "only printed, for applications",
    ),
    ("src/demo/rows.rs", "an application, as an ordinary role"),
    ("postgres/src/client/pinned.rs", "the settings themselves"),
];

/// The files below `directory` that end so.
fn files_below(directory: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_below(&path, ending));
        } else if path.to_str().unwrap().ends_with(ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The strings of a Rust source that are SQL.
fn sql_statements(code: &str) -> Vec<String> {
    let verbs = [
        "ALTER ",
        "ANALYZE",
        "BEGIN",
        "COMMIT",
        "COPY ",
        "CREATE ",
        "DELETE ",
        "DROP ",
        "INSERT ",
        "LOCK ",
        "RESET ",
        "SELECT ",
        "SET ",
        "TRUNCATE ",
        "UPDATE ",
        "WITH ",
    ];
    let texts = code.split('"').map(|text| text.replace("\\\n", ""));
    texts
        .filter(|text| verbs.iter().any(|verb| text.starts_with(verb)))
        .collect()
}

/// The sources that users get: path below `agent/`, and text without tests.
fn production_sources() -> Vec<(String, String)> {
    let root = agent_directory();
    // The core runs no statement. It only prints some.
    let directories = SOURCE_DIRECTORIES.iter().filter(|it| **it != "core/src");
    let paths = directories.flat_map(|it| files_below(&root.join(it), ".rs"));
    let named = paths.map(|path| {
        let name = path
            .strip_prefix(root)
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned();
        let text = fs::read_to_string(&path).unwrap();
        let code = text
            .split("#[cfg(test)]")
            .next()
            .unwrap_or_default()
            .to_owned();
        (name, code)
    });
    let tests = |name: &str| name.contains("tests") || name.contains("lint");
    named.filter(|(name, _)| !tests(name)).collect()
}

#[test]
fn no_statement_runs_code_of_an_ordinary_role() {
    let mut found = Vec::new();
    let mut add = |name: &str, sql: &str| {
        let lines = find_violations(sql).into_iter();
        found.extend(lines.map(|what| (name.to_owned(), what)));
    };
    for file in files_below(&agent_directory().join("postgres"), ".sql") {
        let name = file.file_name().unwrap().to_str().unwrap();
        // The functions of these frozen migrations are replaced before anybody can call them.
        if ("0001".."0022").contains(&name) {
            continue;
        }
        add(name, &fs::read_to_string(&file).unwrap());
    }
    for (name, code) in production_sources() {
        for text in sql_statements(&code) {
            add(&name, &text);
        }
    }
    let allowed =
        |(file, what): &(String, String)| ALLOWED.iter().any(|(f, w, _)| f == file && w == what);
    let unused: Vec<_> = ALLOWED
        .iter()
        .filter(|(file, what, _)| !found.contains(&((*file).to_owned(), (*what).to_owned())))
        .collect();
    found.retain(|finding| !allowed(finding));
    let lines: Vec<String> = found
        .iter()
        .map(|(file, what)| format!("{file}: {what}"))
        .collect();
    assert!(found.is_empty(), "\n{}\n", lines.join("\n"));
    assert!(unused.is_empty(), "ALLOWED needs no more: {unused:?}");
}

#[test]
fn every_connection_has_the_pinned_settings() {
    let unpinned = production_sources().into_iter().filter(|(name, code)| {
        CONNECTING.iter().any(|how| code.contains(how))
            && !code.contains("pinned::")
            && !code.contains("purpose.options()")
            && !UNPINNED.iter().any(|(file, _)| file == name)
    });
    let names: Vec<String> = unpinned.map(|(name, _)| name).collect();
    assert!(
        names.is_empty(),
        "take the options of `pinned` in {names:?}"
    );
}

#[test]
fn a_bad_statement_is_found() {
    for (sql, what) in [
        ("SELECT a FROM orders", "names orders without its schema"),
        (
            "SELECT a FROM public.orders AS o",
            "reads or writes in the schema public",
        ),
        ("SELECT now()", "calls now without its schema"),
        ("SELECT public.now()", "calls now of a user's schema"),
        ("SELECT a.kind::mood FROM pgaa.local AS a", "casts to mood"),
        (
            "SELECT pg_catalog.format('%I::text', a.attname)",
            "casts a value of any type",
        ),
        (
            "SELECT pg_catalog.format('($1::text[])[1]::%s', t)",
            "casts to any type",
        ),
        (
            "SELECT pg_catalog.format('SELECT t::text FROM %s AS t', n)",
            "casts t, which may be of any type",
        ),
        (
            "SELECT pg_catalog.format('SELECT pg_catalog.to_jsonb(t) FROM %s AS t', n)",
            "calls to_jsonb, which runs casts",
        ),
    ] {
        assert_eq!(find_violations(sql), [what], "{sql}");
    }
    let fine = "WITH w(a) AS (SELECT 1::int8) SELECT coalesce(w.a, 0) FROM w -- not now()";
    assert_eq!(find_violations(fine), Vec::<String>::new());
}
