//! Custom domains: host names that an operator grants to a namespace, and that then serve only its APIs or one app.

use protocol::{
    EntityName,
    command::{Condition, MetaOp, MetaTxn},
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT};

use crate::{
    GatewayError,
    error::blocking,
    hosts::{Claim, HostNames, stored::claim_key},
};

/// Per cluster. Every node keeps a certificate for each.
const MAX_DOMAINS: usize = 1000;

/// A grant, stored under the lower-case host name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub namespace: EntityName,
    pub granted_ms: u64,
}

impl Document for Grant {
    const TABLE: Table = Table::DOMAINS;
}

/// `text` as a key: in lower case and without a final dot.
///
/// # Errors
/// Why it is no domain name. IP addresses and single labels are refused, since they address nodes.
pub fn parse(text: &str) -> Result<String, GatewayError> {
    let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let has_suffix = domain.rsplit_once('.').is_some_and(|(_, last)| !last.bytes().all(|byte| byte.is_ascii_digit()));
    if domain.len() <= 253 && has_suffix && domain.split('.').all(is_label) {
        return Ok(domain);
    }
    Err(GatewayError::Refused(format!(
        "`{}` is not a domain name such as api.example.com; give no scheme, port, wildcard or IP address, and use \
         Punycode for letters outside ASCII",
        text.escape_debug()
    )))
}

pub(crate) fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// All grants, by domain.
///
/// # Errors
/// [`GatewayError`] if there is no leader or the store cannot be read.
#[boxed]
pub async fn list(groups: &Groups) -> Result<Vec<(String, Grant)>, GatewayError> {
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let groups = groups.clone();
    blocking(move || Ok(groups.documents("")?.into_iter().map(|(domain, grant)| (domain, grant.value)).collect())).await
}

/// Grants `domain`, a result of [`parse`], provided that `has_user` holds. Repeating a grant changes nothing.
///
/// # Errors
/// [`GatewayError`], also if another namespace has the domain.
#[boxed]
pub async fn grant(
    groups: &Groups,
    domain: &str,
    namespace: EntityName,
    has_user: Condition,
) -> Result<Grant, GatewayError> {
    grant_among(groups, &HostNames::default(), domain, namespace, has_user).await
}

/// [`grant`], which also refuses the cluster's own `names` and the labels of other namespaces' apps.
///
/// # Errors
/// [`GatewayError`].
#[boxed]
pub async fn grant_among(
    groups: &Groups,
    names: &HostNames,
    domain: &str,
    namespace: EntityName,
    has_user: Condition,
) -> Result<Grant, GatewayError> {
    if names.is_own(domain) {
        return Err(
            format!("{domain} is a name of the cluster itself; a granted domain serves nothing but APIs").into()
        );
    }
    let grants = list(groups).await?;
    match grants.iter().find(|(other, _)| other == domain) {
        Some((_, grant)) if grant.namespace == namespace => return Ok(grant.clone()),
        Some((_, Grant { namespace, .. })) => {
            return Err(format!("{domain} is granted to the namespace {namespace}; revoke it first").into());
        }
        None if grants.len() >= MAX_DOMAINS => return Err(format!("a cluster can have {MAX_DOMAINS} domains").into()),
        None => {}
    }
    let mut conditions = vec![Grant::unchanged(domain, None), has_user];
    if let Some(label) = names.label_of(domain) {
        let (reader, key) = (groups.clone(), claim_key(label));
        let claim = blocking(move || Ok(reader.document::<Claim>(&key)?)).await?;
        conditions.push(Claim::unchanged(&claim_key(label), claim.as_ref().map(|claim| claim.revision)));
        let is_foreign = |claim: &Claim| claim.namespace != namespace || claim.action.is_none();
        if let Some(Claim { namespace, .. }) = claim.map(|claim| claim.value).filter(is_foreign) {
            let text =
                format!("{domain} was claimed by the namespace {namespace}; first run `whisp domain release {label}`");
            return Err(text.into());
        }
    }
    let grant = Grant { namespace, granted_ms: clock::unix_ms() };
    let written = groups.write_if(conditions, vec![grant.put(domain)]).await?;
    written.map(|_| grant).ok_or(GatewayError::Contended)
}

/// Takes `domain`, a result of [`parse`], from its namespace.
///
/// # Errors
/// [`GatewayError`], also if it is not granted.
#[boxed]
pub async fn revoke(groups: &Groups, domain: &str) -> Result<(), GatewayError> {
    let written = groups.write_if(vec![Condition::Exists(Grant::meta_key(domain))], removal(domain)).await?;
    written.map(drop).ok_or_else(|| format!("{domain} is not granted to any namespace").into())
}

/// Adds to `txn` the revocation of every domain of `namespace`. Blocks.
pub(crate) fn revoke_all(groups: &Groups, namespace: &EntityName, txn: &mut MetaTxn) -> Result<(), GatewayError> {
    for (domain, grant) in groups.documents::<Grant>("")? {
        if grant.value.namespace == *namespace {
            txn.conditions.push(Grant::unchanged(&domain, Some(grant.revision)));
            txn.ops.extend(removal(&domain));
        }
    }
    Ok(())
}

/// Deletes a grant with its binding to an app.
fn removal(domain: &str) -> Vec<MetaOp> {
    vec![Grant::delete(domain), Claim::delete(&claim_key(domain))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_several_labels_are_domains() {
        assert_eq!(parse("API.Example-1.com.").unwrap(), "api.example-1.com");
        let long = format!("{}.com", "a".repeat(64));
        for wrong in [
            "",
            "localhost",
            "10.0.0.1",
            "::1",
            "*.a.com",
            "a.com:80",
            "http://a.com",
            "a..com",
            "-a.com",
            "ä.com",
            &long,
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
