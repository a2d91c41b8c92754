//! Custom domains of the API gateway.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /domains` | list of [`Domain`] |
//! | `POST /domains/grant` [`GrantDomain`] | [`Domain`] |
//! | `POST /domains/revoke` [`RevokeDomain`] | `{}` |

use actix_web::{
    http::Uri,
    web::{Data, Json, ServiceConfig, get, post},
};
use protocol::EntityName;
use serde::{Deserialize, Serialize};
use whisp_entities::auth::UserError;
use whisp_gateway::{
    GatewayError,
    domains::{self, Grant},
};

use super::{AdminState, Answer, Done};
use crate::config::NodeConfig;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Domain {
    pub domain: String,
    pub namespace: EntityName,
    /// Milliseconds since the epoch.
    pub granted: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantDomain {
    pub domain: String,
    pub namespace: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevokeDomain {
    pub domain: String,
}

/// The host names at which clients reach the cluster itself. Granting one would cut them off from the REST API.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnHosts(Vec<String>);

impl OwnHosts {
    pub fn of(config: &NodeConfig, public_url: &str) -> Self {
        let public = public_url.parse::<Uri>().ok().and_then(|url| url.host().map(str::to_owned));
        let certified = config.tls.iter().map(|tls| &tls.certificates).flat_map(|certificates| {
            certificates.names.iter().chain(certificates.acme.iter().flat_map(|acme| &acme.domains))
        });
        Self(certified.cloned().chain(public).collect())
    }
}

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/domains", get().to(list))
        .route("/domains/grant", post().to(grant))
        .route("/domains/revoke", post().to(revoke));
}

async fn list(admin: Data<AdminState>) -> Answer<Vec<Domain>> {
    let grants = domains::list(&admin.nodes.groups).await?;
    Ok(Json(grants.into_iter().map(|(domain, grant)| described(domain, grant)).collect()))
}

async fn grant(admin: Data<AdminState>, request: Json<GrantDomain>) -> Answer<Domain> {
    let domain = domains::parse(&request.domain)?;
    if admin.own_hosts.0.iter().any(|host| host.eq_ignore_ascii_case(&domain)) {
        let text = format!("{domain} is a name of the cluster itself; a granted domain serves nothing but APIs");
        return Err(GatewayError::Refused(text).into());
    }
    let name = &request.namespace;
    let namespace = EntityName::new(name).map_err(|error| UserError::NamespaceIllegal(name.clone(), error))?;
    let has_user =
        admin.users.has_user(&namespace, None).await?.ok_or_else(|| UserError::NoIdentities(name.clone()))?;
    let grant = domains::grant(&admin.nodes.groups, &domain, namespace, has_user).await?;
    Ok(Json(described(domain, grant)))
}

async fn revoke(admin: Data<AdminState>, request: Json<RevokeDomain>) -> Answer<Done> {
    domains::revoke(&admin.nodes.groups, &domains::parse(&request.domain)?).await?;
    Ok(Json(Done {}))
}

fn described(domain: String, grant: Grant) -> Domain {
    Domain { domain, namespace: grant.namespace, granted: grant.granted_ms }
}
