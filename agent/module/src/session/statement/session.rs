//! The settings that travel with a statement.

use super::clock;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, parameters};
use pgrx::pg_sys::{self, GucContext, GucSource, Oid};
use std::ffi::{CStr, CString, c_int};

/// Settings that change what a statement means. The search path comes first.
const MEANINGFUL: &[&CStr] = &[
    c"search_path",
    c"array_nulls",
    c"datestyle",
    c"default_toast_compression",
    c"intervalstyle",
    c"timezone",
    c"timezone_abbreviations",
    c"transform_null_equals",
    c"xmloption",
];

/// Settings that change what a statement's expressions return, or where its relations are stored.
const EVALUATING: &[&CStr] = &[
    c"backslash_quote",
    c"bytea_output",
    c"default_table_access_method",
    c"default_text_search_config",
    c"extra_float_digits",
    c"lc_monetary",
    c"lc_numeric",
    c"lc_time",
    c"xmlbinary",
];

/// Settings without which a build may fail or crawl. They travel under our prefix, because the receiver must limit them first.
const RESOURCES: &[&CStr] = &[
    c"maintenance_work_mem",
    c"max_parallel_maintenance_workers",
    c"max_parallel_workers_per_gather",
    c"work_mem",
];

/// `current_setting()` with one and two arguments, and `pg_show_all_settings()`.
const READERS: [u32; 3] = [2077, 3294, 2084];

/// Entries of the form `name=value`, from before the statement.
pub struct Settings {
    /// The settings that every release understands.
    pub basic: Vec<Vec<u8>>,
    pub evaluating: Vec<Vec<u8>>,
    /// The settings of the application and of extensions. They may be secrets, so they travel only if they may have
    /// been read.
    pub custom: Vec<Vec<u8>>,
}

impl Settings {
    pub fn of_session(standard_strings: bool) -> Settings {
        let mut basic: Vec<_> = MEANINGFUL.iter().map(|name| setting_entry(name)).collect();
        let value = if standard_strings { "on" } else { "off" };
        basic.push(format!("standard_conforming_strings={value}").into_bytes());
        let evaluating = EVALUATING.iter().map(|name| setting_entry(name));
        Settings {
            basic,
            evaluating: evaluating
                .chain([clock::settings_entry()])
                .chain(resource_entries())
                .collect(),
            custom: custom_names()
                .iter()
                .map(|name| setting_entry(name))
                .collect(),
        }
    }
}

/// Can a call of this function read a custom setting?
pub fn may_read_settings(function: Oid) -> bool {
    function.to_u32() >= pg_sys::FirstNormalObjectId || READERS.contains(&function.to_u32())
}

/// Does a statement have `SET ... FROM CURRENT`?
pub fn copies_settings(statement: Tree) -> bool {
    let options = match statement.node() {
        Node::CreateFunction(create) => create.options(),
        Node::AlterFunction(alter) => alter.actions(),
        _ => return false,
    };
    options.options().any(|(_, option)| {
            matches!(option.arg().node(), Node::Set(set) if set.kind == pg_sys::VariableSetKind::VAR_SET_CURRENT)
        })
}

/// Sets an entry until the end of the transaction, with no more rights than `role` has. A value that this server
/// can't take, such as a locale that it lacks, is logged and left out: most statements don't depend on it.
pub fn adopt_setting(entry: &[u8], role: Oid) {
    let mut parts = entry.splitn(2, |byte| *byte == b'=').map(CString::new);
    let (Some(Ok(name)), Some(Ok(value))) = (parts.next(), parts.next()) else {
        return;
    };
    if name.as_c_str() == clock::SETTING {
        return clock::adopt_times(value.as_bytes());
    }
    // Setting timezone_abbreviations reads a file, even if the value stays.
    let is_known = MEANINGFUL.contains(&name.as_c_str()) && self::setting_entry(&name) == entry;
    if is_known || name.as_c_str() == c"search_path" || is_ours(name.as_bytes()) {
        return;
    }
    // SAFETY: PostgreSQL copies the strings.
    unsafe {
        pg_sys::set_config_option_ext(
            name.as_ptr(),
            value.as_ptr(),
            GucContext::PGC_USERSET,
            GucSource::PGC_S_SESSION,
            role,
            pg_sys::GucAction::GUC_ACTION_LOCAL,
            true,
            pgrx::PgLogLevel::LOG as c_int,
            false,
        );
    }
}

fn is_ours(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    name.starts_with(b"pgaa.") || name.starts_with(b"pglogical.")
}

fn setting_entry(name: &CStr) -> Vec<u8> {
    [name.to_bytes(), b"=", &pg::read_setting(name)].concat()
}

/// Leaves out what the server's configuration sets, which is sized for this machine.
fn resource_entries() -> Vec<Vec<u8>> {
    // SAFETY: each parameter has a name, and no library is loaded meanwhile.
    let chosen = parameters::all().into_iter().filter_map(|it| unsafe {
        ((*it).source >= GucSource::PGC_S_GLOBAL).then(|| CStr::from_ptr((*it).name))
    });
    chosen
        .filter(|name| RESOURCES.contains(name))
        .map(|name| [b"pgaa.", &setting_entry(name)[..]].concat())
        .collect()
}

fn custom_names() -> Vec<CString> {
    // SAFETY: each parameter has a name, and no library is loaded meanwhile.
    unsafe {
        let all = parameters::all().into_iter();
        all.map(|setting| &*setting)
            .filter(|setting| setting.group == pg_sys::config_group::CUSTOM_OPTIONS)
            .filter(|setting| setting.context == GucContext::PGC_USERSET)
            .filter(|setting| {
                setting.source != GucSource::PGC_S_DEFAULT
                    || setting.flags & pg_sys::GUC_CUSTOM_PLACEHOLDER as c_int != 0
            })
            .map(|setting| CStr::from_ptr(setting.name).to_owned())
            .filter(|name| !is_ours(name.as_bytes()))
            .collect()
    }
}
