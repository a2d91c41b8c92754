//! Custom domains of the API gateway, and the host names of apps.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /domains` | list of [`Domain`] |
//! | `POST /domains/grant` [`GrantDomain`] | [`Domain`] |
//! | `POST /domains/revoke` [`RevokeDomain`] | `{}` |
//! | `GET /domains/hosts` | list of [`Host`] |
//! | `POST /domains/release` [`ReleaseHost`] | `{}` |

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use protocol::EntityName;
use whisp_admin_api::{Domain, GrantDomain, Host, ReleaseHost, RevokeDomain};
use whisp_entities::auth::UserError;
use whisp_gateway::{
    GatewayError,
    domains::{self, Grant},
    hosts::{self, Claim, HostError},
};

use super::{AdminState, Answer, Done};

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/domains", get().to(list))
        .route("/domains/grant", post().to(grant))
        .route("/domains/revoke", post().to(revoke))
        .route("/domains/hosts", get().to(list_hosts))
        .route("/domains/release", post().to(release));
}

async fn list(admin: Data<AdminState>) -> Answer<Vec<Domain>> {
    let grants = domains::list(&admin.nodes.groups).await?;
    Ok(Json(grants.into_iter().map(|(domain, grant)| described(domain, grant)).collect()))
}

async fn grant(admin: Data<AdminState>, request: Json<GrantDomain>) -> Answer<Domain> {
    let domain = domains::parse(&request.domain)?;
    let name = &request.namespace;
    let namespace = EntityName::new(name).map_err(|error| UserError::NamespaceIllegal(name.clone(), error))?;
    let has_user =
        admin.users.has_user(&namespace, None).await?.ok_or_else(|| UserError::NoIdentities(name.clone()))?;
    let grant = domains::grant_among(&admin.nodes.groups, &admin.host_names(), &domain, namespace, has_user).await?;
    Ok(Json(described(domain, grant)))
}

async fn revoke(admin: Data<AdminState>, request: Json<RevokeDomain>) -> Answer<Done> {
    domains::revoke(&admin.nodes.groups, &domains::parse(&request.domain)?).await?;
    Ok(Json(Done {}))
}

async fn list_hosts(admin: Data<AdminState>) -> Answer<Vec<Host>> {
    let described = |(host, Claim { namespace, action, claimed_ms })| Host {
        host,
        namespace,
        action: action.map(|action| format!("/{action}")),
        claimed: claimed_ms,
    };
    Ok(Json(hosts::list(&admin.nodes.groups).await?.into_iter().map(described).collect()))
}

async fn release(admin: Data<AdminState>, request: Json<ReleaseHost>) -> Answer<Done> {
    hosts::release(&admin.nodes.groups, &admin.host_names(), &request.host).await.map_err(|error| match error {
        HostError::Taken(text) | HostError::Missing(text) => GatewayError::Refused(text),
        HostError::Other(error) => error,
    })?;
    Ok(Json(Done {}))
}

fn described(domain: String, grant: Grant) -> Domain {
    Domain { domain, namespace: grant.namespace, granted: grant.granted_ms }
}
