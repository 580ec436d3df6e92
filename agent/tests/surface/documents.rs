//! Lists the fields and enumerated values of the JSON documents, from the types that derive `Serialize`.
//!
//! Records paths, not names of types, so that types can be renamed and moved.

use crate::Surface;
use crate::source::Files;

/// Each document, with the type at its root.
const ROOTS: [(&str, &str); 11] = [
    ("status", "StatusReport"),
    ("events", "Event"),
    ("verify", "ComparisonReport"),
    ("conflicts", "ConflictReport"),
    ("tokens", "TokenListing"),
    ("vote", "Promise"),
    ("backup-list", "StanzaContents"),
    ("backup-listing", "Listing"),
    ("backup-diff", "LostReport"),
    ("backup-verify", "Proof"),
    ("upgrade-check", "Trial"),
];

/// A struct or an enum.
struct Definition<'a> {
    file: &'a str,
    name: &'a str,
    attributes: &'a str,
    body: &'a str,
}

impl<'a> Definition<'a> {
    /// `text` follows `#[derive(`.
    fn parse(file: &'a str, text: &'a str) -> Option<Definition<'a>> {
        let (attributes, item) = text.split_once("\npub ")?;
        let (head, rest) = item.split_once('\n')?;
        let name = head.split([' ', '<']).nth(1)?;
        let (body, _) = rest.split_once("\n}")?;
        (attributes.contains("Serialize") && !attributes.contains('{') && head.ends_with('{'))
            .then_some(Definition {
                file,
                name,
                attributes,
                body,
            })
    }

    /// A variant as serde writes it.
    fn variant(&self, name: &str) -> String {
        if !self.attributes.contains("rename_all") {
            return name.to_owned();
        }
        let mut word = String::new();
        for letter in name.chars() {
            if letter.is_uppercase() && !word.is_empty() && self.attributes.contains("snake_case") {
                word.push('_');
            }
            word.push(letter.to_ascii_lowercase());
        }
        word
    }
}

pub fn surface(files: &Files) -> Surface {
    let mut all = Vec::new();
    for (file, text) in files {
        all.extend(
            text.split("\n#[derive(")
                .skip(1)
                .filter_map(|item| Definition::parse(file, item)),
        );
    }
    let mut surface = Surface::new();
    for (document, root) in ROOTS {
        let root =
            find(&all, root, "src/").unwrap_or_else(|| panic!("ROOTS names no type: {root}"));
        walk(&all, root, &format!("json {document} "), &mut surface);
    }
    surface
}

/// Of several types with one name, the one nearest to `file`.
fn find<'a>(all: &'a [Definition<'a>], name: &str, file: &str) -> Option<&'a Definition<'a>> {
    let named = all.iter().filter(|one| one.name == name);
    named.max_by_key(|one| {
        one.file
            .bytes()
            .zip(file.bytes())
            .take_while(|(a, b)| a == b)
            .count()
    })
}

fn walk(all: &[Definition<'_>], of: &Definition<'_>, path: &str, surface: &mut Surface) {
    let mut attributes = String::new();
    for line in of.body.lines().map(str::trim) {
        if line.starts_with('#') {
            attributes += line;
            continue;
        }
        let attributes = std::mem::take(&mut attributes);
        let mut words = line
            .trim_start_matches("pub ")
            .split(|c: char| !c.is_alphanumeric() && c != '_');
        let name = words.next().unwrap();
        if name.is_empty()
            || attributes.contains("skip)")
            || attributes.contains("skip_serializing)")
        {
            continue;
        }
        let renamed = attributes
            .split_once("rename = \"")
            .and_then(|(_, rest)| rest.split('"').next());
        let path = match name.starts_with(char::is_uppercase) {
            true => format!("{path}={}", renamed.unwrap_or(&of.variant(name))),
            false if attributes.contains("flatten") => path.to_owned(),
            false => format!("{path}.{}", renamed.unwrap_or(name)),
        };
        for inner in words.filter_map(|word| find(all, word, of.file)) {
            walk(all, inner, &path, surface);
        }
        surface.insert(path);
    }
}
