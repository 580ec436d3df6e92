//! Holds the structure of `daemon/`: which folder may import which, and which shared state each may use.

use std::fs;
use std::path::{Path, PathBuf};

/// The subjects of the shared state. The other fields of `AgentState` are for every task.
const SUBJECTS: &str =
    "trust formation member_votes server skew conflicts join schema rows failover backups";

/// From the top: a layer imports only those below it, and uses only these subjects.
const LAYERS: [(&str, &str); 12] = [
    ("api", "trust formation server"),
    (
        "reconcile",
        "trust formation server skew conflicts join rows failover backups",
    ),
    ("join", "server join schema"),
    ("conflicts", "server skew conflicts rows"),
    ("schema", "server conflicts schema"),
    ("rows", "server conflicts schema rows"),
    ("backup", "server backups"),
    ("failover", "failover"),
    ("cluster", "trust formation member_votes server"),
    ("clock", "skew"),
    ("local", "server"),
    ("state", SUBJECTS),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/daemon")
}

/// The files of a layer, each with its code without comments and white space.
fn sources(layer: &str) -> Vec<(PathBuf, String)> {
    let mut pending = vec![root().join(layer), root().join(layer).with_extension("rs")];
    let mut found = Vec::new();
    while let Some(path) = pending.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            pending.extend(entries.map(|entry| entry.unwrap().path()));
        } else if let Ok(text) = fs::read_to_string(&path) {
            let code = text.lines().flat_map(|line| line.split("//").next());
            let code = code.flat_map(str::split_whitespace).collect();
            found.push((path.strip_prefix(root()).unwrap().to_owned(), code));
        }
    }
    assert!(!found.is_empty(), "{layer} has no files");
    found
}

/// The first name of each path that begins with `prefix`, also within braces.
fn after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let paths = code
        .split(prefix)
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        });
    let names = paths.flat_map(|path| {
        path.split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
    });
    names.filter(|name| !name.is_empty())
}

#[test]
fn every_folder_is_a_layer() {
    for entry in fs::read_dir(root()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_layer = LAYERS.iter().any(|(layer, _)| *layer == name);
        assert!(
            is_layer || ["mod", "layers"].contains(&name),
            "add {name} to LAYERS"
        );
    }
}

#[test]
fn a_layer_imports_only_those_below_it() {
    for (index, (layer, _)) in LAYERS.iter().enumerate() {
        for (path, code) in sources(layer) {
            let depth = path.components().count() - usize::from(path.ends_with("mod.rs"));
            let relative = "super::".repeat(depth);
            for imported in after(&code, "crate::daemon::").chain(after(&code, &relative)) {
                let is_below = LAYERS[index..].iter().any(|(below, _)| *below == imported);
                assert!(
                    is_below,
                    "{} imports {imported:?}: name one lower layer in each path",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn a_layer_uses_only_its_share_of_the_state() {
    for (layer, allowed) in &LAYERS[..LAYERS.len() - 1] {
        let sources = sources(layer);
        let is_used = |subject: &&str| {
            let accesses = ["node", "node()", "self.0"].map(|state| format!("{state}.{subject}."));
            sources
                .iter()
                .any(|(_, code)| accesses.iter().any(|access| code.contains(access)))
        };
        let used: Vec<&str> = SUBJECTS.split(' ').filter(is_used).collect();
        assert_eq!(used.join(" "), *allowed, "the state that {layer} uses");
    }
}
