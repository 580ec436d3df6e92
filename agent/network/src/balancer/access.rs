//! Applies the servers' `pg_hba.conf` to a load balancer's clients, because the servers see only the balancer's address.

use super::Balancer;
use ipnet::IpNet;
use pgaa_base::login_rule::{LoginChannel, LoginMethod, LoginRule};
use std::collections::{BTreeMap, BTreeSet};

/// Programs on the balancer's own machine really have its address, so the servers' own rules apply to them.
const OWN_MACHINE: &str = "127.0.0.0/8";

/// The parts of `network` that lie outside `removed`.
fn subtract(network: IpNet, removed: IpNet) -> Vec<IpNet> {
    if removed.contains(&network) {
        Vec::new()
    } else if network.contains(&removed) {
        let halves = network
            .subnets(network.prefix_len() + 1)
            .into_iter()
            .flatten();
        halves.flat_map(|half| subtract(half, removed)).collect()
    } else {
        vec![network]
    }
}

/// A channel, a database and a role. `None` stands for any name that no rule mentions.
type Login<'a> = (LoginChannel, Option<&'a str>, Option<&'a str>);

/// Addresses to which the same rules apply: a rule's network, without the smaller networks of other rules.
struct AddressClass<'a> {
    networks: Vec<IpNet>,
    /// For each login that those rules name, the first such rule's index and method.
    rules: BTreeMap<Login<'a>, (usize, &'a LoginMethod)>,
}

