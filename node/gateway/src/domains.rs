//! Custom domains: host names that an operator grants to a namespace, and that then serve only its APIs.

use protocol::{
    EntityName,
    command::{Condition, MetaTxn},
    document::{Document, Table},
    level::Feature,
};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT};

use crate::{GatewayError, error::blocking};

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
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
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
    let grants = list(groups).await?;
    groups.require(Feature::Apis)?;
    match grants.iter().find(|(other, _)| other == domain) {
        Some((_, grant)) if grant.namespace == namespace => return Ok(grant.clone()),
        Some((_, Grant { namespace, .. })) => {
            return Err(format!("{domain} is granted to the namespace {namespace}; revoke it first").into());
        }
        None if grants.len() >= MAX_DOMAINS => return Err(format!("a cluster can have {MAX_DOMAINS} domains").into()),
        None => {}
    }
    let grant = Grant { namespace, granted_ms: clock::unix_ms() };
    let written = groups.write_if(vec![Grant::unchanged(domain, None), has_user], vec![grant.put(domain)]).await?;
    written.map(|_| grant).ok_or(GatewayError::Contended)
}

/// Takes `domain`, a result of [`parse`], from its namespace.
///
/// # Errors
/// [`GatewayError`], also if it is not granted.
#[boxed]
pub async fn revoke(groups: &Groups, domain: &str) -> Result<(), GatewayError> {
    groups.require(Feature::Apis)?;
    let written =
        groups.write_if(vec![Condition::Exists(Grant::meta_key(domain))], vec![Grant::delete(domain)]).await?;
    written.map(drop).ok_or_else(|| format!("{domain} is not granted to any namespace").into())
}

/// Adds to `txn` the revocation of every domain of `namespace`. Blocks.
pub(crate) fn revoke_all(groups: &Groups, namespace: &EntityName, txn: &mut MetaTxn) -> Result<(), GatewayError> {
    for (domain, grant) in groups.documents::<Grant>("")? {
        if grant.value.namespace == *namespace {
            txn.conditions.push(Grant::unchanged(&domain, Some(grant.revision)));
            txn.ops.push(Grant::delete(&domain));
        }
    }
    Ok(())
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
