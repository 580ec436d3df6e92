//! The join tokens this node knows: kept in `tokens.json`, merged between members.
//!
//! A token's facts only ever tighten (revoked stays revoked, the earlier expiry holds, counts
//! grow), so merging what two members know needs no order. Must not decide who may enrol.

use super::token::{JoinToken, NoRandomness, Secret, TokenId};
use crate::durable::{self, DiskMutex, DurableError};
use parking_lot::MutexGuard;
use pgaa_core::ids::NodeId;
use pgaa_core::time::Wall;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// How many tokens are kept at most. A person makes a handful.
pub const TOKENS_MAX: usize = 256;

/// How long a founding token is good after the founding for the machines that are expected.
pub const OUTLIVES_FOUNDING: Duration = Duration::from_secs(24 * 60 * 60);

/// The limit of a token that an operator has created for any number of machines. `None` would mean that the token only fills vacancies.
const ANY_NUMBER: u32 = u32::MAX;

/// A change to the tokens was refused.
#[derive(Debug, Error)]
pub enum TokensError {
    /// It could not be made durable.
    #[error("the tokens can't be kept on disk")]
    Durable(#[from] DurableError),
    /// No random numbers.
    #[error("no token can be made")]
    Random(#[from] NoRandomness),
    /// Nobody knows it.
    #[error("there is no token {0}; `pgaa-agent token list` shows the existing ones")]
    Unknown(TokenId),
    /// The same id with another secret.
    #[error(
        "token {0} is known with another secret: give the token in the token file another id, \
         or make one with `pgaa-agent token create`"
    )]
    OtherSecret(TokenId),
    /// Too many.
    #[error("{TOKENS_MAX} tokens are kept already; revoke some: `pgaa-agent token list`")]
    TooMany,
}

/// Why a token can't be used.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum TokenRefused {
    /// This node has never heard of it.
    #[error("this node does not know the token")]
    Unknown,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token was revoked.
    #[error("the token was revoked")]
    Revoked,
    /// It was for so many machines, and they have joined.
    #[error("the token is used up: it has admitted its maximum number of machines")]
    UsedUp,
}

/// A token's state, which members also exchange.
#[derive(Clone, Serialize, Deserialize)]
pub struct TokenEntry {
    /// The secret part.
    pub secret: Secret,
    /// When it came to be here.
    pub created_at: Wall,
    /// When it ends; `None` until the founding for a founding token.
    pub expires_at: Option<Wall>,
    /// Taken back?
    pub revoked: bool,
    /// 1 for each machine that was enrolled with it, 0 for one that is expected. Tokens of format 4 have instead
    /// how many machines each member has enrolled.
    pub uses: BTreeMap<NodeId, u64>,
    /// How many machines it is for; `None` for the user-data's token, which fills vacancies.
    #[serde(default)]
    pub machines_max: Option<u32>,
}

/// The machines that the token file's token admits once the cluster is founded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The nodes that found the cluster.
    pub members: BTreeSet<NodeId>,
    /// How many machines may join with it, these among them; `None` for any number.
    pub machines_max: Option<u32>,
    /// How long it is valid.
    pub ttl: Duration,
}

impl TokenEntry {
    /// How many machines were enrolled with it.
    fn machines(&self) -> usize {
        let counts = self
            .uses
            .values()
            .map(|count| usize::try_from(*count).unwrap_or(usize::MAX));
        match self.machines_max {
            Some(_) => counts.filter(|count| *count > 0).count(),
            None => counts.fold(0, usize::saturating_add),
        }
    }

    /// May this machine use it? Without one: may any further machine?
    fn check_usable(&self, now: Wall, machine: Option<NodeId>) -> Result<(), TokenRefused> {
        if self.revoked {
            return Err(TokenRefused::Revoked);
        }
        if self.expires_at.is_some_and(|end| end <= now) {
            return Err(TokenRefused::Expired);
        }
        // One that was enrolled may have lost the answer, and asks again.
        let known = machine.is_some_and(|machine| self.uses.contains_key(&machine));
        let full = |max| self.uses.len() >= usize::try_from(max).unwrap_or(usize::MAX);
        if !known && self.machines_max.is_some_and(full) {
            return Err(TokenRefused::UsedUp);
        }
        Ok(())
    }

    /// Tightens this entry by what another member knows. Returns whether anything changed.
    fn merge(&mut self, other: &TokenEntry) -> bool {
        let mut changed = other.revoked && !self.revoked;
        self.revoked |= other.revoked;
        let earlier = stricter_limit(self.expires_at, other.expires_at);
        changed |= earlier != self.expires_at;
        self.expires_at = earlier;
        let fewer = stricter_limit(self.machines_max, other.machines_max);
        changed |= fewer != self.machines_max;
        self.machines_max = fewer;
        for (member, count) in &other.uses {
            changed |= !self.uses.contains_key(member);
            let known = self.uses.entry(*member).or_default();
            changed |= count > known;
            *known = (*known).max(*count);
        }
        changed
    }
}

