//! The admin routes of `whisp cluster finalize`. [`progress`] has the upgrade's part of `whisp status`.

pub(crate) mod progress;

use std::{
    hash::{BuildHasher, Hash, Hasher, RandomState},
    ops::ControlFlow,
    sync::LazyLock,
};

use actix_web::{
    HttpResponse,
    http::StatusCode,
    web::{Data, Json, ServiceConfig, get, post},
};
use protocol::{
    entity::{Action, Entity},
    level::{Feature, FeatureLevel},
};
use raft_store::{MetaReader, StoreError};
use whisp_admin_api::{AffectedActions, Confirmation, FinalizePlan};
use whisp_base::task;
use whisp_cluster::{
    entities::{EntityError, decode},
    raft::Groups,
    upgrade::FinalizeError,
};
use whisp_gateway::{Gateway, closed};

use super::{AdminState, Done, Refusal};

/// Maximum number of names in each list of a [`FinalizePlan`].
const MAX_LISTED: usize = 1000;

/// Keys the digests of this process, so that users cannot choose action names that collide.
static DIGEST_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Debug, thiserror::Error)]
enum UpgradeError {
    #[error(transparent)]
    Finalize(#[from] FinalizeError),
    #[error("failed to list the actions that finalizing affects: {0}")]
    List(#[from] EntityError),
    #[error("not finalized: the list of actions that would become public has changed; run the command again")]
    ListChanged,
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
            Self::ListChanged | Self::AddressesChanged | Self::AddressesNotShown => StatusCode::BAD_REQUEST,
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
    // Users can export more actions and add policies while the prompt waits.
    if confirmation.public_actions.is_some() || !groups.has_level(closed::LEVEL) {
        check_confirmation(&confirmation, &plan(&admin).await?)?;
    }
    groups.finalize().await?;
    Ok(Json(Done {}))
}

fn check_confirmation(confirmation: &Confirmation, now: &FinalizePlan) -> Result<(), UpgradeError> {
    let is_other = |list: &AffectedActions, approved: u64| list.count > 0 && list.digest != approved;
    if confirmation.public_actions.is_some_and(|approved| is_other(&now.public_actions, approved)) {
        return Err(UpgradeError::ListChanged);
    }
    match confirmation.closed_addresses {
        Some(approved) if is_other(&now.closed_addresses, approved) => Err(UpgradeError::AddressesChanged),
        None if now.closed_addresses.count > 0 => Err(UpgradeError::AddressesNotShown),
        _ => Ok(()),
    }
}

async fn plan(admin: &AdminState) -> Result<FinalizePlan, UpgradeError> {
    let groups = &admin.nodes.groups;
    let level = groups.check_finalize().await?;
    let mut public_actions = AffectedActions::default();
    if level < Feature::WebActions.required_level() {
        let is_exported =
            |action: &Action| action.annotations.get("web-export").is_some_and(|value| value.as_str() == "true");
        public_actions = list_actions(groups, is_exported).await?;
    }
    let (mut capped_actions, mut tagged_actions) = Default::default();
    if level < FeatureLevel::V5 {
        capped_actions = list_actions(groups, |action| action.limits.instances.is_some_and(|cap| cap > 0)).await?;
        tagged_actions = list_actions(groups, whisp_entities::requirements::names_tags).await?;
    }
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

async fn list_actions(groups: &Groups, is_affected: fn(&Action) -> bool) -> Result<AffectedActions, EntityError> {
    let meta = groups.store().meta();
    let listed = task::blocking(move || scan_actions(&meta, is_affected)).await;
    listed.map_err(|error| EntityError::from(StoreError::Failed(error.to_string())))?
}

/// Visits all entities. Blocks.
fn scan_actions(meta: &MetaReader, is_affected: fn(&Action) -> bool) -> Result<AffectedActions, EntityError> {
    let (mut affected, mut digest, mut failure) = (AffectedActions::default(), DIGEST_KEY.build_hasher(), None);
    meta.visit_entities(&mut |name, stored| {
        match decode(&name, &stored.value) {
            Ok(Entity::Action(action)) if is_affected(&action) => {
                name.hash(&mut digest);
                affected.count += 1;
                if affected.names.len() < MAX_LISTED {
                    affected.names.push(name.to_string());
                }
            }
            Ok(_) => {}
            Err(error) => {
                failure = Some(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    failure.map_or_else(|| Ok(AffectedActions { digest: digest.finish(), ..affected }), Err)
}
