//! The rules for the agent's statements.

use super::tokens::{Lexeme, Token, scan_tokens};
use std::collections::BTreeSet;

/// Schemas in which only a superuser defines anything.
const SCHEMAS: &[&str] = &["pg_catalog", "pglogical", "pgaa", "pg_temp"];

/// Keywords that look like functions.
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
    "inet",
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

/// The expressions that a generated query may cast: these are never of a user's type.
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

/// Returns the violations, in order.
pub(super) fn find_violations(sql: &str) -> Vec<String> {
    let lexemes = scan_tokens(sql);
    // Other files continue the statement that columns.sql begins.
    let mut known = BTreeSet::from(["coded", "columns", "dumped"].map(str::to_owned));
    collect_query_names(&lexemes, &mut known);
    let mut found = Vec::new();
    check_tokens(&lexemes, &known, false, &mut found);
    found
}

fn token_at(lexemes: &[Lexeme], at: usize) -> Option<&Token> {
    lexemes.get(at).map(|lexeme| &lexeme.token)
}

fn token_before(lexemes: &[Lexeme], at: usize, by: usize) -> Option<&Token> {
    at.checked_sub(by).and_then(|at| token_at(lexemes, at))
}

fn is_word(found: Option<&Token>, words: &[&str]) -> bool {
    matches!(found, Some(Token::Word(word)) if words.iter().any(|w| w.eq_ignore_ascii_case(word)))
}

/// Is it the sign?
fn is_sign(found: Option<&Token>, wanted: char) -> bool {
    matches!(found, Some(Token::Sign(c)) if *c == wanted)
}

/// Behind the parenthesis that closes the one at `at`.
fn after_parenthesis(lexemes: &[Lexeme], at: usize) -> usize {
    let mut depth = 0;
    for (index, lexeme) in lexemes.iter().enumerate().skip(at) {
        match lexeme.token {
            Token::Sign('(') => depth += 1,
            Token::Sign(')') => depth -= 1,
            Token::Word(_) | Token::Text(_) | Token::Blank(_) | Token::Cast | Token::Sign(_) => {}
        }
        if depth == 0 {
            return index + 1;
        }
    }
    lexemes.len()
}

/// The names that WITH gives to queries, also in texts, and the variables of PL/pgSQL.
fn collect_query_names(lexemes: &[Lexeme], known: &mut BTreeSet<String>) {
    for (at, lexeme) in lexemes.iter().enumerate() {
        match &lexeme.token {
            Token::Text(text) => collect_query_names(&scan_tokens(text), known),
            Token::Word(word) => {
                let next = if is_sign(token_at(lexemes, at + 1), '(') {
                    after_parenthesis(lexemes, at + 1)
                } else {
                    at + 1
                };
                let query = is_word(token_at(lexemes, next), &["as"])
                    && (is_sign(token_at(lexemes, next + 1), '(')
                        || is_word(token_at(lexemes, next + 1), &["materialized", "not"]));
                let declares = is_word(token_before(lexemes, at, 1), &["declare", "out"])
                    || is_sign(token_before(lexemes, at, 1), ';');
                let next = token_at(lexemes, at + 1);
                let variable =
                    declares && (is_word(next, TYPES) || is_word(next, &["record", "pgaa"]));
                if query || variable {
                    known.insert(word.clone());
                }
            }
            Token::Blank(_) | Token::Cast | Token::Sign(_) => {}
        }
    }
}

/// `written`: the text is a part of a query that the server writes, for tables of users.
fn check_tokens(
    lexemes: &[Lexeme],
    known: &BTreeSet<String>,
    written: bool,
    found: &mut Vec<String>,
) {
    for (at, lexeme) in lexemes.iter().enumerate() {
        let what = match &lexeme.token {
            Token::Text(_) if is_prose(lexemes, at) => None,
            Token::Text(text) => {
                check_tokens(&scan_tokens(text), known, true, found);
                None
            }
            Token::Cast => check_cast(lexemes, at, written),
            Token::Word(word) => check_call(lexemes, at, word, written)
                .or_else(|| check_relation(lexemes, at, word, known)),
            Token::Blank(_) | Token::Sign(_) => None,
        };
        found.extend(what);
    }
}

