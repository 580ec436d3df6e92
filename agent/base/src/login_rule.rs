//! The lines of `pg_hba.conf`, as a load balancer needs them.

use ipnet::IpNet;

/// One database, role and network of a line in `pg_hba.conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginRule {
    /// `None` for all.
    pub database: Option<String>,
    /// `None` for all.
    pub role: Option<String>,
    /// The clients' addresses.
    pub network: IpNet,
    /// What the line does with them.
    pub method: LoginMethod,
}

/// The kinds of authentication methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginMethod {
    /// `reject`
    Refusal,
    /// The role's own password suffices.
    Password,
    /// One that only the server can check, such as `cert` or `ldap`.
    Other,
}
