//! The released constructor of [`Entities`], and the released HTTP response of [`UserError`].

use std::sync::Arc;

use actix_web::{HttpResponse, ResponseError, http::StatusCode};
use protocol::limits::SystemLimits;
use whisp_cluster::{blobs::SharedBlobs, raft::Groups};
use whisp_containers::kinds::Kinds;
use whisp_transport::liveness::Members;

use crate::{Entities, EntityCaches, Setup, auth::UserError, encryption::Keyring};

impl Entities {
    /// [`EntityCaches::meta_applied`] must be called on `caches` for every change that `groups` apply.
    pub fn new(
        groups: Groups,
        caches: Arc<EntityCaches>,
        kinds: Kinds,
        limits: SystemLimits,
        blobs: SharedBlobs,
        keyring: Keyring,
    ) -> Self {
        Self::open(Setup {
            groups,
            caches,
            kinds,
            members: Members::alone(),
            limits: limits.into(),
            blobs,
            keyring: keyring.into(),
            data_key: None,
            kept_versions: None.into(),
        })
    }
}

impl ResponseError for UserError {
    fn status_code(&self) -> StatusCode {
        if self.is_askers() { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(serde_json::json!({ "error": self.to_string() }))
    }
}
