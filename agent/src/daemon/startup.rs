//! Opens the durable state and puts the agent together.

use super::cluster::keys;
use super::state::agent::{Node, NodeParts};
use super::state::backups::Backups;
use super::state::cluster::Knowledge;
use super::state::join_lease::Leases;
use super::state::member_votes::MemberVotes;
use super::state::misconfigured::Misconfigured;
use super::state::schema_votes::Votes;
use super::state::store::Store;
use crate::backup::PgBackRest;
use crate::clock::Clocks;
use crate::config::Settings;
use crate::durable;
use crate::events::Events;
use crate::peer::{PairingClient, Peers};
use crate::postgres::Postgres;
use crate::restore::found;
use crate::trust::keyring::Keyring;
use crate::trust::{Authority, Credentials, Identity, JoinToken, TokenId, Tokens};
use anyhow::{Context, bail};
use log::warn;
use pgaa_core::founding::{DataHeld, Founding, Hello};
use pgaa_core::ids::DataEpoch;
use pgaa_core::record::Endpoints;
use pgaa_core::restore::found::Role;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// Opens everything durable and puts the node together.
pub fn assemble(settings: Settings, clocks: Clocks) -> anyhow::Result<Node> {
    let directory = settings.paths.state_dir.clone();
    durable::make_directory(&directory, 0o700)?;
    not_on_the_way(&directory)?;
    let identity = Identity::open(&directory)?;
    let store = Store::new(&directory);
    let credentials = Arc::new(Credentials::open(&directory, identity.node(), clocks)?);
    let tokens = Tokens::open(&directory)?;
    let knowledge = Knowledge::load(identity.node(), store.clone())?;
    let known = knowledge.with_roster(keys::known_keys);
    let member = known.is_some();
    credentials.know(known.unwrap_or_default());
    let (token, token_file) = join_token(&settings, &tokens, member, clocks)?.unzip();
    let founding = Founding::restore(
        first_hello(&settings, &identity),
        &settings.policy,
        store.founding()?,
    );
    let pairing = PairingClient::new(
        Arc::clone(&credentials),
        settings.policy.cluster_name.clone(),
        token,
    );
    Ok(Node::new(NodeParts {
        token_file,
        clocks,
        events: Events::open(&directory),
        peers: Peers::new(Arc::clone(&credentials)),
        pairing,
        postgres: Arc::new(Postgres::new(&settings)),
        authority: Authority::load(&directory)?,
        keyring: Keyring::load(&directory)?,
        leases: Leases::open(&directory)?,
        votes: Votes::open(&directory, clocks.mono())?,
        member_votes: MemberVotes::open(&directory)?,
        backups: Backups::new(PgBackRest::new(&settings)),
        founding,
        knowledge,
        tokens,
        credentials,
        store,
        identity,
        settings,
    }))
}

/// With one half of the old mesh and one of the new a node must not speak.
fn not_on_the_way(state_dir: &Path) -> anyhow::Result<()> {
    let Some(journey) = found::under_way(state_dir)? else {
        return Ok(());
    };
    let command = match journey.role {
        Role::Founder => "pgaa-agent cluster restore --yes",
        Role::Joiner => "pgaa-agent cluster restore --join --yes",
    };
    let text = format!("this node is on its way into a new mesh; end that first: {command}");
    Err(Misconfigured(anyhow::anyhow!(text)).into())
}

/// The configured join token. A member needs it no more: it goes on without.
fn join_token(
    settings: &Settings,
    tokens: &Tokens,
    member: bool,
    clocks: Clocks,
) -> anyhow::Result<Option<(JoinToken, (TokenId, PathBuf))>> {
    let adopted = configured_token(settings).and_then(|(token, path)| {
        tokens.adopt(&token, clocks.wall())?;
        let id = token.id.clone();
        Ok((token, (id, path)))
    });
    match adopted {
        Ok(token) => Ok(Some(token)),
        Err(error) if member => {
            warn!("{error:#}; this node is a member already and goes on without");
            Ok(None)
        }
        Err(error) => Err(Misconfigured(error.context("the join token can't be used")).into()),
    }
}

/// The join token from the first of the configured files that exists, and that file.
fn configured_token(settings: &Settings) -> anyhow::Result<(JoinToken, PathBuf)> {
    for path in &settings.token_files {
        if let Some(bytes) = durable::read(path)? {
            let text = zeroize::Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
            let token = JoinToken::parse(text.trim())
                .with_context(|| format!("{} holds no valid join token", path.display()))?;
            return Ok((token, path.clone()));
        }
    }
    let places: Vec<String> = settings
        .token_files
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    bail!(
        "there is no join token in {}: put one there (`pgaa-agent token create` on a member \
         prints one), then: systemctl restart pgaa-agent",
        places.join(" or ")
    )
}

/// What is known of this node before PostgreSQL was looked at.
fn first_hello(settings: &Settings, identity: &Identity) -> Hello {
    let address = settings
        .network
        .advertise
        .unwrap_or(settings.network.listen);
    let network = &settings.network;
    Hello {
        node: identity.node(),
        name: settings.node.name.clone(),
        cluster_name: settings.policy.cluster_name.clone(),
        endpoints: Endpoints {
            grpc: SocketAddr::new(address, network.grpc_port),
            gossip: SocketAddr::new(address, network.gossip_port),
            postgres: SocketAddr::new(address, settings.postgres.port),
        },
        generation: identity.generation(),
        epoch: DataEpoch(Uuid::nil()),
        system_identifier: 0,
        expect: settings.policy.expect,
        data: DataHeld::Unknown,
        cluster: None,
        enrols: false,
        promised: None,
        known: Vec::new(),
    }
}
