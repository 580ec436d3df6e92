//! What may stand in a statement of the agent.

use super::tokens::{Piece, Token, tokens};
use std::collections::BTreeSet;

/// Schemas in which only a superuser defines anything.
const SCHEMAS: &[&str] = &["pg_catalog", "pglogical", "pgaa", "pg_temp"];

/// What looks like a function and is grammar.
const GRAMMAR: &[&str] = &[
    "array", "cast", "coalesce", "exists", "extract", "greatest", "in", "least", "nullif", "row",
    "values",
];

/// PostgreSQL's own types, as far as they are used.
const TYPES: &[&str] = &[
    "bit",
    "bool",
    "boolean",
    "bytea",
    "char",
    "date",
    "float8",
    "int2",
    "int4",
    "int8",
    "int8multirange",
    "integer",
    "json",
    "jsonb",
    "name",
    "numeric",
    "oid",
    "pg_lsn",
    "regclass",
    "regcollation",
    "regdictionary",
    "regnamespace",
    "regoperator",
    "regproc",
    "regprocedure",
    "regtype",
    "text",
    "tid",
    "time",
    "timestamp",
    "timestamptz",
    "uuid",
    "xid",
];

/// What a query that the server writes may cast: these are never of a user's type.
const PLAIN: &[&str] = &["null", "pgaa_is", "pgaa_was", "roident", "text", "xmin"];

/// Functions that look for casts of their values' types, or run SQL that they are given.
const CASTING: &[&str] = &[
    "array_to_json",
    "json_agg",
    "json_build_array",
    "json_build_object",
    "json_object_agg",
    "json_populate_record",
    "jsonb_agg",
    "jsonb_build_array",
    "jsonb_build_object",
    "jsonb_object_agg",
    "jsonb_populate_record",
    "query_to_xml",
    "quote_literal",
    "quote_nullable",
    "row_to_json",
    "table_to_xml",
    "to_json",
    "to_jsonb",
    "ts_stat",
];

/// What breaks the rules, in order.
pub(super) fn findings(sql: &str) -> Vec<String> {
    let pieces = tokens(sql);
    // What columns.sql begins, other files go on with.
    let mut known = BTreeSet::from(["coded", "columns", "dumped"].map(str::to_owned));
    name_queries(&pieces, &mut known);
    let mut found = Vec::new();
    read(&pieces, &known, false, &mut found);
    found
}

fn token(pieces: &[Piece], at: usize) -> Option<&Token> {
    pieces.get(at).map(|piece| &piece.token)
}

fn before(pieces: &[Piece], at: usize, by: usize) -> Option<&Token> {
    at.checked_sub(by).and_then(|at| token(pieces, at))
}

fn is(found: Option<&Token>, words: &[&str]) -> bool {
    matches!(found, Some(Token::Word(word)) if words.iter().any(|w| w.eq_ignore_ascii_case(word)))
}

/// Is it the sign?
fn sign(found: Option<&Token>, wanted: char) -> bool {
    matches!(found, Some(Token::Sign(c)) if *c == wanted)
}

/// Behind the parenthesis that closes the one at `at`.
fn behind(pieces: &[Piece], at: usize) -> usize {
    let mut depth = 0;
    for (place, piece) in pieces.iter().enumerate().skip(at) {
        match piece.token {
            Token::Sign('(') => depth += 1,
            Token::Sign(')') => depth -= 1,
            Token::Word(_) | Token::Text(_) | Token::Blank(_) | Token::Cast | Token::Sign(_) => {}
        }
        if depth == 0 {
            return place + 1;
        }
    }
    pieces.len()
}

/// The names that WITH gives to queries, also in texts, and the variables of PL/pgSQL.
fn name_queries(pieces: &[Piece], known: &mut BTreeSet<String>) {
    for (at, piece) in pieces.iter().enumerate() {
        match &piece.token {
            Token::Text(text) => name_queries(&tokens(text), known),
            Token::Word(word) => {
                let next = match sign(token(pieces, at + 1), '(') {
                    true => behind(pieces, at + 1),
                    false => at + 1,
                };
                let query = is(token(pieces, next), &["as"])
                    && (sign(token(pieces, next + 1), '(')
                        || is(token(pieces, next + 1), &["materialized", "not"]));
                let declares =
                    is(before(pieces, at, 1), &["declare"]) || sign(before(pieces, at, 1), ';');
                let next = token(pieces, at + 1);
                let variable = declares && (is(next, TYPES) || is(next, &["record", "pgaa"]));
                if query || variable {
                    known.insert(word.clone());
                }
            }
            Token::Blank(_) | Token::Cast | Token::Sign(_) => {}
        }
    }
}

