//! Answers other nodes' founding requests.

use super::machine::{Founding, Promise};
use super::obstacle::{FoundingObstacle, candidate_rank};
use super::{Ballot, DataHeld, Hello, Request, Response};
use crate::cluster::roster::Decree;
use crate::ids::NodeId;
use crate::policy::FoundingSet;
use crate::time::Mono;

/// Bound on the ballots that are remembered, whatever others say. Forgetting one costs at most a
/// promise to a candidacy that is over, which its candidate releases when it hears of it.
const SEEN_MAX: usize = 256;

impl Founding {
    /// Answers a question that `from` asked, as the connection proved. When the second value is
    /// true, [`Founding::durable`] must be on disk, and [`Founding::note_saved`] called, before the
    /// answer is sent; if it can't be written, no answer may be sent.
    pub fn answer_request(
        &mut self,
        now: Mono,
        from: NodeId,
        request: &Request,
    ) -> (Response, bool) {
        let response = match request {
            Request::Hello(hello) => {
                self.book.observe(now, &self.me, from, hello);
                Response::Hello(self.hello())
            }
            Request::AskPromise { hello, ballot } => {
                self.book.observe(now, &self.me, from, hello);
                match self.may_promise(now, from, hello, *ballot) {
                    Ok(()) => {
                        self.promise(hello, *ballot);
                        Response::Promised { ballot: *ballot }
                    }
                    Err((holder, reason)) => Response::PromiseHeld { holder, reason },
                }
            }
            Request::ReleasePromise { candidate, ballot } => {
                if *candidate == from {
                    self.void_promise(*candidate, *ballot);
                }
                Response::Released
            }
            Request::Decree(decree) => match self.may_accept_decree(from, decree) {
                Ok(()) => {
                    self.accept_decree(decree);
                    Response::Accepted
                }
                Err(reason) => Response::PromiseHeld {
                    holder: self.me.node,
                    reason,
                },
            },
        };
        (response, self.unsaved)
    }

    /// Says why not, and who has the promise.
    fn may_promise(
        &self,
        now: Mono,
        from: NodeId,
        requester: &Hello,
        ballot: Ballot,
    ) -> Result<(), (NodeId, String)> {
        let mine = |reason: String| Err((self.me.node, reason));
        if requester.node != from || from == self.me.node {
            return mine("a node asks for itself".to_owned());
        }
        if let Some(cluster) = self.cluster() {
            return mine(format!("is a member of cluster {cluster}"));
        }
        if self.me.data == DataHeld::Rows {
            return mine(
                "its database has rows, so only this node itself can form the cluster".to_owned(),
            );
        }
        if !self.is_compatible(requester) || !self.is_of_the_set(requester) {
            return mine(
                "the requesting node is not among the founding nodes that are configured here"
                    .to_owned(),
            );
        }
        if self.lacks_backup(requester) {
            return mine(
                "votes only for a node that has restored the backup (restore.target_time), or has run the init scripts"
                    .to_owned(),
            );
        }
        let obstacles = self.obstacles(now);
        if let Some(obstacle) = obstacles.iter().find(|obstacle| obstacle.forbids_promise()) {
            return mine(obstacle.text());
        }
        self.is_not_given(requester, ballot)
    }

    /// Is the promise free for this ballot?
    fn is_not_given(&self, requester: &Hello, ballot: Ballot) -> Result<(), (NodeId, String)> {
        if let Some(held) = &self.durable.promise {
            if held.candidate != requester.node {
                return Err((
                    held.candidate,
                    format!("has voted for {} ({})", held.name, held.at),
                ));
            }
            let moved = held.at != requester.endpoints.grpc;
            if moved && held.ballot.generation == ballot.generation {
                let text = FoundingObstacle::Twin {
                    name: requester.name.to_string(),
                    at: [held.at, requester.endpoints.grpc],
                };
                return Err((
                    held.candidate,
                    format!("{}; or restart its agent", text.text()),
                ));
            }
            if held.ballot == ballot {
                return Ok(());
            }
        }
        if self
            .durable
            .seen
            .get(&requester.node)
            .is_some_and(|seen| *seen >= ballot)
        {
            let reason = "the request is older than an earlier one; if this lasts, the other machine was \
                 reset to an earlier state";
            return Err((self.me.node, reason.to_owned()));
        }
        if self.candidacy.is_some() && candidate_rank(&self.me) < candidate_rank(requester) {
            return Err((
                self.me.node,
                "is a candidate itself, and has priority".to_owned(),
            ));
        }
        Ok(())
    }

    fn is_of_the_set(&self, requester: &Hello) -> bool {
        match &self.set {
            FoundingSet::Any => true,
            FoundingSet::Addresses(addresses) => addresses.iter().any(|at| {
                *at == requester.endpoints.grpc || self.book.node_at(*at) == Some(requester.node)
            }),
        }
    }

    /// Gives the promise. A candidacy of our own ends with it, and what others promised us is
    /// released as soon as they say so.
    fn promise(&mut self, requester: &Hello, ballot: Ballot) {
        let promise = Promise {
            candidate: requester.node,
            ballot,
            name: requester.name.clone(),
            at: requester.endpoints.grpc,
        };
        self.candidacy = None;
        self.durable.seen.insert(requester.node, ballot);
        self.unsaved |= self.durable.promise.as_ref() != Some(&promise);
        self.durable.promise = Some(promise);
    }

    /// Voids the promise to a candidate for this ballot or an earlier one. The ballot is remembered, so that a delayed
    /// request is recognised.
    pub(super) fn void_promise(&mut self, candidate: NodeId, ballot: Ballot) {
        let held = self.durable.promise.as_ref();
        let voided = held.is_some_and(|p| p.candidate == candidate && p.ballot <= ballot);
        if voided {
            self.durable.promise = None;
        }
        let seen = self
            .durable
            .seen
            .get(&candidate)
            .copied()
            .unwrap_or_default();
        let news = ballot > seen && self.durable.seen.len() < SEEN_MAX;
        if news {
            self.durable.seen.insert(candidate, ballot);
        }
        self.unsaved |= voided || news;
    }

    /// A decree is a fact: it was minted with this node's promise, and refusing can't undo it,
    /// while obeying makes this node answer as a member, which stops every other candidate. So a
    /// node obeys whatever it has promised since (an operator may have released its promise),
    /// unless it already belongs to another cluster or rows have come into its tables.
    fn may_accept_decree(&self, from: NodeId, decree: &Decree) -> Result<(), String> {
        if decree.founder != from || decree.cluster_name != self.me.cluster_name {
            return Err(
                "the decree is not from its founder, or is for another cluster name".to_owned(),
            );
        }
        if let Some(ours) = self.cluster() {
            return if ours == decree.cluster {
                Ok(())
            } else {
                Err(format!(
                    "is a member of cluster {ours}, and {} is another: two clusters never merge; \
                     empty one side's nodes and let them join the other",
                    decree.cluster
                ))
            };
        }
        if decree.member(self.me.node).is_none() {
            return Err("is not named in the decree".to_owned());
        }
        match self.me.data {
            DataHeld::Empty => Ok(()),
            DataHeld::Unknown => Err("its PostgreSQL has not been checked yet".to_owned()),
            DataHeld::Rows => Err(
                "its tables have received rows since it voted; empty them, and it joins".to_owned(),
            ),
        }
    }

    fn accept_decree(&mut self, decree: &Decree) {
        if self.cluster().is_some() {
            return;
        }
        self.durable.decree = Some(decree.clone());
        self.durable.promise = None;
        self.candidacy = None;
        self.unsaved = true;
    }
}
