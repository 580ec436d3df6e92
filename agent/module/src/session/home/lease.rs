//! The server's side of the home's lease: see `docs/design/home-lease.md`. Pure; the simulation runs this file too.
//!
//! Times are milliseconds of the server's monotonic clock.

/// More than `cluster.max_nodes` allows.
const VOTERS_MAX: usize = 64;

/// The number of the mesh's home.
pub const MESH: u64 = 0;

/// The number of a site's home. It must equal `SiteId::of` in `pgaa-core`.
pub fn site_number(name: &[u8]) -> u64 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    name.iter().fold(0xcbf2_9ce4_8422_2325, add)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Phase {
    /// The term is over on this server, for good.
    #[default]
    Closed = 0,
    /// Elected, and catching up. Voters renew, but nobody writes.
    Prepared = 1,
    Open = 2,
    /// Transactions that have begun may commit; new ones are read-only.
    Draining = 3,
}

#[derive(Clone, Copy, Default)]
struct Grant {
    voter: u128,
    /// Is the voter a member, as far as this server's agent knows?
    counts: bool,
    /// Is the voter also a server in this server's site?
    is_local: bool,
    from: u64,
    until: u64,
}

#[derive(Clone, Copy)]
pub struct Lease {
    term: u64,
    phase: Phase,
    /// When the phase ends by itself, so that an agent that dies between two phases blocks no election.
    deadline: u64,
    /// Is the electorate of this term the servers of this server's site, instead of all members?
    is_of_site: bool,
    /// The time until which a majority backs this server.
    valid_until: u64,
    grants: [Grant; VOTERS_MAX],
}

impl Default for Lease {
    fn default() -> Lease {
        Lease {
            term: 0,
            phase: Phase::Closed,
            deadline: 0,
            is_of_site: false,
            valid_until: 0,
            grants: [Grant::default(); VOTERS_MAX],
        }
    }
}

impl Lease {
    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn phase(&self, now: u64) -> Phase {
        if now < self.deadline {
            self.phase
        } else {
            Phase::Closed
        }
    }

    pub fn has_majority(&self, now: u64) -> bool {
        now < self.valid_until
    }

    /// The term in which a transaction that begins now may write.
    pub fn writable_term(&self, now: u64) -> Option<u64> {
        (self.phase(now) == Phase::Open && self.has_majority(now)).then_some(self.term)
    }

    /// May a transaction that was admitted in `term` write, commit, and be acknowledged?
    pub fn covers(&self, term: u64, now: u64) -> bool {
        term == self.term && self.phase(now) >= Phase::Open && self.has_majority(now)
    }

    /// Enters a phase until `deadline`, or stays in it. A term passes through its phases once, and terms only rise. `is_of_site` takes
    /// effect only when the term begins.
    pub fn enter(
        &mut self,
        (term, is_of_site): (u64, bool),
        phase: Phase,
        deadline: u64,
        now: u64,
    ) {
        let current = self.phase(now);
        let begins = term > self.term && phase <= Phase::Prepared;
        let continues = term == self.term
            && (phase == Phase::Closed || current != Phase::Closed && phase >= current);
        if begins {
            self.is_of_site = is_of_site;
            for grant in &mut self.grants {
                (grant.from, grant.until) = (0, 0);
            }
            self.count_grants();
        }
        if begins || continues {
            (self.term, self.phase, self.deadline) = (term, phase, deadline);
        }
    }

    /// Sets the other members that vote. `local` lists the voters that are servers in this server's site.
    pub fn set_voters(&mut self, voters: &[u128], local: &[u128]) {
        for grant in &mut self.grants {
            grant.counts = voters.contains(&grant.voter);
        }
        for voter in voters {
            if let Some(grant) = self.slot(*voter) {
                (grant.counts, grant.is_local) = (true, local.contains(voter));
            }
        }
        self.count_grants();
    }

