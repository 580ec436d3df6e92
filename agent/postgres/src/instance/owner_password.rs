//! Reads the first passwords of `postgres.owner` and of the sites' roles from their files.

use pgaa_base::config::PostgresSettings;
use pgaa_base::words::strip_byte_order_mark;
use postgres_protocol::password::scram_sha_256;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thiserror::Error;
use zeroize::Zeroizing;

/// The file with the passwords of the sites' roles, beside the owner's password file: a JSON object of roles and verifiers.
pub const SITE_PASSWORDS: &str = "site-passwords";

/// Verifiers by role.
pub type Verifiers = BTreeMap<String, Verifier>;

/// A password's verifier, which PostgreSQL stores instead of it. It has no `Debug`, because it allows guessing offline.
pub struct Verifier(String);

/// Why a file holds no password.
#[derive(Debug, Error)]
pub enum PasswordError {
    /// It can't be read.
    #[error("{0} can't be read: {1}")]
    Unreadable(PathBuf, io::Error),
    /// It has no line, or several.
    #[error("{0} must have one line: the password, or its SCRAM-SHA-256 verifier")]
    NotOneLine(PathBuf),
    /// PostgreSQL would take it for the password itself.
    #[error("the verifier in {0} is damaged; copy it again from pg_authid.rolpassword")]
    Damaged(PathBuf),
    /// The password file of the sites' roles is malformed.
    #[error("{0} must be a JSON object of roles and their passwords or verifiers")]
    MalformedSitePasswords(PathBuf),
    /// The superuser never gets it.
    #[error("{0} is for the role that postgres.owner names, and that is not set")]
    NoOwner(PathBuf),
}

impl Verifier {
    /// Reads a file with a password or a verifier.
    pub fn read(file: &Path) -> Result<Verifier, PasswordError> {
        let text = fs::read_to_string(file).map(Zeroizing::new);
        let text = text.map_err(|error| PasswordError::Unreadable(file.into(), error))?;
        Verifier::parse(&text, file)
    }

    /// Takes a password or a verifier. Errors name `file` as its source.
    pub fn parse(text: &str, file: &Path) -> Result<Verifier, PasswordError> {
        let line = strip_byte_order_mark(text);
        let line = line.trim_end_matches(['\r', '\n']);
        if line.is_empty() || line.contains(['\r', '\n', '\0']) {
            return Err(PasswordError::NotOneLine(file.into()));
        }
        match line.trim().strip_prefix("SCRAM-SHA-256$") {
            None => Ok(Verifier(scram_sha_256(line.as_bytes()))),
            Some(rest) if is_whole(rest) => Ok(Verifier(line.trim().to_owned())),
            Some(_) => Err(PasswordError::Damaged(file.into())),
        }
    }

    /// Reads the configured file, if there is one.
    pub fn configured(settings: &PostgresSettings) -> Result<Option<Verifier>, PasswordError> {
        let mut files = settings.owner_password_files.iter();
        match files.find(|file| file.exists() || !is_default(file)) {
            Some(file) if settings.owner.is_none() => Err(PasswordError::NoOwner(file.clone())),
            file => file.map(|file| Verifier::read(file)).transpose(),
        }
    }

    /// Reads the verifiers of the sites' roles, if their file exists.
    pub fn read_site_passwords(settings: &PostgresSettings) -> Result<Verifiers, PasswordError> {
        let places = settings.owner_password_files.iter();
        let mut files = places.map(|it| it.with_file_name(SITE_PASSWORDS));
        let Some(file) = files.find(|it| it.exists()) else {
            return Ok(Verifiers::new());
        };
        let text = fs::read_to_string(&file).map(Zeroizing::new);
        let text = text.map_err(|error| PasswordError::Unreadable(file.clone(), error))?;
        let by_role: BTreeMap<String, String> = serde_json::from_str(&text)
            .map_err(|_| PasswordError::MalformedSitePasswords(file.clone()))?;
        by_role
            .into_iter()
            .map(|(role, text)| Ok((role, Verifier::parse(&text, &file)?)))
            .collect()
    }

    /// The text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// These may be missing.
fn is_default(file: &Path) -> bool {
    file == Path::new("/etc/pgaa/owner-password") || file.ends_with("pgaa.owner-password")
}

/// `<iterations>:<salt>$<stored key>:<server key>`, with keys of 32 bytes in Base64 (RFC 5803).
fn is_whole(text: &str) -> bool {
    let is_base64 = |part: &str| {
        let digit = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
        !part.is_empty() && part.len().is_multiple_of(4) && part.chars().all(digit)
    };
    let is_key = |key: &str| key.len() == 44 && is_base64(key);
    matches!(*text.split([':', '$']).collect::<Vec<_>>(), [iterations, salt, stored, server]
        if iterations.parse::<u32>().is_ok() && is_base64(salt) && is_key(stored) && is_key(server))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), text).unwrap();
        let read = Verifier::read(file.path());
        read.map(|it| it.0).map_err(|error| error.to_string())
    }

    #[test]
    fn a_password_is_hashed_and_a_verifier_is_kept() {
        let verifier = read("it's a secret\n").unwrap();
        assert!(verifier.starts_with("SCRAM-SHA-256$") && !verifier.contains("secret"));
        assert_eq!(read(&format!("\u{feff}{verifier}\r\n")).unwrap(), verifier);
        let cut = read(&verifier[..verifier.len() - 1]).unwrap_err();
        assert!(cut.contains("damaged"), "{cut}");
        for text in ["", "\n", "one\ntwo\n"] {
            assert!(read(text).unwrap_err().contains("one line"), "{text:?}");
        }
    }
}
