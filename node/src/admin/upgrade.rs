//! The admin routes of `whisp cluster finalize`. [`progress`] has the upgrade's part of `whisp status`.

pub(crate) mod progress;

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

use actix_web::{
    HttpResponse,
    http::StatusCode,
    web::{Data, Json, ServiceConfig, get, post},
};
use protocol::level::FeatureLevel;
use raft_store::StoreError;
use whisp_admin_api::{AffectedActions, Confirmation, FinalizePlan};
use whisp_base::task;
use whisp_cluster::{entities::EntityError, upgrade::FinalizeError};
use whisp_gateway::{Gateway, closed};

use super::{AdminState, Done, Refusal};

/// Maximum number of names in each list of a [`FinalizePlan`].
const MAX_LISTED: usize = 1000;

/// Keys the digests of this process, so that users cannot choose names that collide.
static DIGEST_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Debug, thiserror::Error)]
enum UpgradeError {
    #[error(transparent)]
    Finalize(#[from] FinalizeError),
    #[error("failed to list the addresses that finalizing affects: {0}")]
    List(#[from] EntityError),
    #[error("not finalized: the list of addresses that would close has changed; run the command again")]
    AddressesChanged,
    #[error(
        "not finalized: this closes addresses that your client cannot list; run the command with the node's version of whisp"
    )]
    AddressesNotShown,
}

impl actix_web::ResponseError for UpgradeError {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::AddressesChanged | Self::AddressesNotShown => StatusCode::BAD_REQUEST,
            Self::Finalize(_) | Self::List(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.to_string() })
    }
}

pub(crate) fn routes(config: &mut ServiceConfig) {
    config.route("/cluster/finalize", get().to(show_plan)).route("/cluster/finalize", post().to(finalize));
}

async fn show_plan(admin: Data<AdminState>) -> Result<Json<FinalizePlan>, UpgradeError> {
    plan(&admin).await.map(Json)
}

async fn finalize(admin: Data<AdminState>, confirmation: Json<Confirmation>) -> Result<Json<Done>, UpgradeError> {
    let groups = &admin.nodes.groups;
    // Users can add policies while the prompt waits.
    if !groups.has_level(closed::LEVEL) {
        check_confirmation(&confirmation, &plan(&admin).await?)?;
    }
    groups.finalize().await?;
    Ok(Json(Done {}))
}

fn check_confirmation(confirmation: &Confirmation, now: &FinalizePlan) -> Result<(), UpgradeError> {
    let is_other = |list: &AffectedActions, approved: u64| list.count > 0 && list.digest != approved;
    match confirmation.closed_addresses {
        Some(approved) if is_other(&now.closed_addresses, approved) => Err(UpgradeError::AddressesChanged),
        None if now.closed_addresses.count > 0 => Err(UpgradeError::AddressesNotShown),
        _ => Ok(()),
    }
}

async fn plan(admin: &AdminState) -> Result<FinalizePlan, UpgradeError> {
    let groups = &admin.nodes.groups;
    let level = groups.check_finalize().await?;
    // Only a node of an older release, below the oldest level that this one serves, has such actions.
    let (public_actions, capped_actions, tagged_actions) = Default::default();
    let closed_addresses =
        if level < closed::LEVEL { list_addresses(admin.gateway.clone()).await? } else { AffectedActions::default() };
    let target_level = FeatureLevel::NEWEST;
    Ok(FinalizePlan { level, target_level, public_actions, capped_actions, tagged_actions, closed_addresses })
}

async fn list_addresses(gateway: Gateway) -> Result<AffectedActions, EntityError> {
    let listed = task::blocking(move || gateway.closing_addresses()).await;
    let addresses = listed.map_err(|error| EntityError::from(StoreError::Failed(error.to_string())))??;
    let (count, digest) = (addresses.len(), DIGEST_KEY.hash_one(&addresses));
    Ok(AffectedActions { count, digest, names: addresses.into_iter().take(MAX_LISTED).collect() })
}
