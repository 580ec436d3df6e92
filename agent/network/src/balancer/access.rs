//! The servers see only a load balancer's address, so it applies their `pg_hba.conf` to its clients itself.

use super::Balancer;
use ipnet::IpNet;
use pgaa_base::login_rule::{LoginMethod, LoginRule};

/// The servers decide on the programs of the balancer's own machine, which have its address.
const OWN_MACHINE: &str = "127.0.0.0/8";

/// The parts of a network outside of another one.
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

impl Balancer {
    /// The networks that HAProxy admits: those from which some role may log in. It can't tell the roles apart.
    pub(super) fn client_networks(&self) -> Vec<String> {
        let mut admitted = Vec::new();
        for (place, rule) in self
            .rules
            .iter()
            .enumerate()
            .filter(|(_, it)| it.method != LoginMethod::Refusal)
        {
            let overrules = |it: &&LoginRule| {
                it.method == LoginMethod::Refusal
                    && (it.role.is_none() || it.role == rule.role)
                    && (it.database.is_none() || it.database == rule.database)
            };
            let rest = |parts: Vec<IpNet>, earlier: &LoginRule| {
                parts
                    .into_iter()
                    .flat_map(|it| subtract(it, earlier.network.trunc()))
                    .collect()
            };
            admitted.extend(
                self.rules[..place]
                    .iter()
                    .filter(overrules)
                    .fold(vec![rule.network.trunc()], rest),
            );
        }
        admitted.extend(OWN_MACHINE.parse::<IpNet>());
        IpNet::aggregate(&admitted)
            .iter()
            .map(IpNet::to_string)
            .collect()
    }

    /// HAProxy's file of those networks.
    #[must_use]
    pub fn clients_file(&self) -> String {
        self.client_networks().join("\n") + "\n"
    }

    /// PgBouncer's `auth_hba_file`. A name that this file can't hold gets no line that admits it, and refuses for all.
    #[must_use]
    pub fn pooler_rules(&self) -> String {
        let quote = |name: &Option<String>| match name {
            None => Some("all".to_owned()),
            Some(name) if name.contains(super::is_line_break) => None,
            Some(name) => Some(format!("\"{}\"", name.replace('"', "\"\""))),
        };
        let line = |rule: &LoginRule| {
            let admits = rule.method == LoginMethod::Password;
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
        let lines: String = self.rules.iter().filter_map(line).collect();
        format!(
            "local all all scram-sha-256\nhost all all {OWN_MACHINE} scram-sha-256\nhost all all ::1/128 scram-sha-256\n{lines}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_refusal_of_all_roles_takes_its_addresses_out() {
        let rule = |role: Option<&str>, network: &str, admits| LoginRule {
            database: None,
            role: role.map(str::to_owned),
            network: network.parse().unwrap(),
            method: if admits {
                LoginMethod::Password
            } else {
                LoginMethod::Refusal
            },
        };
        let balancer = Balancer {
            rules: vec![
                rule(Some("a\"b"), "10.0.0.0/8", false),
                rule(None, "10.0.0.2/32", false),
                rule(None, "10.0.0.1/30", true),
                rule(Some("x\ny"), "10.0.0.0/32", true),
                rule(None, "0.0.0.0/0", false),
                rule(None, "10.1.0.0/16", true),
            ],
            ..super::super::tests::three_nodes(|it| it.to_string())
        };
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
}