/// `written`: the text is a part of a query that the server writes, for tables of users.
fn read(pieces: &[Piece], known: &BTreeSet<String>, written: bool, found: &mut Vec<String>) {
    for (at, piece) in pieces.iter().enumerate() {
        let what = match &piece.token {
            Token::Text(_) if is_prose(pieces, at) => None,
            Token::Text(text) => {
                read(&tokens(text), known, true, found);
                None
            }
            Token::Cast => cast(pieces, at, written),
            Token::Word(word) => {
                call(pieces, at, word, written).or_else(|| relation(pieces, at, word, known))
            }
            Token::Blank(_) | Token::Sign(_) => None,
        };
        found.extend(what);
    }
}

/// A pattern or a comment.
fn is_prose(pieces: &[Piece], at: usize) -> bool {
    sign(before(pieces, at, 1), '~') || is(before(pieces, at, 1), &["is"])
}

/// A cast between types of which one may be a user's.
fn cast(pieces: &[Piece], at: usize, written: bool) -> Option<String> {
    let source = match before(pieces, at, 1) {
        Some(Token::Sign(')')) => before(pieces, at, 2),
        other => other,
    };
    if let Some(Token::Blank('s' | 'I')) = source {
        return Some("casts a value of any type".to_owned());
    }
    if let (Some(Token::Word(word)), true, false) = (source, written, is(source, PLAIN)) {
        return Some(format!("casts {word}, which may be of any type"));
    }
    let mut target = token(pieces, at + 1);
    if is(target, &["pg_catalog"]) {
        target = token(pieces, at + 3);
    }
    match target {
        found if is(found, TYPES) => None,
        Some(Token::Word(word)) => Some(format!("casts to {word}")),
        Some(_) | None => Some("casts to any type".to_owned()),
    }
}

fn call(pieces: &[Piece], at: usize, word: &str, written: bool) -> Option<String> {
    let opens = pieces.get(at + 1)?;
    if opens.token != Token::Sign('(') || !opens.close {
        return None;
    }
    if word.eq_ignore_ascii_case("operator") {
        let named = is(token(pieces, at + 2), SCHEMAS);
        return (!named).then(|| "names an operator without its schema".to_owned());
    }
    if written && CASTING.contains(&word) {
        return Some(format!("calls {word}, which runs casts"));
    }
    if sign(before(pieces, at, 1), '.') {
        let schema = before(pieces, at, 2);
        return (!is(schema, SCHEMAS)).then(|| format!("calls {word} of a user's schema"));
    }
    let lists_columns = is(before(pieces, at, 1), &["as"])
        || (is(token(pieces, behind(pieces, at + 1)), &["as"]) && is_query(pieces, at));
    let is_type = before(pieces, at, 1) == Some(&Token::Cast);
    let fine = lists_columns || is_type || is(Some(&Token::Word(word.to_owned())), GRAMMAR);
    (!fine).then(|| format!("calls {word} without its schema"))
}

/// Does WITH give a name here?
fn is_query(pieces: &[Piece], at: usize) -> bool {
    sign(before(pieces, at, 1), ',') || is(before(pieces, at, 1), &["with", "recursive"])
}

/// A table that is named without its schema, or lies in a user's.
fn relation(pieces: &[Piece], at: usize, word: &str, known: &BTreeSet<String>) -> Option<String> {
    let leads = [
        "from", "join", "into", "update", "using", "only", "truncate",
    ];
    if !is(before(pieces, at, 1), &leads)
        || before(pieces, at, 2) == Some(&Token::Word("epoch".to_owned()))
        // IS DISTINCT FROM, IS NOT DISTINCT FROM
        || is(before(pieces, at, 2), &["distinct"]) && is(before(pieces, at, 3), &["is", "not"])
    {
        return None;
    }
    let follows = [
        "only",
        "lateral",
        "rows",
        "set",
        "of",
        "skip",
        "nowait",
        "select",
        "current",
        "stdin",
        "exclusive",
    ];
    if is(Some(&Token::Word(word.to_owned())), &follows) || known.contains(word) {
        return None;
    }
    let (next, is_value) = (token(pieces, at + 1), is(before(pieces, at, 1), &["using"]));
    match sign(next, '.') {
        true if SCHEMAS.contains(&word) => None,
        true => Some(format!("reads or writes in the schema {word}")),
        // EXECUTE and RAISE have a USING of their own.
        false if is_value && !is(next, &["as"]) => None,
        false => Some(format!("names {word} without its schema")),
    }
}
