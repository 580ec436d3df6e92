//! The lines of `pg_hba.conf`, as a load balancer needs them.

use ipnet::IpNet;

/// One channel, database, role and network of a line in `pg_hba.conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginRule {
    /// The kind of connection.
    pub channel: LoginChannel,
    /// `None` for all.
    pub database: Option<String>,
    /// `None` for all.
    pub role: Option<String>,
    /// The clients' addresses.
    pub network: IpNet,
    /// What the line does with them.
    pub method: LoginMethod,
}

/// The properties of a connection that select a line, apart from its names and address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginChannel {
    /// Does it use TLS?
    pub has_tls: bool,
    /// Is it for physical replication?
    pub is_replication: bool,
}

impl LoginChannel {
    /// An application's connection with TLS.
    pub const APPLICATION_TLS: LoginChannel = LoginChannel {
        has_tls: true,
        is_replication: false,
    };
}

/// The kinds of authentication methods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginMethod {
    /// `reject`
    Refusal,
    /// `trust`
    Trust,
    /// The role's own password suffices.
    Password,
    /// A method that only the server can check, such as `cert` or `ldap`, with its options.
    Other(String),
}

impl From<String> for LoginMethod {
    /// Takes a method's name, followed by its options if it has any.
    fn from(method: String) -> LoginMethod {
        match method.as_str() {
            "reject" => LoginMethod::Refusal,
            "trust" => LoginMethod::Trust,
            "password" | "md5" | "scram-sha-256" => LoginMethod::Password,
            _ => LoginMethod::Other(method),
        }
    }
}
