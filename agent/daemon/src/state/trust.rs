//! Join tokens, the CA and the gossip keys.

use anyhow::Context;
use log::warn;
use parking_lot::Mutex;
use pgaa_base::trust::keyring::Keyring;
use pgaa_base::trust::{Authority, TokenId, Tokens};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{KeyPrint, NodeId};
use std::collections::BTreeMap;
use std::path::PathBuf;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};

pub struct TrustState {
    /// The join tokens.
    pub tokens: Tokens,
    /// The token that this machine was given, and the file it is in.
    pub token_file: Option<(TokenId, PathBuf)>,
    /// The CA, on nodes that hold it.
    authority: Mutex<Option<Authority>>,
    vouched: watch::Sender<bool>,
    keyring: watch::Sender<Option<Keyring>>,
    /// Notified when a token was created, used or revoked here.
    tokens_changed: Notify,
    /// Notified when the members have decided on new keys.
    keys_changed: Notify,
}

impl TrustState {
    pub fn new(
        tokens: Tokens,
        token_file: Option<(TokenId, PathBuf)>,
        authority: Option<Authority>,
        keyring: Option<Keyring>,
    ) -> Self {
        Self {
            tokens,
            token_file,
            authority: Mutex::new(authority),
            keyring: watch::Sender::new(keyring),
            vouched: Default::default(),
            tokens_changed: Default::default(),
            keys_changed: Default::default(),
        }
    }

    /// Does this node hold the CA?
    #[must_use]
    pub fn holds_authority(&self) -> bool {
        self.with_authority(|_| ()).is_some()
    }

    /// Uses the CA, where this node holds it.
    pub fn with_authority<T>(&self, work: impl FnOnce(&Authority) -> T) -> Option<T> {
        let authority = self.authority.lock();
        authority.as_ref().map(work)
    }

    /// Takes the CA.
    pub fn set_authority(&self, authority: Authority) {
        let mut held = self.authority.lock();
        *held = Some(authority);
    }

    /// Forgets the CA, and returns it.
    pub fn take_authority(&self) -> Option<Authority> {
        self.authority.lock().take()
    }

    /// The gossip keys.
    pub fn keys(&self) -> anyhow::Result<Keyring> {
        self.keyring
            .borrow()
            .clone()
            .context("this node has no gossip keys yet")
    }

    /// Counts the use of a token; a count that can't be kept is no reason to refuse a member.
    pub fn count_token(&self, token: &TokenId, machine: NodeId) {
        if let Err(error) = self.tokens.count_use(token, machine) {
            warn!("the use of a join token could not be counted: {error}");
        }
        self.notify_tokens_changed();
    }

    /// May this node speak for its identity? Not before a member has checked whether another machine does.
    pub fn watch_vouched(&self) -> watch::Receiver<bool> {
        self.vouched.subscribe()
    }

    pub fn set_vouched(&self, vouched: bool) {
        self.vouched.send_replace(vouched);
    }

    /// The gossip keys, once this node is a member.
    pub fn watch_keyring(&self) -> watch::Receiver<Option<Keyring>> {
        self.keyring.subscribe()
    }

    pub fn set_keyring(&self, keyring: Option<Keyring>) {
        self.keyring.send_replace(keyring);
    }

    pub fn notify_tokens_changed(&self) {
        self.tokens_changed.notify_one();
    }

    pub fn tokens_changed(&self) -> Notified<'_> {
        self.tokens_changed.notified()
    }

    pub fn notify_keys_changed(&self) {
        self.keys_changed.notify_one();
    }

    pub fn keys_changed(&self) -> Notified<'_> {
        self.keys_changed.notified()
    }
}

/// The own keys of members and removed nodes, by which they are known whatever else changes.
#[must_use]
pub fn known_keys(roster: &Roster) -> BTreeMap<NodeId, KeyPrint> {
    let removed = roster.tombstones.iter();
    let removed = removed.filter_map(|(node, tombstone)| Some((*node, tombstone.key?)));
    let records = roster.all_records();
    let keys = records.filter_map(|record| Some((record.node, record.key?)));
    keys.chain(removed).collect()
}
