//! New keys of a cluster: made by one member, and kept by the others until they take the place of the old
//! ones.
//!
//! Knows nothing of who decides that. Secrets have no `Debug`.

use super::authority::{Authority, AuthorityError};
use super::keyring::{Keyring, KeyringError};
use super::names;
use crate::durable::{self, DurableError};
use pgaa_core::ids::KeyPrint;
use ring::rand::SystemRandom;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Where they are kept, each set in a directory of its own.
const DIRECTORY: &str = "new-keys";

/// New keys can't be made or kept.
#[derive(Debug, Error)]
pub enum KeySetError {
    /// The CA.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The gossip keys.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// The disk.
    #[error("the new keys can't be kept on disk")]
    Durable(#[from] DurableError),
}

/// A CA with its key, and gossip keys.
pub struct KeySet {
    /// The CA.
    pub authority: Authority,
    /// The gossip keys.
    pub keyring: Keyring,
}

fn keys_path(state_dir: &Path, ca: KeyPrint) -> PathBuf {
    let name = data_encoding::HEXLOWER.encode(&ca.0);
    state_dir.join(DIRECTORY).join(name)
}

impl KeySet {
    /// Makes new gossip keys for a cluster that has had these, to go with a new CA.
    pub fn create(authority: Authority, before: &Keyring) -> Result<KeySet, KeySetError> {
        Ok(KeySet {
            authority,
            keyring: before.next(&SystemRandom::new())?,
        })
    }

    /// The fingerprint of the CA's key.
    pub fn fingerprint(&self) -> Result<KeyPrint, KeySetError> {
        let print = names::certified_key(self.authority.ca_der());
        Ok(print.ok_or(AuthorityError::Damaged)?)
    }

    /// Keeps them below `state_dir` until they are needed.
    pub fn store(&self, state_dir: &Path) -> Result<(), KeySetError> {
        let ca = self.fingerprint()?;
        KeySet::mark_pending(state_dir, ca)?;
        let path = keys_path(state_dir, ca);
        self.keyring.store(&path)?;
        self.authority.store(&path)?;
        Ok(())
    }

    /// The keys of this CA, if they are kept below `state_dir`.
    pub fn load(state_dir: &Path, ca: KeyPrint) -> Result<Option<KeySet>, KeySetError> {
        let path = keys_path(state_dir, ca);
        let (authority, keyring) = (Authority::load(&path)?, Keyring::load(&path)?);
        Ok(authority
            .zip(keyring)
            .map(|(authority, keyring)| KeySet { authority, keyring }))
    }

    /// Notes that the keys of this CA are to be taken into use: until [`KeySet::discard`] something remains to be
    /// done.
    pub fn mark_pending(state_dir: &Path, ca: KeyPrint) -> Result<(), DurableError> {
        durable::make_directory(&state_dir.join(DIRECTORY), 0o700)?;
        durable::make_directory(&keys_path(state_dir, ca), 0o700)
    }

    /// Does something remain to be done about the keys of this CA?
    #[must_use]
    pub fn is_marked(state_dir: &Path, ca: KeyPrint) -> bool {
        keys_path(state_dir, ca).exists()
    }

    /// Removes all keys that are kept below `state_dir`.
    pub fn discard_all(state_dir: &Path) -> std::io::Result<()> {
        let directory = state_dir.join(DIRECTORY);
        if directory.exists() {
            std::fs::remove_dir_all(directory)?;
        }
        Ok(())
    }

    /// Removes the keys of this CA, once the cluster uses them, with all that were kept before. Later ones stay:
    /// the members may just be deciding on the next change.
    pub fn discard(state_dir: &Path, ca: KeyPrint) -> std::io::Result<()> {
        let ours = keys_path(state_dir, ca);
        let used = std::fs::metadata(&ours)?.modified()?;
        for kept in std::fs::read_dir(state_dir.join(DIRECTORY))? {
            let kept = kept?;
            if kept.path() == ours || kept.metadata()?.modified()? < used {
                std::fs::remove_dir_all(kept.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_core::ids::ClusterId;
    use pgaa_core::time::Wall;
    use uuid::Uuid;

    #[test]
    fn new_keys_are_kept_until_they_are_used() {
        let directory = tempfile::tempdir().unwrap();
        let before = Keyring::generate(&SystemRandom::new()).unwrap();
        let cluster = ClusterId(Uuid::from_u128(7));
        let ca = || Authority::create(cluster, Wall(1_700_000_000_000)).unwrap();
        let keys = KeySet::create(ca(), &before).unwrap();
        let print = keys.fingerprint().unwrap();
        assert!(KeySet::load(directory.path(), print).unwrap().is_none());
        keys.store(directory.path()).unwrap();
        let loaded = KeySet::load(directory.path(), print).unwrap().unwrap();
        assert!(loaded.keyring == keys.keyring && loaded.fingerprint().unwrap() == print);
        let [old, new] = [&before, &keys.keyring].map(|ring| ring.sealing().unwrap());
        assert!(new.id() != old.id() && new.secret() != old.secret());
        assert!(
            keys.keyring.get(old.id()).is_none(),
            "the old one opens nothing"
        );
        // The next change, while the last one is not finished here.
        let next = KeySet::create(ca(), &keys.keyring).unwrap();
        next.store(directory.path()).unwrap();
        KeySet::discard(directory.path(), print).unwrap();
        assert!(!KeySet::is_marked(directory.path(), print));
        let kept = KeySet::load(directory.path(), next.fingerprint().unwrap()).unwrap();
        assert!(kept.unwrap().keyring == next.keyring);
    }
}
