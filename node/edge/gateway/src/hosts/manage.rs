//! Claims, binds and releases host names. A change is one conditional write, which is planned again after a conflict.

use protocol::{
    EntityName, FullyQualifiedName,
    command::{Condition, MetaKey, MetaTxn},
    document::Document,
};
use whisp_base::{clock, task::boxed};
use whisp_cluster::{
    documents::{DocumentError, Versioned},
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError},
};

use super::{
    HostNames,
    stored::{CLAIMS, Claim, LabelCount, claim_key, count_key},
};
use crate::{
    Gateway, GatewayError, Turn, closed,
    domains::{self, Grant},
    error::blocking,
    manage::MAX_ATTEMPTS,
};

/// Per namespace. Every node keeps all labels in memory.
const MAX_LABELS: u32 = 200;

/// Why a host name was not changed. The texts are for the caller.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// Somebody else has the name.
    #[error("{0}")]
    Taken(String),
    #[error("{0}")]
    Missing(String),
    #[error(transparent)]
    Other(#[from] GatewayError),
}

impl From<DocumentError> for HostError {
    fn from(error: DocumentError) -> Self {
        GatewayError::from(error).into()
    }
}

impl From<ProposeError> for HostError {
    fn from(error: ProposeError) -> Self {
        GatewayError::from(error).into()
    }
}

fn refused(text: String) -> HostError {
    GatewayError::Refused(text).into()
}

impl Gateway {
    /// Makes `host` lead to `action`, of the caller's namespace. Returns the label or domain that `host` stands for.
    ///
    /// # Errors
    /// [`HostError`]; nothing has changed, unless the outcome of a proposal is unknown.
    #[boxed]
    pub async fn bind_host(&self, turn: Turn, host: &str, action: FullyQualifiedName) -> Result<String, HostError> {
        let (gateway, host, key) = (self.clone(), parse(host)?, MetaKey::AuthKey(turn.caller.uuid));
        change(&self.0.groups, move |groups| {
            let entry = Entry::read(groups, &gateway.0.names, &host)?;
            let mut txn = entry.bind(groups, &gateway.0.names, &action)?;
            if let Some(api) = gateway.0.table.closed.closing_api(&action, &action).filter(|_| !txn.ops.is_empty()) {
                let what_needs = format!("Closing a host name, as the policy of the API {api} does, needs");
                groups.require_level(closed::LEVEL, &what_needs).map_err(|error| refused(error.to_string()))?;
            }
            // A request that outlives its user must not leave a host name behind.
            if groups.store().meta().get(&key).map_err(DocumentError::from)?.is_none() {
                return Err(refused("The caller's key has been deleted.".to_owned()));
            }
            txn.conditions.push(Condition::Exists(key.clone()));
            Ok((txn, entry.host))
        })
        .await
    }

    /// Checks that `namespace` has `host` or could claim it. Returns the label or domain that `host` stands for.
    ///
    /// # Errors
    /// What [`Self::bind_host`] would return.
    #[boxed]
    pub async fn check_host(&self, namespace: EntityName, host: &str) -> Result<String, HostError> {
        let (gateway, host) = (self.clone(), parse(host)?);
        change(&self.0.groups, move |groups| {
            let entry = Entry::read(groups, &gateway.0.names, &host)?;
            entry.reserve(groups, &gateway.0.names, &namespace)?;
            Ok((entry.unchanged(), entry.host))
        })
        .await
    }

    /// Gives up a label of the caller's namespace, or ends the binding of its domain. Returns the label or domain, and
    /// the action that it led to.
    ///
    /// # Errors
    /// As [`Self::bind_host`].
    #[boxed]
    pub async fn unbind_host(&self, turn: Turn, host: &str) -> Result<(String, FullyQualifiedName), HostError> {
        let (gateway, host, namespace) = (self.clone(), parse(host)?, turn.caller.namespace.clone());
        change(&self.0.groups, move |groups| {
            let entry = Entry::read(groups, &gateway.0.names, &host)?;
            let own = entry.claim.as_ref().map(|claim| &claim.value).filter(|claim| claim.namespace == namespace);
            let Some(action) = own.and_then(|claim| claim.action.clone()) else {
                return Err(HostError::Missing(format!("No app of this namespace has the host name '{host}'.")));
            };
            Ok((entry.delete(groups)?, (entry.host, action)))
        })
        .await
    }
}

