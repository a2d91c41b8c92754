//! The cluster-wide throttling switch.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /throttling` | [`Throttling`] |
//! | `POST /throttling` [`Enforce`] | [`Throttling`] |

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use protocol::level::Feature;
use serde::{Deserialize, Serialize};

use super::{AdminState, Answer};

pub(crate) const PATH: &str = "/throttling";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Throttling {
    /// Whether every rate limit is enforced.
    pub enforced: bool,
    /// Why no rate limit can be enforced yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Enforce {
    pub on: bool,
}

pub(crate) fn routes(config: &mut ServiceConfig) {
    config.route(PATH, get().to(show)).route(PATH, post().to(switch));
}

async fn show(admin: Data<AdminState>) -> Answer<Throttling> {
    // This read catches up with the leader, so the level is current too.
    let enforced = admin.users.enforces_all_rates().await?;
    let unavailable = admin.nodes.groups.require(Feature::Throttling).err().map(|error| error.to_string());
    Ok(Json(Throttling { enforced, unavailable }))
}

async fn switch(admin: Data<AdminState>, request: Json<Enforce>) -> Answer<Throttling> {
    admin.users.enforce_all_rates(request.on).await?;
    Ok(Json(Throttling { enforced: request.on, unavailable: None }))
}
