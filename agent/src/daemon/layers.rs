//! Holds the structure of `daemon/`: which folder may import which.

use std::fs;
use std::path::{Path, PathBuf};

/// From the top: a layer imports only those below it.
const LAYERS: [&str; 13] = [
    "api",
    "reconcile",
    "health",
    "join",
    "conflicts",
    "schema",
    "rows",
    "backup",
    "failover",
    "cluster",
    "clock",
    "local",
    "state",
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
        let is_layer = LAYERS.contains(&name);
        assert!(
            is_layer || ["mod", "layers"].contains(&name),
            "add {name} to LAYERS"
        );
    }
}

#[test]
fn a_layer_imports_only_those_below_it() {
    for (index, layer) in LAYERS.iter().enumerate() {
        for (path, code) in sources(layer) {
            let depth = path.components().count() - usize::from(path.ends_with("mod.rs"));
            let relative = "super::".repeat(depth);
            for imported in after(&code, "crate::daemon::").chain(after(&code, &relative)) {
                let is_below = LAYERS[index..].contains(&imported);
                assert!(
                    is_below,
                    "{} imports {imported:?}: name one lower layer in each path",
                    path.display()
                );
            }
        }
    }
}
