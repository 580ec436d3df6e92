//! The inputs of one step, and the questions about the members that all decisions share.

use super::HomePace;
use super::message::{HomeKey, HomeMessage, HomeView, Standing, Tenure};
use crate::cluster::record::HomeAnnouncement;
use crate::ids::NodeId;
use crate::quorum::is_majority;
use crate::time::{Mono, Now};
use std::collections::BTreeSet;

/// How much of a member's commits this node has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CaughtUp {
    /// This node has applied all that the member had committed at this time.
    pub with_server: Option<Mono>,
    /// This node has applied all changes of the member that any node had received at this time. The member's server didn't answer then.
    pub with_received: Option<Mono>,
}

/// One member, as the deciding node sees it.
#[derive(Debug, Clone, Copy)]
pub struct HomeMember<'a> {
    /// The node's ID.
    pub node: NodeId,
    /// The ordinal: the lowest comes first.
    pub ordinal: u16,
    /// Its server's site; `None` for a witness.
    pub site: Option<&'a str>,
    /// Does its agent answer? The deciding node does.
    pub is_heard: bool,
    /// Does its server fail the deciding node's probes?
    pub is_sick: bool,
    /// Does this member report that a lease decides the home that is being considered? The keeper sets this field for each home in turn.
    pub is_enforced: bool,
    /// Its last message.
    pub message: &'a HomeMessage,
    /// The home section of its member record.
    pub announcement: HomeAnnouncement,
    /// How much of its commits the deciding node has applied.
    pub caught_up: CaughtUp,
}

impl HomeMember<'_> {
    /// Is it one of the nodes that this home prefers?
    pub(super) fn is_preferred(&self, key: &HomeKey) -> bool {
        match key {
            HomeKey::Mesh => self.site.is_some(),
            HomeKey::Site(name) => self.site == Some(name),
        }
    }

    pub(super) fn standing(&self) -> Standing {
        if self.is_enforced {
            Standing::Enforced
        } else {
            self.message.standing
        }
    }

    pub(super) fn view(&self, key: &HomeKey) -> HomeView {
        self.message.homes.get(key).copied().unwrap_or_default()
    }

    /// The tenure of this home that the member's record has. See [`HomeAnnouncement::mesh`].
    pub(super) fn announced(&self, key: &HomeKey) -> Option<Tenure> {
        let term = match key {
            HomeKey::Mesh => self.announcement.mesh,
            HomeKey::Site(_) => self.announcement.site,
        };
        (term > 0 && self.is_preferred(key)).then_some(Tenure {
            term,
            ordinal: self.ordinal,
            node: self.node,
        })
    }

    /// Does it report a server that runs, so that its exact position can be read?
    pub(super) fn has_server(&self) -> bool {
        let standing = self.standing();
        let runs = standing.can_serve() || standing == Standing::Unable;
        self.is_heard && runs && !self.is_sick
    }

    /// Has the deciding node applied the member's commits from before `time`? If the member's server is down, the commits that any node has
    /// received are enough.
    pub(super) fn is_applied_as_of(&self, time: Mono) -> bool {
        self.caught_up.with_server >= Some(time)
            || !self.has_server() && self.caught_up.with_received >= Some(time)
    }
}

/// All that one step depends on.
#[derive(Debug, Clone, Copy)]
pub struct HomeInputs<'a> {
    /// The time.
    pub now: Now,
    /// The pace of the pings.
    pub pace: HomePace,
    /// The deciding node. Its message is not read.
    pub me: HomeMember<'a>,
    /// Whether applications can write here.
    pub standing: Standing,
    /// The homes that a lease decides.
    pub enforced: &'a BTreeSet<HomeKey>,
    /// The other members.
    pub others: &'a [HomeMember<'a>],
}

impl<'a> HomeInputs<'a> {
    pub(super) fn everyone(&self) -> impl Iterator<Item = &HomeMember<'a>> + Clone {
        self.others.iter().chain([&self.me])
    }

    pub(super) fn other(&self, node: NodeId) -> Option<&HomeMember<'a>> {
        self.others.iter().find(|it| it.node == node)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = &HomeMember<'a>> + Clone {
        self.others.iter().filter(|it| it.is_heard)
    }

    pub(super) fn heard_servers(&self) -> impl Iterator<Item = &HomeMember<'a>> + Clone {
        self.heard().filter(|it| it.site.is_some())
    }

    pub(super) fn hears_all_servers(&self) -> bool {
        let mut servers = self.others.iter().filter(|it| it.site.is_some());
        servers.all(|it| it.is_heard)
    }

    /// Do more than half of the servers run, counting this node's?
    pub(super) fn has_most_servers(&self) -> bool {
        let servers = self.others.iter().filter(|it| it.site.is_some());
        let running = servers.clone().filter(|it| it.has_server()).count();
        is_majority(running + 1, servers.count() + 1)
    }

    /// Do more than half of the members that `counts` selects answer?
    pub(super) fn hears_most(&self, counts: impl Fn(&HomeMember<'_>) -> bool) -> bool {
        let members = self.everyone().filter(|it| counts(it));
        let heard = members.clone().filter(|it| it.is_heard).count();
        is_majority(heard, members.count())
    }

    /// Do the members that `counts` selects have a quorum that answers?
    ///
    /// A quorum is more than half of them, or exactly half including the member with the lowest ordinal. So one of two nodes can continue
    /// alone.
    pub(super) fn has_quorum(&self, counts: impl Fn(&HomeMember<'_>) -> bool) -> bool {
        let members = self.everyone().filter(|it| counts(it));
        let heard = members.clone().filter(|it| it.is_heard).count();
        let first = members.clone().min_by_key(|it| (it.ordinal, it.node));
        self.hears_most(&counts)
            || 2 * heard == members.count() && first.is_some_and(|it| it.is_heard)
    }
}
