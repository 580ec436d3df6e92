//! Fetches the CA's key, renews and reloads certificates, and shares the join tokens.

use crate::state::agent::AgentState;
use crate::state::context::ClusterContext;
use anyhow::bail;
use log::{debug, warn};
use pgaa_base::events::EventKind;
use pgaa_base::trust::{Authority, names};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::deadline::Backoff;
use pgaa_core::ids::NodeId;
use pgaa_network::peer::PairingQuestion;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The delay before a reload of the certificates that has failed is retried.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

/// The interval at which the certificate and the CA are checked.
const TRUST_PERIOD: Duration = Duration::from_secs(5);

/// How soon a node that has just become a member asks for the CA's key; each time it gets none
/// it waits twice as long.
const AUTHORITY_SOON: Backoff = Backoff {
    min: Duration::from_millis(250),
    max: TRUST_PERIOD,
};

/// Fetches the CA's key as soon as this node may hold it, renews its certificate at two thirds of its lifetime, and
/// shares each change of the tokens.
pub async fn maintain_certificates(node: Arc<ClusterContext>) {
    let (mut pause, mut retries) = (AUTHORITY_SOON.min, 0);
    loop {
        let changed = tokio::select! {
            () = node.trust.tokens_changed() => true,
            () = node.clocks.pulse(pause) => false,
        };
        if node.cluster.has_departed() {
            pause = TRUST_PERIOD;
            continue;
        }
        if changed {
            for (member, address) in node.cluster.others() {
                share_tokens(&node, member, address).await;
            }
        }
        let stage = node.cluster.lifecycle().stage;
        if node.trust.holds_authority() {
            pause = TRUST_PERIOD;
        } else if matches!(stage, Stage::Founding | Stage::Ready) {
            // Until another member holds it, the founder's loss is the end of all enrolling.
            fetch_authority(&node).await;
            retries += 1;
            pause = AUTHORITY_SOON.after(retries);
        } else {
            (pause, retries) = (AUTHORITY_SOON.min, 0);
        }
        let renamed = || {
            let names = names::reached_by(&node.credentials.current().certificate);
            node.trust.holds_authority()
                && node.address().is_some()
                && names != super::keys::own_names(&node)
        };
        if (node.credentials.needs_renewal(node.clocks.wall()) || renamed())
            && let Err(error) = renew_certificate(&node).await
        {
            warn!("the certificate could not be renewed yet: {error:#}");
        }
    }
}

async fn fetch_authority(node: &ClusterContext) {
    for (member, address) in node.cluster.others() {
        match node.peers.authority(member, address).await {
            Ok(answer) => match Authority::from_parts(&answer.key_pkcs8, &answer.ca_der) {
                Ok(authority) => {
                    if let Err(error) = authority.store(&node.settings.paths.state_dir) {
                        warn!("the CA's key could not be stored: {error}");
                        return;
                    }
                    // First it must know which tokens are good, and for whom.
                    share_tokens(node, member, address).await;
                    node.trust.set_authority(authority);
                    let text = "this node can enrol others now: it holds the CA's key";
                    node.record_event(EventKind::Authority, text);
                    return;
                }
                Err(error) => warn!("{} sent a CA that can't be used: {error}", member.short()),
            },
            Err(error) => debug!("{} did not give the CA's key: {error}", member.short()),
        }
    }
}

/// Sends the tokens to the members, which need them to enrol nodes.
async fn share_tokens(node: &ClusterContext, member: NodeId, address: SocketAddr) {
    match node
        .peers
        .exchange_tokens(member, address, &node.trust.tokens.share())
        .await
    {
        Ok(theirs) => {
            if let Err(error) = node.trust.tokens.merge(&theirs) {
                warn!("the join tokens could not be stored: {error}");
            }
        }
        Err(error) => debug!("{} did not share its join tokens: {error}", member.short()),
    }
}

/// A new certificate for the same key: from the CA here, or by enrolling again.
async fn renew_certificate(node: &ClusterContext) -> anyhow::Result<()> {
    let Some(cluster) = node.credentials.cluster() else {
        bail!("there is none to renew")
    };
    let issued = node.trust.with_authority(|authority| {
        let certificate = super::keys::issue_own_certificate(node, authority)?;
        anyhow::Ok((certificate, authority.ca_der().clone()))
    });
    if let Some(issued) = issued {
        let (certificate, ca) = issued?;
        node.credentials
            .install(cluster, certificate.into(), vec![ca])?;
        return report_renewal(node);
    }
    let csr = node.credentials.csr()?;
    let Some(hello) = node.hello() else {
        bail!("the database is not prepared")
    };
    for (_, address) in node.cluster.others() {
        let request = PairingQuestion::Enrol {
            is_mesh_lost: false,
            hello: hello.clone(),
            csr_der: csr.clone(),
        };
        if let Ok((_, pgaa_network::peer::PairingAnswer::Enrolled(enrolled))) =
            node.formation.pairing.request(address, request).await
        {
            let ca = vec![enrolled.ca_der.into()];
            node.credentials
                .install(cluster, enrolled.certificate_der.into(), ca)?;
            return report_renewal(node);
        }
    }
    bail!("no member could be asked")
}

fn report_renewal(node: &AgentState) -> anyhow::Result<()> {
    node.record_event(
        EventKind::CertificateRenewed,
        "the node's certificate was renewed",
    );
    Ok(())
}

/// Has PostgreSQL read certificate and CA again whenever they were replaced.
pub async fn reload_certificates(node: Arc<AgentState>) {
    let mut installed = node.credentials.follow();
    loop {
        if installed.changed().await.is_err() {
            return std::future::pending().await;
        }
        while let Err(error) = node.postgres.instance.reload_conf().await {
            debug!("PostgreSQL can't load the new certificate yet: {error}");
            sleep(RELOAD_DELAY).await;
        }
    }
}
