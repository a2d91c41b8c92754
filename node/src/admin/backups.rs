//! `POST /backup`: a backup of the running cluster, encrypted if that has recipients.

use std::convert::Infallible;

use actix_web::{
    HttpResponse,
    web::{Data, Json, Query},
};
use futures_util::stream;
use serde::Deserialize;
use whisp_admin_api::{BackupSelection, Refusal, encrypted_backup};
use whisp_base::clock;
use whisp_cluster::raft::PROPOSE_TIMEOUT;

use super::AdminState;
use crate::config::shared::recipients;

/// The query of [`encrypted_backup::ROUTE`].
#[derive(Deserialize)]
pub(super) struct ClientAbilities {
    #[serde(default)]
    frames: bool,
}

/// 200 · 400 unknown shard · 409 the backup cannot be encrypted as configured · 503.
pub(super) async fn take(
    admin: Data<AdminState>,
    client: Query<ClientAbilities>,
    what: Json<BackupSelection>,
) -> HttpResponse {
    let groups = &admin.backup.groups;
    let shards = groups.settings().shards;
    if let Some(unknown) = what.without_shards.iter().find(|shard| **shard >= shards) {
        let error = format!("there is no shard {unknown}: this cluster has 0 to {}", shards - 1);
        return HttpResponse::BadRequest().json(Refusal { error });
    }
    let unavailable = |error| {
        let error = format!("a backup needs a majority of the nodes: {error}");
        HttpResponse::ServiceUnavailable().json(Refusal { error })
    };
    let mut recipients = admin.status.config.backup_recipients.clone();
    if recipients.is_empty() {
        // A node that lags behind may not have the others' recipients yet. With a full disk it cannot catch up, and a
        // backup is then needed most.
        if !groups.store().space().is_full()
            && let Err(error) = groups.up_to_date(PROPOSE_TIMEOUT).await
        {
            return unavailable(error);
        }
        recipients = match recipients::of(&groups.roster(), None) {
            Ok(recipients) => recipients,
            Err(error) => return conflict(format!("{error}; give this node its own, or take the backup on another")),
        };
    }
    if !recipients.is_empty() && !client.frames {
        return conflict(
            "this cluster encrypts its backups, which needs whisp 0.8.0 or later as the client".to_owned(),
        );
    }
    let taken = match admin.backup.stream(what.into_inner(), clock::unix_ms()).await {
        Ok(taken) => taken,
        Err(error) => return unavailable(error),
    };
    let mut answer = HttpResponse::Ok();
    let bytes = if recipients.is_empty() {
        taken.bytes
    } else {
        answer.content_type(encrypted_backup::CONTENT_TYPE);
        taken.encrypted_for(recipients)
    };
    let mut answer = answer.streaming(stream::unfold(bytes, |mut bytes| async {
        let next = bytes.recv().await?;
        Some((Ok::<_, Infallible>(next), bytes))
    }));
    // Send the bytes without chunks; closing the connection ends the body.
    answer.head_mut().no_chunking(true);
    answer
}

fn conflict(error: String) -> HttpResponse {
    HttpResponse::Conflict().json(Refusal { error })
}
