//! Static files: the directory of an app's archive that the node serves without a container.
//!
//! | File | Job |
//! | --- | --- |
//! | `files/routing.rs` | chooses among a file, a rule of `_redirects`, the fallback and an error |
//! | `files/custom_headers.rs` | applies `_headers` |
//! | `files/respond.rs` | content codings, preconditions and ranges |
//! | `files/other_versions.rs` | serves the hashed assets of replaced versions |
//!
//! [`whisp_apps::sites`] unpacks and caches the files.

mod custom_headers;
pub(super) mod other_versions;
mod respond;
mod routing;
#[cfg(test)]
mod tests;

use std::time::Instant;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{HeaderMap, UPGRADE},
    },
};
use protocol::app::{Form, StaticFiles};
use whisp_apps::{serving::Target, sites::AssetPath};

use self::routing::{answer_after_server, answer_alone, answer_before_server};
use super::{
    AppService, Incoming,
    proxy::proxy,
    report::{self, Report},
};
use crate::api::{
    ingress::gateway,
    request::body::Body,
    transport::{headers::accepts_html, tls},
};

/// What matters of a request.
#[derive(Clone, Copy)]
struct Request<'a> {
    pub method: &'a Method,
    /// The path and query as the app sees them.
    pub target: &'a str,
    /// The path as the client sent it, which includes a gateway's base path.
    pub client_path: &'a str,
    pub headers: &'a HeaderMap,
    /// Whether the client used HTTPS, and the host name. Only a site with rules asks.
    pub origin: &'a dyn Fn() -> (bool, String),
}

/// Answers a request for an app that has the static `files`, from them or from its container.
pub(super) async fn serve(
    incoming: &Incoming<'_>,
    service: &AppService,
    target: &Target,
    files: &StaticFiles,
    body: &mut Body,
) -> HttpResponse {
    let (arrived, is_alone) = (Instant::now(), target.app.form == Form::Static);
    let origin = || origin(incoming.request);
    let request = Request::new(incoming, &origin);
    let site = || service.sites.site(&incoming.state.entities, &target.action, files);
    let may_be_file = request.is_read() && !request.is_upgrade();
    if is_alone || may_be_file {
        let found = match site().await {
            Ok(site) if is_alone => {
                let response = answer_alone(&site, files, request);
                let is_missing = AssetPath::of_request(request.target).is_some()
                    && request.is_read()
                    && routing::is_unclaimed(&site, request);
                match is_missing {
                    true => Box::pin(other_versions::after_site(incoming, service, target)).await.or(Some(response)),
                    false => Some(response),
                }
            }
            Ok(site) => answer_before_server(&site, request),
            Err(error) => return Report::begin(incoming, service.apps.clone(), target.clone()).refuse(error.into()),
        };
        if let Some(response) = found {
            service.apps.served_file(target, response.status().as_u16(), arrived.elapsed());
            return response;
        }
    }
    // Boxed, so that a file does not pay for the proxy's state.
    let response = Box::pin(proxy(incoming, service, target.clone(), body)).await;
    if response.status() != StatusCode::NOT_FOUND || !may_be_file || !request.asks_for_html() {
        return response;
    }
    // The site is looked up again, because holding it while the app works would keep it from being freed.
    match site().await {
        Ok(site) => answer_after_server(&site, files, request).unwrap_or(response),
        Err(error) => report::respond(&error.into(), incoming.transaction),
    }
}

/// See [`Request::origin`].
fn origin(request: &HttpRequest) -> (bool, String) {
    (tls::is_secure(request), gateway::domain(request).unwrap_or_default().into_owned())
}

impl<'a> Request<'a> {
    fn new(incoming: &Incoming<'a>, origin: &'a dyn Fn() -> (bool, String)) -> Self {
        let Incoming { request, target, .. } = *incoming;
        Self { method: request.method(), target, client_path: request.uri().path(), headers: request.headers(), origin }
    }

    fn path(&self) -> &str {
        self.target.split_once('?').map_or(self.target, |(path, _)| path)
    }

    fn is_read(&self) -> bool {
        matches!(*self.method, Method::GET | Method::HEAD)
    }

    /// A WebSocket may share its path with a page. Some clients offer `h2c` with every plain request.
    fn is_upgrade(&self) -> bool {
        self.headers.get(UPGRADE).is_some_and(|protocol| protocol != "h2c")
    }

    /// Browsers name HTML when they navigate, but not when a script calls an API.
    fn asks_for_html(&self) -> bool {
        accepts_html(self.headers)
    }
}