    /// Replaces a voter's grant, unless it has made a later one. Returns whether the grant counts, which that of a joining node doesn't yet.
    pub fn grant(&mut self, voter: u128, from: u64, length: u64) -> bool {
        if let Some(grant) = self.slot(voter).filter(|grant| from >= grant.from) {
            (grant.from, grant.until) = (from, from.saturating_add(length));
        }
        self.count_grants();
        self.grants.iter().any(|it| it.voter == voter && it.counts)
    }

    fn slot(&mut self, voter: u128) -> Option<&mut Grant> {
        if let Some(index) = self.grants.iter().position(|grant| grant.voter == voter) {
            return self.grants.get_mut(index);
        }
        let spare = self.grants.iter_mut().filter(|grant| !grant.counts);
        let oldest = spare.min_by_key(|grant| grant.until)?;
        *oldest = Grant {
            voter,
            ..Grant::default()
        };
        Some(oldest)
    }

    /// The rule is that of `Electorate::has_quorum` in `pgaa-core`.
    fn count_grants(&mut self) {
        let (of_mesh, _) = self.backed_until(|_| true);
        self.valid_until = if self.is_of_site {
            let (by_most, by_half) = self.backed_until(|grant| grant.is_local);
            by_most.max(by_half.min(of_mesh))
        } else {
            of_mesh
        };
    }

    /// Returns two times: until when more than half of the voters that `votes` selects back this server, and until when at least half do.
    /// This server counts as one vote that never expires.
    fn backed_until(&self, votes: impl Fn(&Grant) -> bool) -> (u64, u64) {
        let counted = self.grants.iter().filter(|it| it.counts && votes(it));
        let mut ends: Vec<u64> = counted.map(|it| it.until).chain([u64::MAX]).collect();
        ends.sort_unstable();
        (ends[(ends.len() - 1) / 2], ends[ends.len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(voters: &[u128]) -> Lease {
        let mut lease = Lease::default();
        lease.set_voters(voters, &[]);
        lease.enter((7, false), Phase::Prepared, 100, 0);
        lease.enter((7, false), Phase::Open, u64::MAX, 0);
        lease
    }

    #[test]
    fn more_than_half_of_all_members_must_back_the_server() {
        for (others, needed) in [(0, 0), (1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            let voters: Vec<u128> = (1..=others).collect();
            let mut lease = open(&voters);
            assert!(!lease.grant(99, 0, 50));
            for voter in 1..=needed {
                assert_eq!(lease.writable_term(10), None, "{voter} of {others}");
                lease.grant(voter, 0, 50);
            }
            assert_eq!(lease.writable_term(49), Some(7));
            assert_eq!(lease.writable_term(50).is_some(), others == 0);
        }
    }

    #[test]
    fn a_site_decides_alone_and_the_mesh_breaks_its_tie() {
        let holds = |local: &[u128], backers: &[u128]| {
            let mut lease = Lease::default();
            lease.set_voters(&[1, 2, 3], local);
            lease.enter((7, true), Phase::Prepared, 100, 0);
            assert!(backers.iter().all(|it| lease.grant(*it, 0, 50)));
            lease.has_majority(10)
        };
        assert!(holds(&[], &[]) && holds(&[1], &[1]) && holds(&[1], &[2, 3]));
        assert!(!holds(&[1], &[2]) && !holds(&[1, 2], &[3]));
    }

    #[test]
    fn a_closed_term_never_opens_again() {
        let mut lease = open(&[]);
        lease.enter((7, false), Phase::Draining, 20, 10);
        assert!(lease.covers(7, 19) && lease.writable_term(19).is_none());
        for (term, phase) in [(7, Phase::Open), (7, Phase::Prepared), (8, Phase::Open)] {
            lease.enter((term, false), phase, u64::MAX, 20);
            assert_eq!(lease.phase(20), Phase::Closed);
        }
    }

    #[test]
    fn a_delayed_grant_replaces_no_later_one() {
        let mut lease = open(&[1]);
        lease.grant(1, 20, 10);
        lease.grant(1, 10, 1000);
        assert!(!lease.covers(7, 30));
    }
}