impl<'a> AddressClass<'a> {
    fn all(rules: &'a [LoginRule]) -> Vec<AddressClass<'a>> {
        let networks: BTreeSet<IpNet> = rules.iter().map(|it| it.network.trunc()).collect();
        let class = |network: &IpNet| {
            let smaller = networks
                .iter()
                .filter(|it| *it != network && network.contains(*it));
            let without = |parts: Vec<IpNet>, removed: &IpNet| {
                let rest = parts.into_iter().flat_map(|it| subtract(it, *removed));
                rest.collect()
            };
            let entry = |(place, rule): (usize, &'a LoginRule)| {
                let login = (rule.channel, rule.database.as_deref(), rule.role.as_deref());
                (rule.network.contains(network)).then_some((login, (place, &rule.method)))
            };
            AddressClass {
                networks: smaller.fold(vec![*network], without),
                // The last entry of a key stays in the map.
                rules: rules.iter().enumerate().rev().filter_map(entry).collect(),
            }
        };
        networks.iter().map(class).collect()
    }

    /// What the servers do with this login.
    fn method(&self, (channel, database, role): Login<'a>) -> &'a LoginMethod {
        [
            (database, role),
            (database, None),
            (None, role),
            (None, None),
        ]
        .into_iter()
        .filter_map(|(database, role)| self.rules.get(&(channel, database, role)))
        .min_by_key(|(place, _)| *place)
        .map_or(&LoginMethod::Refusal, |(_, method)| method)
    }

    /// One login of each kind that the rules of these classes tell apart.
    fn logins(classes: &[&AddressClass<'a>]) -> Vec<Login<'a>> {
        let named = || classes.iter().flat_map(|it| it.rules.keys());
        let databases: BTreeSet<_> = named().map(|it| (it.0, it.1)).collect();
        let roles: BTreeSet<_> = named().map(|it| it.2).collect();
        let with_roles = |(channel, database)| roles.iter().map(move |it| (channel, database, *it));
        databases.into_iter().flat_map(with_roles).collect()
    }

    fn admits_anybody(&self) -> bool {
        let mut logins = Self::logins(&[self]).into_iter();
        logins.any(|it| *self.method(it) != LoginMethod::Refusal)
    }

    /// Would a client of this class gain a way to log in, if it had an address of `other`?
    fn would_gain_as(&self, other: &AddressClass<'a>) -> bool {
        Self::logins(&[self, other]).into_iter().any(|login| {
            let (own, borrowed) = (self.method(login), other.method(login));
            own != borrowed && *own != LoginMethod::Trust && *borrowed != LoginMethod::Refusal
        })
    }

    fn overlaps(&self, network: &IpNet) -> bool {
        let mut own = self.networks.iter();
        own.any(|it| it.contains(network) || network.contains(it))
    }
}

/// The networks from which somebody may log in to the servers.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientNetworks {
    /// Those that HAProxy admits.
    pub admitted: Vec<String>,
    /// The networks with fewer rights than the balancer's own address. HAProxy sees neither role nor database, so it can't limit them.
    pub restricted: Vec<String>,
}

impl Balancer {
    /// Decides which clients may use the balancer's address through HAProxy.
    #[must_use]
    pub fn client_networks(&self) -> ClientNetworks {
        let own_machine = Vec::from_iter(OWN_MACHINE.parse::<IpNet>());
        let mut classes = AddressClass::all(&self.rules);
        classes.retain(AddressClass::admits_anybody);
        let is_local =
            |class: &AddressClass| class.networks.iter().all(|it| it.addr().is_loopback());
        let may_be_own = |class: &&AddressClass| match self.own_networks.as_slice() {
            [] => !is_local(class),
            networks => networks.iter().any(|it| class.overlaps(it)),
        };
        let own: Vec<&AddressClass> = classes.iter().filter(may_be_own).collect();
        let (mut admitted, mut restricted) = (own_machine, Vec::new());
        for class in &classes {
            let gains = !is_local(class) && own.iter().any(|it| class.would_gain_as(it));
            let list = if gains {
                &mut restricted
            } else {
                &mut admitted
            };
            list.extend(&class.networks);
        }
        let [admitted, restricted] = [admitted, restricted]
            .map(|it| IpNet::aggregate(&it).iter().map(IpNet::to_string).collect());
        ClientNetworks {
            admitted,
            restricted,
        }
    }

    /// HAProxy's file of the admitted networks.
    #[must_use]
    pub fn clients_file(&self) -> String {
        self.client_networks().admitted.join("\n") + "\n"
    }

    /// PgBouncer's `auth_hba_file`. If the file can't hold a rule's name, an admitting rule is left out, and a refusing one applies to all.
    #[must_use]
    pub fn pooler_rules(&self) -> String {
        let quote = |name: &Option<String>| match name {
            None => Some("all".to_owned()),
            Some(name) if name.contains(super::is_line_break) => None,
            Some(name) => Some(format!("\"{}\"", name.replace('"', "\"\""))),
        };
        let line = |rule: &LoginRule| {
            let admits = matches!(rule.method, LoginMethod::Password | LoginMethod::Trust);
            let [database, role] = [&rule.database, &rule.role]
                .map(|it| quote(it).or((!admits).then(|| "all".to_owned())));
            let method = if admits { "scram-sha-256" } else { "reject" };
            Some(format!(
                "host {} {} {} {method}\n",
                database?,
                role?,
                rule.network.trunc()
            ))
        };
        let usual = self
            .rules
            .iter()
            .filter(|it| it.channel == LoginChannel::APPLICATION_TLS);
        let lines: String = usual.filter_map(line).collect();
        format!(
            "local all all scram-sha-256\nhost all all {OWN_MACHINE} scram-sha-256\nhost all all ::1/128 scram-sha-256\n{lines}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a type, a database, a role, a network and a method. The balancer is 10.0.0.1.
    fn balancer(lines: &[&str]) -> Balancer {
        let rule = |line: &&str| {
            let words: Vec<&str> = line.split(' ').collect();
            let name = |it: &str| (!["all", "replication"].contains(&it)).then(|| it.to_owned());
            LoginRule {
                channel: LoginChannel {
                    has_tls: words[0] == "hostssl",
                    is_replication: words[1] == "replication",
                },
                database: name(words[1]),
                role: name(words[2]),
                network: words[3].parse().unwrap(),
                method: words[4].to_owned().into(),
            }
        };
        Balancer {
            rules: lines.iter().map(rule).collect(),
            own_networks: vec!["10.0.0.1/32".parse().unwrap()],
            ..super::super::tests::three_nodes(|it| it.to_string())
        }
    }

    #[test]
    fn an_earlier_refusal_of_all_roles_takes_its_addresses_out() {
        let balancer = balancer(&[
            "hostssl all a\"b 10.0.0.0/8 reject",
            "hostssl all all 10.0.0.2/32 reject",
            "hostssl all all 10.0.0.1/30 md5",
            "hostssl all x\ny 10.0.0.0/32 md5",
            "hostssl all all 0.0.0.0/0 reject",
            "hostssl all all 10.1.0.0/16 md5",
        ]);
        assert_eq!(
            balancer.clients_file(),
            "10.0.0.0/31\n10.0.0.3/32\n127.0.0.0/8\n"
        );
        assert_eq!(
            Vec::from_iter(balancer.pooler_rules().lines().skip(3).take(4)),
            [
                "host all \"a\"\"b\" 10.0.0.0/8 reject",
                "host all all 10.0.0.2/32 reject",
                "host all all 10.0.0.0/30 scram-sha-256",
                "host all all 0.0.0.0/0 reject"
            ]
        );
    }

    #[test]
    fn haproxy_admits_no_client_that_would_gain_by_its_address() {
        for (line, restricted) in [
            ("hostssl shop report 10.5.0.0/16 md5", "10.5.0.0/16"),
            ("hostssl other all 10.5.0.0/16 md5", "10.5.0.0/16"),
            ("hostssl shop all 10.5.0.0/16 cert", "10.5.0.0/16"),
            ("hostssl all report 10.0.0.2/32 reject", "10.0.0.2/32"),
            ("hostssl shop report 10.0.0.0/31 trust", "10.0.0.2/31"),
            ("hostnossl shop all 10.0.0.0/31 md5", "10.0.0.2/31"),
            ("hostssl replication all 10.0.0.0/31 md5", "10.0.0.2/31"),
            ("hostssl all all 10.5.0.0/16 md5", ""),
            ("hostssl shop report 10.0.0.2/32 trust", ""),
            ("hostssl all report 10.0.0.1/32 reject", ""),
            ("hostssl all report ::1/128 md5", ""),
        ] {
            let networks = balancer(&[line, "hostssl shop all 10.0.0.0/30 md5"]).client_networks();
            assert_eq!(networks.restricted.join(" "), restricted, "{line}");
            let is_admitted = |address: &str| {
                let address: IpNet = address.parse().unwrap();
                let mut all = networks.admitted.iter();
                all.any(|it| it.parse::<IpNet>().unwrap().contains(&address))
            };
            assert!(is_admitted("10.0.0.0/32"), "{line}");
            assert!(restricted.is_empty() || !is_admitted(restricted), "{line}");
        }
    }
}