/// A pattern or a comment.
fn is_prose(lexemes: &[Lexeme], at: usize) -> bool {
    is_sign(token_before(lexemes, at, 1), '~') || is_word(token_before(lexemes, at, 1), &["is"])
}

/// A cast between types of which one may be a user's.
fn check_cast(lexemes: &[Lexeme], at: usize, written: bool) -> Option<String> {
    let source = match token_before(lexemes, at, 1) {
        Some(Token::Sign(')')) => token_before(lexemes, at, 2),
        other => other,
    };
    if let Some(Token::Blank('s' | 'I')) = source {
        return Some("casts a value of any type".to_owned());
    }
    if let (Some(Token::Word(word)), true, false) = (source, written, is_word(source, PLAIN)) {
        return Some(format!("casts {word}, which may be of any type"));
    }
    let mut target = token_at(lexemes, at + 1);
    if is_word(target, &["pg_catalog"]) {
        target = token_at(lexemes, at + 3);
    }
    match target {
        found if is_word(found, TYPES) => None,
        Some(Token::Word(word)) => Some(format!("casts to {word}")),
        Some(_) | None => Some("casts to any type".to_owned()),
    }
}

fn check_call(lexemes: &[Lexeme], at: usize, word: &str, written: bool) -> Option<String> {
    let opens = lexemes.get(at + 1)?;
    if opens.token != Token::Sign('(') || !opens.close {
        return None;
    }
    if word.eq_ignore_ascii_case("operator") {
        let named = is_word(token_at(lexemes, at + 2), SCHEMAS);
        return (!named).then(|| "names an operator without its schema".to_owned());
    }
    if written && CASTING.contains(&word) {
        return Some(format!("calls {word}, which runs casts"));
    }
    if is_sign(token_before(lexemes, at, 1), '.') {
        let schema = token_before(lexemes, at, 2);
        return (!is_word(schema, SCHEMAS)).then(|| format!("calls {word} of a user's schema"));
    }
    let lists_columns = is_word(token_before(lexemes, at, 1), &["as"])
        || (is_word(
            token_at(lexemes, after_parenthesis(lexemes, at + 1)),
            &["as"],
        ) && is_query(lexemes, at));
    let is_type = token_before(lexemes, at, 1) == Some(&Token::Cast);
    let fine = lists_columns || is_type || is_word(Some(&Token::Word(word.to_owned())), GRAMMAR);
    (!fine).then(|| format!("calls {word} without its schema"))
}

/// Does WITH give a name here?
fn is_query(lexemes: &[Lexeme], at: usize) -> bool {
    is_sign(token_before(lexemes, at, 1), ',')
        || is_word(token_before(lexemes, at, 1), &["with", "recursive"])
}

/// A table that is named without its schema, or lies in a user's.
fn check_relation(
    lexemes: &[Lexeme],
    at: usize,
    word: &str,
    known: &BTreeSet<String>,
) -> Option<String> {
    let leads = [
        "from", "join", "into", "update", "using", "only", "truncate",
    ];
    if !is_word(token_before(lexemes, at, 1), &leads)
        || token_before(lexemes, at, 2) == Some(&Token::Word("epoch".to_owned()))
        // IS DISTINCT FROM, IS NOT DISTINCT FROM
        || is_word(token_before(lexemes, at, 2), &["distinct"]) && is_word(token_before(lexemes, at, 3), &["is", "not"])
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
    if is_word(Some(&Token::Word(word.to_owned())), &follows) || known.contains(word) {
        return None;
    }
    let (next, is_value) = (
        token_at(lexemes, at + 1),
        is_word(token_before(lexemes, at, 1), &["using"]),
    );
    match is_sign(next, '.') {
        true if SCHEMAS.contains(&word) => None,
        true => Some(format!("reads or writes in the schema {word}")),
        // EXECUTE and RAISE have a USING of their own.
        false if is_value && !is_word(next, &["as"]) => None,
        false => Some(format!("names {word} without its schema")),
    }
}
