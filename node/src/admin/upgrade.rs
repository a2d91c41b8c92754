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
    entity::Entity,
    level::{Feature, FeatureLevel},
};
use raft_store::{MetaReader, StoreError};
use whisp_admin_api::{Confirmation, FinalizePlan, PublicActions};
use whisp_base::task;
use whisp_cluster::{
    entities::{EntityError, decode},
    raft::Groups,
    upgrade::FinalizeError,
};

use super::{AdminState, Done, Refusal};

/// Maximum number of action names in a [`FinalizePlan`].
const MAX_LISTED: usize = 1000;

/// Keys the digests of this process, so that users cannot choose action names that collide.
static DIGEST_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Debug, thiserror::Error)]
enum UpgradeError {
    #[error(transparent)]
    Finalize(#[from] FinalizeError),
    #[error("failed to list the actions that would become public: {0}")]
    List(#[from] EntityError),
    #[error("not finalized: the list of actions that would become public has changed; run the command again")]
    ListChanged,
}

impl actix_web::ResponseError for UpgradeError {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::ListChanged => StatusCode::BAD_REQUEST,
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
    plan(&admin.nodes.groups).await.map(Json)
}

async fn finalize(admin: Data<AdminState>, confirmation: Json<Confirmation>) -> Result<Json<Done>, UpgradeError> {
    let groups = &admin.nodes.groups;
    if let Some(approved) = confirmation.public_actions {
        // Users can export more actions while the prompt waits.
        let now = plan(groups).await?.public_actions;
        if now.count > 0 && now.digest != approved {
            return Err(UpgradeError::ListChanged);
        }
    }
    groups.finalize().await?;
    Ok(Json(Done {}))
}

async fn plan(groups: &Groups) -> Result<FinalizePlan, UpgradeError> {
    let level = groups.check_finalize().await?;
    let mut public_actions = PublicActions::default();
    if level < Feature::WebActions.required_level() {
        let meta = groups.store().meta();
        let listed = task::blocking(move || exported_actions(&meta)).await;
        public_actions = listed.map_err(|error| EntityError::from(StoreError::Failed(error.to_string())))??;
    }
    Ok(FinalizePlan { level, target_level: FeatureLevel::NEWEST, public_actions })
}

/// Scans all entities for actions whose `web-export` annotation is JSON `true`. Blocks.
fn exported_actions(meta: &MetaReader) -> Result<PublicActions, EntityError> {
    let (mut exported, mut digest, mut failure) = (PublicActions::default(), DIGEST_KEY.build_hasher(), None);
    meta.visit_entities(&mut |name, stored| {
        match decode(&name, &stored.value) {
            Ok(Entity::Action(action))
                if action.annotations.get("web-export").is_some_and(|value| value.as_str() == "true") =>
            {
                name.hash(&mut digest);
                exported.count += 1;
                if exported.names.len() < MAX_LISTED {
                    exported.names.push(name.to_string());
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
    failure.map_or_else(|| Ok(PublicActions { digest: digest.finish(), ..exported }), Err)
}