/// The labels and bound domains of all namespaces, sorted.
///
/// # Errors
/// [`GatewayError`] if there is no leader or the store cannot be read.
#[boxed]
pub async fn list(groups: &Groups) -> Result<Vec<(String, Claim)>, GatewayError> {
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let groups = groups.clone();
    let claims = blocking(move || Ok(groups.documents::<Claim>(CLAIMS)?)).await?;
    Ok(claims.into_iter().map(|(key, claim)| (key[CLAIMS.len()..].to_owned(), claim.value)).collect())
}

/// Frees a label, or ends the binding of a domain, whoever has it.
///
/// # Errors
/// [`HostError`], also if nobody has it.
#[boxed]
pub async fn release(groups: &Groups, names: &HostNames, host: &str) -> Result<(), HostError> {
    let (names, host) = (names.clone(), parse(host)?);
    change(groups, move |groups| {
        let entry = Entry::read(groups, &names, &host)?;
        if entry.claim.is_none() {
            return Err(HostError::Missing(format!("no app has the host name {host}; see `whisp domain hosts`")));
        }
        Ok((entry.delete(groups)?, ()))
    })
    .await
}

/// Adds to `txn` the retirement of every label of `namespace`. Visitors still know them, so neither another namespace
/// nor a later owner of this one may get them unless an operator says so. Blocks.
pub(crate) fn retire_all(groups: &Groups, namespace: &EntityName, txn: &mut MetaTxn) -> Result<(), DocumentError> {
    // The count is read first: if a label is claimed after that, the count's condition fails.
    recount(groups, namespace, txn, |_| 0)?;
    groups.visit_documents::<Claim>(CLAIMS, |key, Versioned { revision, value }| {
        if value.namespace == *namespace && value.action.is_some() && !key.contains('.') {
            txn.conditions.push(Claim::unchanged(&key, Some(revision)));
            txn.ops.push(Claim { action: None, ..value }.put(&key));
        }
        std::ops::ControlFlow::Continue(())
    })
}

/// `text` as a label or a domain, in lower case.
fn parse(text: &str) -> Result<String, GatewayError> {
    if text.contains('.') {
        return domains::parse(text);
    }
    if domains::is_label(text) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(GatewayError::Refused(format!(
        "`{}` is not a host label such as my-shop; use 1 to 63 ASCII letters, digits and hyphens, with no hyphen first \
         or last",
        text.escape_debug()
    )))
}

async fn change<T: Send + 'static>(
    groups: &Groups,
    plan: impl Fn(&Groups) -> Result<(MetaTxn, T), HostError> + Clone + Send + 'static,
) -> Result<T, HostError> {
    for _ in 0..MAX_ATTEMPTS {
        groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let (reader, plan) = (groups.clone(), plan.clone());
        let (txn, result) = blocking(move || Ok(plan(&reader))).await??;
        if txn.ops.is_empty() || groups.write_if(txn.conditions, txn.ops).await?.is_some() {
            return Ok(result);
        }
    }
    Err(GatewayError::Contended.into())
}

/// Adds to `txn` a change of the number of labels of `namespace`, and returns the new number.
fn recount(
    groups: &Groups,
    namespace: &EntityName,
    txn: &mut MetaTxn,
    change: impl FnOnce(u32) -> u32,
) -> Result<u32, DocumentError> {
    let key = count_key(namespace);
    let stored = groups.document::<LabelCount>(&key)?;
    txn.conditions.push(LabelCount::unchanged(&key, stored.as_ref().map(|stored| stored.revision)));
    let count = change(stored.map_or(0, |stored| stored.value.0));
    txn.ops.push(if count == 0 { LabelCount::delete(&key) } else { LabelCount(count).put(&key) });
    Ok(count)
}

