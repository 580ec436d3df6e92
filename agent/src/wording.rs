//! Finds words in what users read that were replaced by plainer ones: in the documentation, in templates and
//! packages, and in the texts of the program. The glossary in docs/concepts.md has the words that are left.

use std::fs;
use std::path::{Path, PathBuf};

/// Retired words, each with what is written instead.
const RETIRED: [(&str, &str); 22] = [
    ("the gate", "client connections are blocked or allowed"),
    ("anew", "again; recreated; resynchronised"),
    ("mended", "repaired"),
    ("set apart", "quarantined"),
    ("given up", "dropped"),
    ("gives up", "drops"),
    ("let go", "discarded"),
    ("held back", "retained"),
    ("for ever", "for good"),
    ("forgotten", "removed"),
    ("buried", "removed"),
    ("looked at", "checked"),
    ("look at", "see; check"),
    ("promised", "has voted for"),
    ("its promise", "its vote"),
    ("broken off", "interrupted"),
    ("begun", "started"),
    ("proven", "verified"),
    ("says why", "shows why"),
    ("says what", "shows what"),
    ("what is so", "the current state"),
    ("made way", "is removed"),
];

/// Below these directories of the repository, and in these files, users read.
const READ: [&str; 5] = [
    "README.md",
    "ARCHITECTURE.md",
    "docs",
    "cloud-init",
    "packaging",
];

fn collect_files(path: &Path, found: &mut Vec<PathBuf>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect_files(&entry.unwrap().path(), found);
        }
    } else {
        found.push(path.to_owned());
    }
}

/// Is `word` in the text as words of their own?
fn has_word(text: &str, word: &str) -> bool {
    let text = text.to_lowercase();
    let apart = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric() && c != '_');
    text.match_indices(word).any(|(at, _)| {
        apart(text[..at].chars().next_back()) && apart(text[at + word.len()..].chars().next())
    })
}

/// The string literals of a program with more than one word, each with its line.
fn string_literals(program: &str) -> Vec<(usize, String)> {
    let mut texts = Vec::new();
    let mut rest = program;
    while let Some(at) = rest.find(['"', '/', '\'']) {
        let part = &rest[at..];
        let length = if part.starts_with("//") {
            part.find('\n').unwrap_or(part.len())
        } else if part.starts_with("'\"'") || part.starts_with("'\\") {
            part[2..].find('\'').map_or(part.len(), |end| end + 3)
        } else if let Some(inside) = part.strip_prefix('"') {
            let mut escaped = false;
            let end = inside.find(|c: char| {
                let over = c == '"' && !escaped;
                escaped = c == '\\' && !escaped;
                over
            });
            let end = end.expect("a string ends");
            let line = program[..program.len() - part.len()].matches('\n').count() + 1;
            let joined: Vec<&str> = inside[..end].split("\\\n").map(str::trim_start).collect();
            let text = joined.concat();
            if text.contains(' ') {
                texts.push((line, text));
            }
            end + 2
        } else {
            1
        };
        rest = &part[length..];
    }
    texts
}

#[test]
fn no_text_has_a_retired_word() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = Vec::new();
    let mut check = |file: &Path, line: usize, text: &str| {
        // The table of removed names has to spell them.
        if file.ends_with("release-notes.md") && text.starts_with('|') {
            return;
        }
        for (word, instead) in RETIRED {
            if has_word(text, word) {
                let file = file.strip_prefix(root).unwrap().display();
                found.push(format!("{file}:{line}: {word:?}, write: {instead}"));
            }
        }
    };
    let mut read = Vec::new();
    READ.iter()
        .for_each(|name| collect_files(&root.join(name), &mut read));
    for file in read {
        let text = fs::read_to_string(&file).unwrap_or_default();
        for (number, line) in text.lines().enumerate() {
            check(&file, number + 1, line);
        }
    }
    let mut programs = Vec::new();
    for directory in pgaa_fixtures::SOURCE_DIRECTORIES {
        collect_files(&root.join("agent").join(directory), &mut programs);
    }
    programs.retain(|file| {
        !file.to_string_lossy().contains("/tests")
            && file.extension().is_some_and(|is| is == "rs")
            && !file.ends_with("wording.rs")
    });
    for file in programs {
        let program = fs::read_to_string(&file).unwrap();
        let shipped = program.split("#[cfg(test)]\nmod tests").next();
        for (line, text) in string_literals(shipped.unwrap_or_default()) {
            check(&file, line, &text);
        }
    }
    assert!(found.is_empty(), "retired words:\n{}", found.join("\n"));
}

#[test]
fn texts_are_found_where_they_are() {
    let program = "// \"a comment\"\nlet a = '\"'; f(\"one two \\\n   three \\\" four\", \"five\");\n\"six seven\"";
    let expected = [(2, "one two three \\\" four"), (4, "six seven")];
    let expected = expected.map(|(line, text)| (line, text.to_owned()));
    assert_eq!(string_literals(program), expected);
    assert!(has_word("Open the gate.", "the gate") && !has_word("the gateway", "the gate"));
}
