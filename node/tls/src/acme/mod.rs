//! Certificates from an ACME CA, one per domain, validated by HTTP-01.
//!
//! Every node runs [`run`]. When a domain is due, the node whose conditional write takes its lease places the
//! [`order`]; if that node dies, the lease expires. All state is in [`documents`], so any node answers the challenge
//! and serves the certificate.

pub(crate) mod documents;
mod order;
mod transport;

use std::time::Duration;

use protocol::{Revision, document::Document, level::Feature};
use whisp_cluster::{
    documents::Versioned,
    raft::{Groups, PROPOSE_TIMEOUT},
};

use self::{
    documents::{Challenge, DomainState, LEASE, state_key, states},
    transport::RetryAfter,
};
use crate::{
    AcmeConfig, TlsError,
    certificate::{format_time, now},
    cluster::{Cluster, MAX_SLEEP, RETRY_DELAY, delay_until, document, read},
    host_name,
};

const LOG_TARGET: &str = "node::tls::acme";
/// Leaves a third of the lease for storing the outcome.
const ORDER_TIMEOUT: Duration = Duration::from_secs(LEASE as u64 * 2 / 3);
/// Attempts to store a new certificate, which CAs issue only a few times a week.
const STORE_ATTEMPTS: u32 = 8;
const MAX_TOKEN: usize = 256;

/// The response to the HTTP-01 challenge `token`, if one is pending.
///
/// # Errors
/// The store cannot be read.
pub async fn challenge_response(groups: &Groups, token: &str) -> Result<Option<String>, TlsError> {
    if !is_token(token) {
        return Ok(None);
    }
    // Without a leader, the local replica is the best available answer.
    groups.knows_all(PROPOSE_TIMEOUT).await;
    let challenge = document::<Challenge>(groups, token).await?.map(|challenge| challenge.value);
    Ok(challenge.filter(|challenge| challenge.expires >= now()).map(|challenge| challenge.response))
}

fn is_token(text: &str) -> bool {
    (1..=MAX_TOKEN).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

pub(crate) async fn run(mut cluster: Cluster, acme: AcmeConfig) {
    loop {
        let delay = match order_next(&cluster, &acme).await {
            Ok(delay) => delay,
            // Finalizing wakes this task.
            Err(TlsError::NotFinalized(_)) => MAX_SLEEP,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to schedule ACME orders");
                RETRY_DELAY
            }
        };
        cluster.wait(delay).await;
    }
}

/// Orders for the domain that has been due the longest, if any is. Returns the delay until the next call.
async fn order_next(cluster: &Cluster, acme: &AcmeConfig) -> Result<Duration, TlsError> {
    let groups = &cluster.groups;
    groups.require(Feature::Certificates)?;
    let (domains, mut states) = (cluster.domains().await?, states(groups, acme).await?);
    let due_at = |domain: &String| states.get(domain).map_or(0, |state| state.value.next_order);
    let next = domains.iter().map(|domain| (due_at(domain), domain)).min();
    let domain = match next {
        Some((due, domain)) if due <= now() => domain,
        _ => {
            let unwanted = states.iter().filter(|(domain, _)| !domains.contains(*domain));
            for (domain, state) in unwanted.filter(|(_, state)| state.value.is_abandoned(now())).collect::<Vec<_>>() {
                let key = state_key(acme, domain);
                let unchanged = DomainState::unchanged(&key, Some(state.revision));
                groups.write_if(vec![unchanged], vec![DomainState::delete(&key)]).await?;
            }
            return Ok(next.map_or(MAX_SLEEP, |(due, _)| delay_until(due, now())));
        }
    };

    let key = state_key(acme, domain);
    let (revision, state) = split(states.remove(domain));
    let state = state.leased(now());
    let Some(lease) = groups.write_if(vec![DomainState::unchanged(&key, revision)], vec![state.put(&key)]).await?
    else {
        // Another node took the lease; its write wakes this task.
        return Ok(RETRY_DELAY);
    };
    tracing::info!(target: LOG_TARGET, %domain, directory = %acme.directory, "ordering a certificate");
    let retry_after = RetryAfter::default();
    let ordered = tokio::time::timeout(ORDER_TIMEOUT, order::order(cluster, acme, domain, retry_after.clone())).await;
    match ordered.unwrap_or_else(|_| Err(TlsError::Order(format!("the CA did not finish within {ORDER_TIMEOUT:?}")))) {
        Ok(issued) => {
            store_certificate(groups, &key, &issued).await?;
            tracing::info!(target: LOG_TARGET, %domain, renewal = %format_time(issued.next_order), "certificate issued");
        }
        Err(error) => {
            let state = state.failed(&error.to_string(), *retry_after.lock(), now());
            tracing::error!(target: LOG_TARGET, "{}", state.problem(domain).unwrap_or_default());
            // A failure must not overwrite the outcome of a later order.
            groups.write_if(vec![DomainState::unchanged(&key, Some(lease))], vec![state.put(&key)]).await?;
        }
    }
    delete_expired_challenges(groups).await?;
    Ok(Duration::ZERO)
}

/// Stores a certificate even if the lease has expired meanwhile: any new certificate is as good as another.
async fn store_certificate(groups: &Groups, key: &str, state: &DomainState) -> Result<(), TlsError> {
    let mut attempts = 1;
    loop {
        match groups.write_if(Vec::new(), vec![state.put(key)]).await {
            Ok(_) => return Ok(()),
            Err(error) if attempts == STORE_ATTEMPTS => return Err(error.into()),
            Err(_) => attempts += 1,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Removes the challenges of orders that timed out or whose node died.
async fn delete_expired_challenges(groups: &Groups) -> Result<(), TlsError> {
    let challenges = read(groups, |groups| Ok(groups.documents::<Challenge>("")?)).await?;
    let expired = challenges.iter().filter(|(_, challenge)| challenge.value.expires < now());
    let deletions: Vec<_> = expired.map(|(token, _)| Challenge::delete(token)).collect();
    if !deletions.is_empty() {
        groups.write_if(Vec::new(), deletions).await?;
    }
    Ok(())
}

/// Makes `domain` due now.
pub(crate) async fn request_renewal(cluster: &Cluster, domain: &str) -> Result<(), TlsError> {
    let groups = &cluster.groups;
    let Some(acme) = &cluster.config.acme else {
        return Err(TlsError::Refused("ACME is off on this node; see `tls.acme` in the configuration".to_owned()));
    };
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    groups.require(Feature::Certificates)?;
    let domains = cluster.domains().await?;
    let Some(domain) = host_name(domain).filter(|domain| domains.contains(domain)) else {
        return Err(TlsError::Refused(format!(
            "ACME does not manage {domain:?}: it is neither in tls.acme.domains nor a granted domain, or a certificate \
             file covers it"
        )));
    };
    let key = state_key(acme, &domain);
    let (revision, state) = split(document(groups, &key).await?);
    if state.is_leased && state.next_order > now() {
        return Err(TlsError::Refused(format!("an order for {domain} is in progress")));
    }
    let state = DomainState { next_order: now(), ..state };
    let written = groups.write_if(vec![DomainState::unchanged(&key, revision)], vec![state.put(&key)]).await?;
    written.map(drop).ok_or(TlsError::Contended)
}

fn split(stored: Option<Versioned<DomainState>>) -> (Option<Revision>, DomainState) {
    stored.map_or_else(Default::default, |stored| (Some(stored.revision), stored.value))
}
