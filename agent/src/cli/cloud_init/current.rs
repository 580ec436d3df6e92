//! `cloud-init current`: the user-data of a running mesh, from this node's files and the mesh's settings.

use super::args::CurrentArgs;
use super::backups::{CA_FILE, CIPHER_CREDENTIAL, CIPHER_FILE};
use super::machine::{MACHINE_FILE, Machine};
use super::{OWNER_PASSWORD_FILE, print_notice, read_text, refusal, site_passwords, write_secret};
use crate::cli::args::Global;
use crate::cli::config::call_agent;
use crate::cli::exit::{CommandFailure, Exit};
use crate::cli::session;
use crate::cli::terminal::print_text;
use anyhow::Context;
use pgaa_base::config::{Loaded, mesh};
use pgaa_base::durable;
use pgaa_base::user_data::FileEntry;
use pgaa_network::control::ConfigAct;
use pgaa_postgres::instance::owner_password::Verifier;
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

/// They describe this machine alone.
const OWN_KEYS: [(&str, &str); 5] = [
    ("node", "name"),
    ("node", "replaces"),
    ("network", "advertise"),
    ("cluster", "token_file"),
    ("postgres", "owner_password_file"),
];

/// The settings of `[backup]` that name a file, where new machines have it, and its credential if it is a secret.
const BACKUP_FILES: [(&str, &str, Option<&str>); 4] = [
    ("key_file", "/etc/pgaa/backup-key", Some("pgaa.backup-key")),
    ("cipher_file", CIPHER_FILE, Some("pgaa.backup-cipher")),
    ("ca_file", CA_FILE, None),
    ("known_hosts_file", "/etc/pgaa/backup-known-hosts", None),
];

/// Prints the user-data, and on standard error what else new machines need.
pub async fn print_current(global: &Global, given: &CurrentArgs) -> Result<Exit, CommandFailure> {
    let loaded = session::load_config(global)?;
    let stored = durable::read_json::<Machine>(Path::new(MACHINE_FILE))
        .context("the options of this machine's user-data can't be read")?;
    let machine = stored.unwrap_or_default().with(&given.machine)?;
    if machine.has_credentials && given.machine.token_file.is_none() {
        return Err(refusal(
            "the machines get the join token as a credential: add --token-file FILE".to_owned(),
        ));
    }
    let token = call_agent(global, ConfigAct::UserDataToken).await?.text;
    let mut document = current_configuration(&loaded)?;
    let mut files = backup_entries(&loaded, &machine, &mut document)?;
    let verifier = Verifier::configured(&loaded.settings.postgres).map_err(anyhow::Error::from)?;
    files.extend(verifier.map(|it| FileEntry::secret(OWNER_PASSWORD_FILE, it.reveal())));
    let of_sites =
        Verifier::read_site_passwords(&loaded.settings.postgres).map_err(anyhow::Error::from)?;
    files.extend(site_passwords::file_entry(&of_sites));
    let text = machine.user_data(&document.to_string(), &files, &token)?;
    if let Some(file) = &given.machine.token_file {
        write_secret(file, &format!("{token}\n"))?;
    }
    print_text(&text)?;
    if text.contains(token.as_str()) || files.iter().any(|it| it.is_secret) {
        print_notice(
            "this user-data is secret: it has the mesh's current join token, passwords and keys of the backups, unless they are credentials. Keep it out of logs and repositories",
        );
    }
    print_notice(&match &machine.package {
        Some((url, _)) => {
            format!("new machines install {url}; after an upgrade, add --package-url")
        }
        None => "new machines need an image with the package; for a stock image, add --package-url"
            .to_owned(),
    });
    Ok(Exit::Ok)
}

/// This node's agent.toml with the mesh's settings. Drop-ins come from the image or the platform, and are left out.
fn current_configuration(loaded: &Loaded) -> Result<DocumentMut, CommandFailure> {
    let file = loaded.files.main_file();
    let mut document: DocumentMut = read_text(file)?
        .parse()
        .with_context(|| file.display().to_string())?;
    for (section, key) in OWN_KEYS {
        remove_key(&mut document, section, key);
    }
    let is_used =
        |name: &&String| !loaded.settings.policy.is_witness || !name.starts_with("backup.");
    for (name, value) in loaded.mesh.values.iter().filter(|(name, _)| is_used(name)) {
        mesh::set_in_file(&mut document, name, value).map_err(refusal)?;
    }
    Ok(document)
}

fn remove_key(document: &mut DocumentMut, section: &str, key: &str) {
    let table = document
        .get_mut(section)
        .and_then(|it| it.as_table_like_mut());
    let _ = table.map(|it| it.remove(key));
}

/// The backups' files, which `document` gets to name.
fn backup_entries(
    loaded: &Loaded,
    machine: &Machine,
    document: &mut DocumentMut,
) -> Result<Vec<FileEntry>, CommandFailure> {
    let mut entries = Vec::new();
    let used = BACKUP_FILES
        .iter()
        .filter(|_| loaded.settings.backup.repository.is_some());
    for (key, place, credential) in used {
        let named = loaded.merged.path(&format!("backup.{key}"));
        let usual = || Some(PathBuf::from(place)).filter(|it| it.exists());
        let Some(source) = named.or_else(usual) else {
            continue;
        };
        // The default of `key_file` covers both the credential and this place.
        remove_key(document, "backup", key);
        let credential = credential.filter(|_| machine.has_credentials);
        if *key != "key_file" {
            document["backup"][key] =
                toml_edit::value(credential.map_or(*place, |_| CIPHER_CREDENTIAL));
        }
        match credential {
            Some(name) => print_notice(&format!(
                "hand {} to each server as the credential {name}",
                source.display()
            )),
            None if ["key_file", "cipher_file"].contains(key) => {
                entries.push(FileEntry::secret(place, &read_text(&source)?))
            }
            None => entries.push(FileEntry::public(place, &read_text(&source)?)),
        }
    }
    Ok(entries)
}
