//! One order, from the account to the certificate (RFC 8555). Each step can be repeated after a lost response.

use std::{collections::BTreeSet, time::Duration};

use instant_acme::{
    AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use protocol::document::Document;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};

use super::{
    ORDER_TIMEOUT,
    account::ClusterAccount,
    documents::{Challenge, DomainState, LEASE},
    is_token,
    retries::Retries,
    transport::{LastFault, Transport, problem_type},
};
use crate::{AcmeConfig, TlsError, certificate::now, cluster::Cluster};

const POLLING: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).backoff(1.5).timeout(ORDER_TIMEOUT);

/// Returns the state of `domain` with its new certificate. Sets `may_be_issued` once the CA may have issued one.
pub(super) async fn order(
    cluster: &Cluster,
    acme: &AcmeConfig,
    domain: &str,
    replaces: Option<CertificateIdentifier<'static>>,
    last_fault: &LastFault,
    may_be_issued: &mut bool,
) -> Result<DomainState, TlsError> {
    let account = ClusterAccount { cluster, acme, transport: Transport::new(acme, last_fault.clone())? };
    let mut retries = Retries::new(last_fault.clone());
    let mut order = place(&account, domain, replaces, &retries).await?;
    retries.is_placed = true;
    validate(cluster, &mut order, &mut retries).await?;
    let (request, key) = signing_request(domain)?;
    while let Err(error) = finalize(&mut order, &request, may_be_issued).await {
        retries.after(error).await?;
    }
    loop {
        match order.poll_certificate(&POLLING).await {
            Ok(chain) => return DomainState::issued(domain, chain, &key, &cluster.key, now()),
            Err(error) => retries.after(error.into()).await?,
        }
    }
}

/// Names the certificate that the order `replaces`, if the CA accepts that (RFC 9773).
async fn place(
    account: &ClusterAccount<'_>,
    domain: &str,
    replaces: Option<CertificateIdentifier<'static>>,
    retries: &Retries,
) -> Result<Order, TlsError> {
    let identifiers = [Identifier::Dns(domain.to_owned())];
    if let Some(previous) = replaces {
        match submit(account, &NewOrder::new(&identifiers).replaces(previous), retries.clone()).await {
            // CAs refuse in many ways, such as for a certificate of another account.
            Err(error) if !retries.is_paused() => {
                tracing::debug!(%domain, %error, "ordering without naming the previous certificate");
            }
            placed => return placed,
        }
    }
    let request = NewOrder::new(&identifiers);
    match submit(account, &request, retries.clone()).await {
        // Test CAs lose their accounts from time to time.
        Err(error) if problem_type(&error) == Some("accountDoesNotExist") => account.forget().await?,
        placed => return placed,
    }
    submit(account, &request, retries.clone()).await
}

async fn submit(account: &ClusterAccount<'_>, request: &NewOrder<'_>, mut retries: Retries) -> Result<Order, TlsError> {
    let account = loop {
        match account.open().await {
            Ok(account) => break account,
            Err(error) => retries.after(error).await?,
        }
    };
    loop {
        match account.new_order(request).await {
            Ok(order) => return Ok(order),
            Err(error) => retries.after(error.into()).await?,
        }
    }
}

/// Proves control of the order's domain.
async fn validate(cluster: &Cluster, order: &mut Order, retries: &mut Retries) -> Result<(), TlsError> {
    let mut published = BTreeSet::new();
    let validated = loop {
        let Err(error) = answer_challenges(cluster, order, &mut published).await else { break Ok(()) };
        if let Err(error) = retries.after(error).await {
            break Err(error);
        }
    };
    if !published.is_empty() {
        // A challenge that stays behind expires.
        let deletions = published.iter().map(|token| Challenge::delete(token)).collect();
        let _ = cluster.groups.write_if(Vec::new(), deletions).await;
    }
    validated
}

/// Waits for the CA's verdict. Adds the token of each challenge that it stores to `published`.
async fn answer_challenges(
    cluster: &Cluster,
    order: &mut Order,
    published: &mut BTreeSet<String>,
) -> Result<(), TlsError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if !published.is_empty() {
            // An earlier attempt may have started the validation.
            authorization.refresh().await?;
        }
        // CAs remember a validation for some time.
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::Http01).filter(|it| is_token(&it.token));
        let mut challenge =
            challenge.ok_or_else(|| TlsError::Order("the CA offers no HTTP-01 challenge".to_owned()))?;
        let stored = Challenge { response: challenge.key_authorization().as_str().to_owned(), expires: now() + LEASE };
        published.insert(challenge.token.clone());
        cluster.groups.write_if(Vec::new(), vec![stored.put(&challenge.token)]).await?;
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    if order.poll_ready(&POLLING).await? == OrderStatus::Ready {
        return Ok(());
    }
    // The cause of an invalid order is in its challenge.
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if let Some(problem) = authorization.refresh().await?.challenges.iter().find_map(|it| it.error.clone()) {
            return Err(instant_acme::Error::Api(problem).into());
        }
    }
    Err(TlsError::Order("the CA rejected the order without a reason".to_owned()))
}

/// Submits the signing request, unless an earlier attempt has reached the CA.
async fn finalize(order: &mut Order, request: &[u8], may_be_issued: &mut bool) -> Result<(), TlsError> {
    let status = order.refresh().await?.status;
    *may_be_issued = true;
    if matches!(status, OrderStatus::Pending | OrderStatus::Ready) {
        let finalized = order.finalize_csr(request).await;
        *may_be_issued = !matches!(finalized, Err(instant_acme::Error::Api(_)));
        finalized?;
    }
    Ok(())
}

/// A signing request in DER, and its new key in PEM. All attempts send the same, since any may be the one that counts.
fn signing_request(domain: &str) -> Result<(Vec<u8>, String), TlsError> {
    let mut parameters = CertificateParams::new([domain.to_owned()])?;
    parameters.distinguished_name = DistinguishedName::new();
    let key = KeyPair::generate()?;
    Ok((parameters.serialize_request(&key)?.der().to_vec(), key.serialize_pem()))
}
