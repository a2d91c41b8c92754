//! One order, from the account to the certificate (RFC 8555).

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use protocol::document::Document;

use super::{
    ORDER_TIMEOUT,
    documents::{Challenge, DomainState, LEASE, StoredAccount, account_key},
    is_token,
    transport::{RetryAfter, Transport},
};
use crate::{
    AcmeConfig, TlsError,
    certificate::now,
    cluster::{Cluster, document, insert},
};

const SEALED_AS: &str = "ACME account";
const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";
const POLLING: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).backoff(1.5).timeout(ORDER_TIMEOUT);

/// Returns the state of `domain` with its new certificate. Sets `may_be_issued` once the CA may have issued one.
pub(super) async fn order(
    cluster: &Cluster,
    acme: &AcmeConfig,
    domain: &str,
    retry_after: RetryAfter,
    may_be_issued: &mut bool,
) -> Result<DomainState, TlsError> {
    let transport = Transport::new(acme, retry_after)?;
    let identifiers = [Identifier::Dns(domain.to_owned())];
    let request = NewOrder::new(&identifiers);
    let mut order = match account(cluster, acme, &transport).await?.new_order(&request).await {
        Err(instant_acme::Error::Api(problem)) if problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT) => {
            // Test CAs lose their accounts from time to time.
            cluster.groups.write_if(Vec::new(), vec![StoredAccount::delete(&account_key(acme))]).await?;
            cluster.groups.up_to_date(whisp_cluster::raft::PROPOSE_TIMEOUT).await?;
            account(cluster, acme, &transport).await?.new_order(&request).await?
        }
        placed => placed?,
    };
    let mut published = Vec::new();
    let validated = validate(cluster, &mut order, &mut published).await;
    if !published.is_empty() {
        // A challenge that stays behind expires.
        let deletions = published.iter().map(|token| Challenge::delete(token)).collect();
        let _ = cluster.groups.write_if(Vec::new(), deletions).await;
    }
    validated?;
    *may_be_issued = true;
    let finalized = order.finalize().await;
    *may_be_issued = !matches!(finalized, Err(instant_acme::Error::Api(_)));
    let key = finalized?;
    let chain = order.poll_certificate(&POLLING).await?;
    DomainState::issued(domain, chain, &key, &cluster.key, now())
}

/// Proves control of the order's domain. Adds the token of each challenge that it stores to `published`.
async fn validate(cluster: &Cluster, order: &mut Order, published: &mut Vec<String>) -> Result<(), TlsError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        // CAs remember a validation for some time.
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::Http01).filter(|it| is_token(&it.token));
        let mut challenge =
            challenge.ok_or_else(|| TlsError::Order("the CA offers no HTTP-01 challenge".to_owned()))?;
        let stored = Challenge { response: challenge.key_authorization().as_str().to_owned(), expires: now() + LEASE };
        published.push(challenge.token.clone());
        cluster.groups.write_if(Vec::new(), vec![stored.put(&challenge.token)]).await?;
        challenge.set_ready().await?;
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

/// The cluster's account, which is registered on first use.
async fn account(cluster: &Cluster, acme: &AcmeConfig, transport: &Transport) -> Result<Account, TlsError> {
    let key = account_key(acme);
    let stored = match document::<StoredAccount>(&cluster.groups, &key).await? {
        Some(stored) => stored.value,
        None => insert(&cluster.groups, &key, register(cluster, acme, transport).await?).await?,
    };
    let credentials = cluster.key.unseal(SEALED_AS, &stored.sealed_credentials);
    let credentials =
        credentials.and_then(|json| serde_json::from_str(&json).ok()).ok_or(TlsError::Sealed(SEALED_AS))?;
    Ok(transport.account().from_credentials(credentials).await?)
}

async fn register(cluster: &Cluster, acme: &AcmeConfig, transport: &Transport) -> Result<StoredAccount, TlsError> {
    let contact = acme.email.as_ref().map(|email| format!("mailto:{email}"));
    let contact = Vec::from_iter(contact.as_deref());
    // An `AcmeConfig` exists only if the operator has accepted the terms.
    let account = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let (_, credentials) = transport.account().create(&account, acme.directory.clone(), None).await?;
    let credentials = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
    Ok(StoredAccount { sealed_credentials: cluster.key.seal(SEALED_AS, &credentials) })
}