/// A label or domain as stored on this node, and the transactions that change it.
struct Entry {
    host: String,
    claim: Option<Versioned<Claim>>,
}

impl Entry {
    /// A name directly under the apps domain stands for its label, unless it was bound under another apps domain.
    fn read(groups: &Groups, names: &HostNames, host: &str) -> Result<Self, DocumentError> {
        match (groups.document(&claim_key(host))?, names.label_of(host)) {
            (None, Some(label)) => Self::read(groups, names, label),
            (claim, _) => Ok(Self { host: host.to_owned(), claim }),
        }
    }

    fn is_label(&self) -> bool {
        !self.host.contains('.')
    }

    fn unchanged(&self) -> MetaTxn {
        let revision = self.claim.as_ref().map(|claim| claim.revision);
        MetaTxn { conditions: vec![Claim::unchanged(&claim_key(&self.host), revision)], ops: Vec::new() }
    }

    fn bind(&self, groups: &Groups, names: &HostNames, action: &FullyQualifiedName) -> Result<MetaTxn, HostError> {
        let (namespace, earlier) = (&action.path.namespace, self.claim.as_ref().map(|claim| &claim.value));
        let mut txn = self.reserve(groups, names, namespace)?;
        if earlier.is_none_or(|claim| claim.action.as_ref() != Some(action)) {
            let claimed_ms = earlier.map_or_else(clock::unix_ms, |claim| claim.claimed_ms);
            let claim = Claim { namespace: namespace.clone(), action: Some(action.clone()), claimed_ms };
            txn.ops.push(claim.put(&claim_key(&self.host)));
        }
        Ok(txn)
    }

    /// The transaction that gives the name to `namespace`, without the claim itself.
    fn reserve(&self, groups: &Groups, names: &HostNames, namespace: &EntityName) -> Result<MetaTxn, HostError> {
        let name = names.full_name(&self.host);
        let taken = |cause: &str| Err(HostError::Taken(format!("The host name {name} {cause}.")));
        if names.is_own(&name) {
            return taken("is a name of the cluster itself; choose another one");
        }
        let grant = groups.document::<Grant>(&name)?;
        match &grant {
            Some(grant) if grant.value.namespace != *namespace => {
                return taken("is granted to another namespace; choose another one");
            }
            None if !self.is_label() => {
                return Err(refused(format!(
                    "The domain {name} is not granted to this namespace. Ask an operator to run `whisp domain grant \
                     {name} {namespace}`, or use a label under {}.",
                    names.apps_domain
                )));
            }
            _ => {}
        }
        let mut txn = self.unchanged();
        txn.conditions.push(Grant::unchanged(&name, grant.map(|grant| grant.revision)));
        match self.claim.as_ref().map(|claim| &claim.value) {
            Some(Claim { action: None, .. }) => taken(&format!(
                "belonged to a deleted user; choose another one, or ask an operator to run `whisp domain release {}`",
                self.host
            )),
            Some(claim) if claim.namespace != *namespace => taken("belongs to another namespace; choose another one"),
            None if self.is_label() && recount(groups, namespace, &mut txn, |count| count + 1)? > MAX_LABELS => {
                Err(refused(format!(
                    "A namespace can have at most {MAX_LABELS} host labels. Delete one that is no longer used."
                )))
            }
            _ => Ok(txn),
        }
    }

    fn delete(&self, groups: &Groups) -> Result<MetaTxn, DocumentError> {
        let mut txn = self.unchanged();
        txn.ops.push(Claim::delete(&claim_key(&self.host)));
        if let Some(claim) = self.claim.as_ref().filter(|claim| self.is_label() && claim.value.action.is_some()) {
            recount(groups, &claim.value.namespace, &mut txn, |count| count.saturating_sub(1))?;
        }
        Ok(txn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_label_or_a_domain() {
        assert_eq!(parse("My-Shop1").unwrap(), "my-shop1");
        assert_eq!(parse("WWW.shop.test.").unwrap(), "www.shop.test");
        for wrong in ["", "my_shop", "my shop", "-a", "a-", "*", "ä", "shop:80", "shop.", "a/b", &"a".repeat(64)] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
