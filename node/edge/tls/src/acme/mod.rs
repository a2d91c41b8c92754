//! Certificates from an ACME CA, one per domain, validated by HTTP-01.
//!
//! Every node runs [`run`]. When a domain is due, the node whose conditional write takes its lease places the
//! [`order`]; if that node dies, the lease expires. All state is in [`documents`], so any node answers the challenge
//! and serves the certificate. [`schedule`] chooses the next domain, within the CA's [`limits`], and
//! [`renewal_info`] lets the CA bring a renewal forward.

mod account;
pub(crate) mod documents;
mod limits;
mod order;
mod renewal_info;
mod retries;
pub(crate) mod schedule;
mod transport;

use std::time::Duration;

use protocol::{Revision, command::MetaTxn, document::Document};
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT};

use self::{
    documents::{Challenge, DomainState, LEASE, key_at_ca},
    limits::{Limit, OrderOutcome},
    schedule::{NextStep, Schedule},
    transport::LastFault,
};
use crate::{
    AcmeConfig, TlsError,
    certificate::{format_time, now},
    cluster::{Cluster, RETRY_DELAY, delay_until, document, read},
    host_name,
};

/// Leaves a third of the lease for storing the outcome.
const ORDER_TIMEOUT: Duration = Duration::from_secs(LEASE as u64 * 2 / 3);
/// Attempts to store the outcome of an order. CAs issue a certificate only a few times a week.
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

pub(crate) async fn run(cluster: Cluster, acme: AcmeConfig) {
    tokio::join!(place_orders(cluster.clone(), &acme), renewal_info::follow(&cluster, &acme));
}

async fn place_orders(mut cluster: Cluster, acme: &AcmeConfig) {
    loop {
        let delay = match order_next(&cluster, acme).await {
            Ok(delay) => delay,
            Err(error) => {
                tracing::warn!(%error, "failed to schedule ACME orders");
                RETRY_DELAY
            }
        };
        cluster.wait(delay).await;
    }
}

/// Orders for the next domain, if one is due. Returns the delay until the next call.
async fn order_next(cluster: &Cluster, acme: &AcmeConfig) -> Result<Duration, TlsError> {
    let schedule = Schedule::read(cluster, acme).await?;
    match schedule.next_step(now()) {
        NextStep::Order(domain) => order_under_lease(cluster, acme, &schedule, domain).await,
        NextStep::WaitUntil(due) => {
            let txn = schedule.clean_up(now());
            if !txn.ops.is_empty() {
                write(&cluster.groups, txn).await?;
            }
            Ok(delay_until(due, now()))
        }
    }
}

async fn order_under_lease(
    cluster: &Cluster,
    acme: &AcmeConfig,
    schedule: &Schedule<'_>,
    domain: &str,
) -> Result<Duration, TlsError> {
    let (groups, key) = (&cluster.groups, key_at_ca(acme, domain));
    let (txn, state) = schedule.lease(domain, now());
    let Some(lease) = write(groups, txn).await? else {
        // Another node took the lease or a token; its write wakes this task.
        return Ok(RETRY_DELAY);
    };
    tracing::info!(%domain, directory = %acme.directory, "ordering a certificate");
    let (last_fault, mut may_be_issued) = (LastFault::default(), false);
    let replaces = state.issued.as_ref().and_then(|issued| renewal_info::identifier(&issued.chain));
    let ordering = Box::pin(order::order(cluster, acme, domain, replaces, &last_fault, &mut may_be_issued));
    let ordered = tokio::time::timeout(ORDER_TIMEOUT, ordering).await;
    let limits = schedule.limits(domain);
    match ordered.unwrap_or_else(|_| Err(TlsError::Order(format!("the CA did not finish within {ORDER_TIMEOUT:?}")))) {
        Ok(issued) => {
            store_certificate(groups, &key, &issued).await?;
            tracing::info!(%domain, renewal = %format_time(issued.next_order), "certificate issued");
            settle(cluster, acme, &limits, OrderOutcome::Issued { renew_at: issued.next_order }).await?;
        }
        Err(error) => {
            let (error, retry_after) = (error.to_string(), last_fault.lock().retry_after);
            let state = state.failed(&error, retry_after, now());
            tracing::error!("{}", state.problem(domain, state.next_order).unwrap_or_default());
            // A failure must not overwrite the outcome of a later order.
            groups.write_if(vec![DomainState::unchanged(&key, Some(lease))], vec![state.put(&key)]).await?;
            let outcome = match may_be_issued {
                true => OrderOutcome::Unknown,
                false => OrderOutcome::Failed { error: &error, retry_at: retry_after.map(|_| state.next_order) },
            };
            settle(cluster, acme, &limits, outcome).await?;
        }
    }
    delete_expired_challenges(groups).await?;
    Ok(Duration::ZERO)
}

/// Returns an order's unused tokens. A write with an unknown outcome is not repeated, which could return them twice.
async fn settle(
    cluster: &Cluster,
    acme: &AcmeConfig,
    limits: &[Limit<'_>],
    outcome: OrderOutcome<'_>,
) -> Result<(), TlsError> {
    for _ in 0..STORE_ATTEMPTS {
        cluster.groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let txn = Schedule::read(cluster, acme).await?.settle(limits, outcome);
        if txn.ops.is_empty() || write(&cluster.groups, txn).await?.is_some() {
            return Ok(());
        }
    }
    Err(TlsError::Contended)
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
    let schedule = Schedule::read(cluster, acme).await?;
    let Some(domain) = host_name(domain).filter(|domain| schedule.names.contains_key(domain)) else {
        return Err(TlsError::Refused(format!(
            "ACME does not manage {domain:?}: it is not in tls.acme.domains, a granted domain or the full name of a \
             claimed label, or a certificate file covers it"
        )));
    };
    if schedule.is_in_progress(&domain, now()) {
        return Err(TlsError::Refused(format!("an order for {domain} is in progress")));
    }
    if let Some(obstacle) = schedule.obstacle(&domain, now()) {
        return Err(TlsError::Refused(obstacle));
    }
    write(groups, schedule.make_due(&domain, now())).await?.map(drop).ok_or(TlsError::Contended)
}

async fn write(groups: &Groups, txn: MetaTxn) -> Result<Option<Revision>, TlsError> {
    Ok(groups.write_if(txn.conditions, txn.ops).await?)
}
