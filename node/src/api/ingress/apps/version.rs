//! Chooses the version of an app for an admitted request, and lets its files or its server answer.

use std::sync::Arc;

use actix_web::HttpResponse;
use whisp_entities::resolved::ResolvedAction;

use super::{
    AppService, Incoming,
    canary::Affinity,
    cookies,
    files::{self, other_versions},
    proxy::proxy,
    report,
};
use crate::api::request::body::Body;

pub(super) async fn serve(
    incoming: &Incoming<'_>,
    service: &AppService,
    newest: Arc<ResolvedAction>,
    body: &mut Body,
) -> HttpResponse {
    let mut affinity = None;
    let bucket = || affinity.insert(Affinity::of(incoming.request)).bucket;
    let target = match service.apps.routed_target(newest.routed_by(bucket)) {
        Ok(target) if target.app.no_web => return report::no_app(incoming.transaction),
        Ok(target) => target,
        Err(failure) => return report::respond(&failure, incoming.transaction),
    };
    let asset_owner = other_versions::may_follow_server(incoming, &target).then(|| target.clone());
    let mut response = match &target.app.files {
        Some(files) => files::serve(incoming, service, &target, files, body).await,
        None => proxy(incoming, service, target, body).await,
    };
    if let Some(target) = asset_owner
        && other_versions::is_miss(&response)
    {
        // Boxed to keep this rare path out of every request's future.
        response = Box::pin(other_versions::after_server(incoming, service, &target, response, body)).await;
    }
    cookies::remove_reserved(response.headers_mut());
    if let Some(affinity) = affinity {
        affinity.apply(incoming.target, &mut response);
    }
    response
}