/// The stricter of two limits, each of which may be missing.
fn stricter_limit<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

/// One line of `token list`: everything but the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TokenListing {
    /// The id.
    pub id: TokenId,
    /// When it came to be on this node.
    pub created_at: Wall,
    /// When it ends; `None` for a founding token before the founding.
    pub expires_at: Option<Wall>,
    /// Machines enrolled with it.
    pub uses: usize,
    /// How many it is for; `None` for any number.
    pub machines_max: Option<u32>,
    /// Why it can't be used, when it can't.
    #[serde(skip)]
    pub refused: Option<TokenRefused>,
}

/// The tokens of this node.
pub struct Tokens {
    path: PathBuf,
    entries: DiskMutex<BTreeMap<TokenId, TokenEntry>>,
}

impl Tokens {
    /// Reads the tokens in `state_dir`.
    pub fn open(state_dir: &Path) -> Result<Tokens, DurableError> {
        let path = state_dir.join("tokens.json");
        let entries = durable::read_json(&path)?.unwrap_or_default();
        Ok(Tokens {
            path,
            entries: DiskMutex::new(entries),
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TokenId, TokenEntry>> {
        self.entries.lock()
    }

    /// Applies `change` to a copy, makes it durable, and only then believes it.
    fn change<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<TokenId, TokenEntry>) -> Result<T, TokensError>,
    ) -> Result<T, TokensError> {
        let mut entries = self.lock();
        let mut changed = entries.clone();
        let result = change(&mut changed)?;
        if changed.len() > TOKENS_MAX {
            return Err(TokensError::TooMany);
        }
        durable::write_json(&self.path, &changed)?;
        *entries = changed;
        Ok(result)
    }

    /// Makes a token that ends `ttl` from now, or when so many machines have joined with it.
    pub fn create(
        &self,
        now: Wall,
        ttl: Duration,
        machines_max: Option<u32>,
    ) -> Result<JoinToken, TokensError> {
        let token = JoinToken::mint()?;
        self.add(&token, now, ttl, machines_max.or(Some(ANY_NUMBER)))?;
        Ok(token)
    }

    /// Stores a new token. Without `machines_max` it only fills vacancies.
    pub fn add(
        &self,
        token: &JoinToken,
        now: Wall,
        ttl: Duration,
        machines_max: Option<u32>,
    ) -> Result<(), TokensError> {
        let entry = TokenEntry {
            secret: token.secret.clone(),
            created_at: now,
            expires_at: Some(time_after(now, ttl)),
            revoked: false,
            uses: BTreeMap::new(),
            machines_max,
        };
        self.change(|entries| {
            entries.insert(token.id.clone(), entry);
            Ok(())
        })
    }

    /// A known token, with its secret.
    #[must_use]
    pub fn token(&self, id: &TokenId) -> Option<JoinToken> {
        let secret = self.lock().get(id)?.secret.clone();
        Some(JoinToken {
            id: id.clone(),
            secret,
        })
    }

    /// Takes over the token of the token file. It has no end until the founding gives it one
    /// (`founded`): machines may be switched on days apart. A token that is known already keeps
    /// what is known of it.
    pub fn adopt(&self, token: &JoinToken, now: Wall) -> Result<(), TokensError> {
        match self.lock().get(&token.id) {
            Some(known) if known.secret.matches(&token.secret) => return Ok(()),
            Some(_) => return Err(TokensError::OtherSecret(token.id.clone())),
            None => {}
        }
        let entry = TokenEntry {
            secret: token.secret.clone(),
            created_at: now,
            expires_at: None,
            revoked: false,
            uses: BTreeMap::new(),
            machines_max: None,
        };
        self.change(|entries| {
            entries.insert(token.id.clone(), entry);
            Ok(())
        })
    }

    /// The cluster is founded: tokens without an end get theirs, and are for the expected machines.
    pub fn note_founded(&self, now: Wall, expected: &Expected) -> Result<(), TokensError> {
        if self.lock().values().all(|entry| entry.expires_at.is_some()) {
            return Ok(());
        }
        self.change(|entries| {
            let endless = |entry: &&mut TokenEntry| entry.expires_at.is_none();
            for entry in entries.values_mut().filter(endless) {
                entry.expires_at = Some(time_after(now, expected.ttl));
                entry.machines_max = stricter_limit(entry.machines_max, expected.machines_max);
                for member in &expected.members {
                    entry.uses.entry(*member).or_default();
                }
            }
            Ok(())
        })
    }

    /// All tokens, without their secrets.
    #[must_use]
    pub fn list(&self, now: Wall) -> Vec<TokenListing> {
        let listing = |(id, entry): (&TokenId, &TokenEntry)| TokenListing {
            id: id.clone(),
            created_at: entry.created_at,
            expires_at: entry.expires_at,
            uses: entry.machines(),
            machines_max: entry.machines_max.filter(|it| *it != ANY_NUMBER),
            refused: entry.check_usable(now, None).err(),
        };
        self.lock().iter().map(listing).collect()
    }

    /// Takes a token back, for ever.
    pub fn revoke(&self, id: &TokenId) -> Result<(), TokensError> {
        self.change(|entries| {
            let entry = entries
                .get_mut(id)
                .ok_or_else(|| TokensError::Unknown(id.clone()))?;
            entry.revoked = true;
            Ok(())
        })
    }

    /// Takes all tokens back: somebody may know them who must not.
    pub fn revoke_all(&self) -> Result<(), TokensError> {
        self.change(|entries| {
            for entry in entries.values_mut() {
                entry.revoked = true;
            }
            Ok(())
        })
    }

    /// Forgets all tokens, with their secrets.
    pub fn erase(&self) -> Result<(), TokensError> {
        if self.lock().is_empty() {
            return Ok(());
        }
        self.change(|entries| {
            entries.clear();
            Ok(())
        })
    }

    /// The secret of a token that this machine may use now.
    pub fn find(&self, id: &TokenId, machine: NodeId, now: Wall) -> Result<Secret, TokenRefused> {
        let entries = self.lock();
        let entry = entries.get(id).ok_or(TokenRefused::Unknown)?;
        entry.check_usable(now, Some(machine))?;
        Ok(entry.secret.clone())
    }

    /// Does this token only fill vacancies, because it has no limit of machines?
    #[must_use]
    pub fn only_fills_vacancies(&self, id: &TokenId) -> bool {
        let entries = self.lock();
        entries.get(id).is_none_or(|it| it.machines_max.is_none())
    }

    /// Counts an enrolment of this machine.
    pub fn count_use(&self, id: &TokenId, machine: NodeId) -> Result<(), TokensError> {
        self.change(|entries| {
            let entry = entries
                .get_mut(id)
                .ok_or_else(|| TokensError::Unknown(id.clone()))?;
            let count = entry.uses.entry(machine).or_default();
            *count = (*count).max(1);
            Ok(())
        })
    }

    /// Everything that is known, for another member.
    #[must_use]
    pub fn share(&self) -> BTreeMap<TokenId, TokenEntry> {
        self.lock().clone()
    }

    /// Joins what another member knows. Returns whether anything changed. An id that is known
    /// with another secret is passed over: neither side can tell which is the right one.
    pub fn merge(&self, theirs: &BTreeMap<TokenId, TokenEntry>) -> Result<bool, TokensError> {
        let mut merged = self.share();
        let mut changed = false;
        for (id, entry) in theirs {
            let full = merged.len() >= TOKENS_MAX;
            match merged.get_mut(id) {
                Some(known) if known.secret.matches(&entry.secret) => changed |= known.merge(entry),
                Some(_) => {}
                None if full => {}
                None => {
                    merged.insert(id.clone(), entry.clone());
                    changed = true;
                }
            }
        }
        if changed {
            self.change(|entries| {
                *entries = merged;
                Ok(())
            })?;
        }
        Ok(changed)
    }
}

fn time_after(now: Wall, by: Duration) -> Wall {
    Wall(
        now.0
            .saturating_add(i64::try_from(by.as_millis()).unwrap_or(i64::MAX)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use uuid::Uuid;

    const NOW: Wall = Wall(1_700_000_000_000);
    const DAY: Duration = Duration::from_secs(86_400);
    const MACHINE: NodeId = NodeId(Uuid::from_u128(9));

    fn expected(ttl: Duration) -> Expected {
        Expected {
            members: BTreeSet::from([MACHINE]),
            machines_max: None,
            ttl,
        }
    }

    fn store() -> (tempfile::TempDir, Tokens) {
        let directory = tempfile::tempdir().unwrap();
        let tokens = Tokens::open(directory.path()).unwrap();
        (directory, tokens)
    }

    #[test]
    fn tokens_survive_a_restart_in_a_private_file() {
        let (directory, tokens) = store();
        let token = tokens.create(NOW, DAY, None).unwrap();
        let again = Tokens::open(directory.path()).unwrap();
        assert!(
            again
                .find(&token.id, MACHINE, NOW)
                .unwrap()
                .matches(&token.secret)
        );
        let meta = std::fs::metadata(directory.path().join("tokens.json")).unwrap();
        assert_eq!(meta.permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn expired_revoked_and_unknown_tokens_are_told_apart() {
        let (_directory, tokens) = store();
        let token = tokens.create(NOW, DAY, None).unwrap();
        let refused = |at| tokens.find(&token.id, MACHINE, at).err();
        assert_eq!(refused(NOW), None);
        assert_eq!(refused(time_after(NOW, DAY)), Some(TokenRefused::Expired));
        tokens.revoke(&token.id).unwrap();
        assert_eq!(refused(NOW), Some(TokenRefused::Revoked));
        let other = TokenId::new("other").unwrap();
        assert_eq!(
            tokens.find(&other, MACHINE, NOW).err(),
            Some(TokenRefused::Unknown)
        );
        assert!(matches!(
            tokens.revoke(&other),
            Err(TokensError::Unknown(_))
        ));
    }

    #[test]
    fn a_founding_token_ends_a_day_after_the_founding() {
        let (_directory, tokens) = store();
        let token = JoinToken::mint().unwrap();
        tokens.adopt(&token, NOW).unwrap();
        tokens.adopt(&token, NOW).unwrap();
        let month = time_after(NOW, 30 * DAY);
        assert!(tokens.find(&token.id, MACHINE, month).is_ok());
        tokens
            .note_founded(month, &expected(OUTLIVES_FOUNDING))
            .unwrap();
        tokens
            .note_founded(time_after(month, DAY), &expected(OUTLIVES_FOUNDING))
            .unwrap();
        assert_eq!(
            tokens
                .find(&token.id, MACHINE, time_after(month, DAY))
                .err(),
            Some(TokenRefused::Expired)
        );
        let forged = JoinToken {
            id: token.id.clone(),
            secret: Secret::random().unwrap(),
        };
        assert!(matches!(
            tokens.adopt(&forged, NOW),
            Err(TokensError::OtherSecret(_))
        ));
    }

    #[test]
    fn a_token_ends_when_the_expected_machines_have_joined() {
        let (_directory, tokens) = store();
        let token = JoinToken::mint().unwrap();
        tokens.adopt(&token, NOW).unwrap();
        let [founder, late, next] = [1, 2, 3].map(|n| NodeId(Uuid::from_u128(n)));
        let expected = Expected {
            members: BTreeSet::from([founder, MACHINE]),
            machines_max: Some(3),
            ttl: DAY,
        };
        tokens.note_founded(NOW, &expected).unwrap();
        let refused = |machine| tokens.find(&token.id, machine, NOW).err();
        assert_eq!(refused(late), None);
        tokens.count_use(&token.id, late).unwrap();
        assert_eq!(refused(next), Some(TokenRefused::UsedUp));
        // One that lost the answer asks again, and so does one that comes late but was expected.
        assert_eq!((refused(late), refused(MACHINE)), (None, None));
        let listing = &tokens.list(NOW)[0];
        assert_eq!(
            (listing.uses, listing.refused),
            (1, Some(TokenRefused::UsedUp))
        );
    }

    #[test]
    fn merging_tightens_in_any_order() {
        let (_one, a) = store();
        let (_two, b) = store();
        let token = JoinToken::mint().unwrap();
        let (left, right) = (NodeId(Uuid::from_u128(1)), NodeId(Uuid::from_u128(2)));
        for tokens in [&a, &b] {
            tokens.adopt(&token, NOW).unwrap();
        }
        a.count_use(&token.id, left).unwrap();
        a.note_founded(NOW, &expected(DAY)).unwrap();
        b.count_use(&token.id, right).unwrap();
        b.count_use(&token.id, right).unwrap();
        b.revoke(&token.id).unwrap();
        let before = a.share();
        assert!(a.merge(&b.share()).unwrap());
        assert!(b.merge(&before).unwrap());
        assert!(!b.merge(&a.share()).unwrap());
        for tokens in [&a, &b] {
            let listing = &tokens.list(NOW)[0];
            assert_eq!(
                (listing.uses, listing.refused),
                (2, Some(TokenRefused::Revoked))
            );
            assert_eq!(listing.expires_at, Some(time_after(NOW, DAY)));
        }
    }

    #[test]
    fn another_secret_under_a_known_id_changes_nothing() {
        let (_directory, tokens) = store();
        let token = tokens.create(NOW, DAY, None).unwrap();
        let mut theirs = tokens.share();
        let entry = theirs.get_mut(&token.id).unwrap();
        entry.secret = Secret::random().unwrap();
        entry.revoked = true;
        assert!(!tokens.merge(&theirs).unwrap());
        assert!(tokens.find(&token.id, MACHINE, NOW).is_ok());
    }
}
