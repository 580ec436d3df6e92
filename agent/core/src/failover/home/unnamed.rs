//! Finds the site of each load balancer that names none when it asks, as the files of 0.5.0 and earlier do.
//!
//! Such a balancer prefers its own site's home, and uses any other site's while its own says no. So while all sites have their own
//! homes, its sessions show its site. The other sites can then refuse it during its site's hand-overs.

use super::members::HomeInputs;
use super::message::HomeKey;
use crate::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A balancer stays this site's for so long without a session here, unless another site has its sessions.
const UNUSED_MAX: Duration = Duration::from_mins(10);

/// Sessions are reported once a second. After this time without a report there are none.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct UnnamedBalancers {
    /// Those of this site, and when each last had a session here.
    own: BTreeMap<IpAddr, Mono>,
    /// Those of other sites.
    foreign: BTreeMap<IpAddr, HomeKey>,
    /// The foreign ones that have sessions here, with the first and the last report of that.
    visiting: BTreeMap<IpAddr, (Mono, Mono)>,
    /// Do all servers answer, and does each site have its own home?
    is_at_rest: bool,
}

impl UnnamedBalancers {
    pub fn new(own: &BTreeSet<IpAddr>, now: Mono) -> UnnamedBalancers {
        UnnamedBalancers {
            own: own.iter().map(|it| (*it, now)).collect(),
            ..UnnamedBalancers::default()
        }
    }

    pub fn update(&mut self, inputs: &HomeInputs<'_>, is_at_rest: bool) {
        let now = inputs.now.mono;
        self.is_at_rest = is_at_rest;
        self.foreign.clear();
        for member in inputs.others.iter().filter(|it| it.site != inputs.me.site) {
            let site = HomeKey::Site(member.site.unwrap_or_default().to_owned());
            self.foreign.extend(
                member
                    .message
                    .site_balancers
                    .iter()
                    .map(|it| (*it, site.clone())),
            );
        }
        self.visiting
            .retain(|_, (_, last)| is_at_rest && now.since(*last) <= REPORT_AGE_MAX);
        // A shorter visit may be a failure of its own site that this node has yet to notice.
        let stays =
            |(first, last): &mut (Mono, Mono)| last.since(*first) > inputs.pace.majority_min();
        for (address, _) in self.visiting.extract_if(.., |_, it| stays(it)) {
            self.own.insert(address, now);
        }
        self.own.retain(|address, used_at| {
            *used_at = if is_at_rest { *used_at } else { now };
            let is_elsewhere = self.foreign.contains_key(address);
            now.since(*used_at)
                <= if is_elsewhere {
                    REPORT_AGE_MAX
                } else {
                    UNUSED_MAX
                }
        });
        self.foreign
            .retain(|address, _| !self.own.contains_key(address));
    }

    /// Do the sessions of this one matter now?
    pub fn is_watched(&self, address: IpAddr) -> bool {
        self.is_at_rest || self.foreign.contains_key(&address)
    }

    /// This one has sessions on this node, which is its own site's home.
    pub fn note_sessions(&mut self, address: IpAddr, now: Mono) {
        if self.foreign.contains_key(&address) {
            self.visiting.entry(address).or_insert((now, now)).1 = now;
        } else if self.is_at_rest {
            self.own.insert(address, now);
        }
    }

    /// Its site, if that is another one.
    pub fn foreign_site(&self, address: IpAddr) -> Option<&HomeKey> {
        self.foreign.get(&address)
    }

    pub fn is_own(&self, address: IpAddr) -> bool {
        self.own.contains_key(&address)
    }

    pub fn own(&self) -> BTreeSet<IpAddr> {
        self.own.keys().copied().collect()
    }
}
