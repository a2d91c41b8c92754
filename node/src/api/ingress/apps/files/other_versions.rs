//! Serves a hashed asset that the request's version lacks from the archive of a replaced version, or from the other side
//! of a canary. No container of that version starts.
//!
//! A static directory is public. Of the rest of an archive, only the app's server knows what it publishes, where and to
//! whom. The node therefore asks it for a sibling: a current asset of the same directory, with the client's headers.

use std::sync::Arc;

use actix_web::{
    HttpResponse,
    http::{
        Method, StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName},
    },
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use protocol::app::Form;
use whisp_apps::{
    serving::Target,
    sites::{AssetIndex, AssetPath, Site, metadata::media_type},
};
use whisp_base::clock;
use whisp_containers::runtime::archive::listing::normalize;
use whisp_entities::versions::AssetSource;

use super::{
    Request, origin, respond,
    routing::{ForcedByRule, answer_before_server},
};
use crate::api::{
    ingress::apps::{AppService, Incoming, proxy::proxy, request::Content},
    request::body::Body,
};

/// Ask for one byte of a sibling, whatever the client has cached.
const SIBLING_HEADERS: [(&str, &str); 2] = [("range", "bytes=0-0"), ("if-none-match", "\"whisp\"")];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_').remove(b'~');

/// Whether [`after_server`] applies to a request, should it miss.
pub(in crate::api::ingress::apps) fn may_follow_server(incoming: &Incoming<'_>, target: &Target) -> bool {
    let request = incoming.request;
    target.app.form != Form::Static
        && AssetPath::of_request(incoming.target).is_some()
        && matches!(*request.method(), Method::GET | Method::HEAD)
        && Content::of(request.method(), request.headers())
            .is_ok_and(|content| !content.has_body() && content != Content::WebSocket)
}

/// Whether the `response` for an asset lacks it. Single-page apps answer every unknown path with their page.
pub(in crate::api::ingress::apps) fn is_miss(response: &HttpResponse) -> bool {
    let is_html = || response.headers().get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    response.status() == StatusCode::NOT_FOUND || response.status().is_success() && is_html()
}

/// What replaces the miss of a site without a server.
pub(super) async fn after_site(incoming: &Incoming<'_>, service: &AppService, target: &Target) -> Option<HttpResponse> {
    Search::new(incoming, service, target)?.in_static_dirs().await
}

/// Replaces the `miss` of a server, if another version has the asset.
pub(in crate::api::ingress::apps) async fn after_server(
    incoming: &Incoming<'_>,
    service: &AppService,
    target: &Target,
    miss: HttpResponse,
    body: &mut Body,
) -> HttpResponse {
    if miss.extensions().contains::<ForcedByRule>() {
        return miss;
    }
    let Some(search) = Search::new(incoming, service, target) else { return miss };
    if let Some(response) = search.in_static_dirs().await {
        return response;
    }
    let Some(found) = search.in_archives().await else { return miss };
    // Its body may hold the server's only slot.
    drop(miss);
    search.serve_if_published(&found, body).await.unwrap_or_else(|| respond::plain(StatusCode::NOT_FOUND))
}

struct Search<'a> {
    incoming: &'a Incoming<'a>,
    service: &'a AppService,
    target: &'a Target,
    /// As the request has it.
    url_dir: &'a str,
    /// Decoded.
    name: String,
}

/// An asset outside a static directory, which may be private.
struct ServerAsset<'a> {
    source: &'a AssetSource,
    dir: String,
    sibling_url: String,
}

impl<'a> Search<'a> {
    fn new(incoming: &'a Incoming<'a>, service: &'a AppService, target: &'a Target) -> Option<Self> {
        let asset = AssetPath::of_request(incoming.target)?;
        let name = percent_decode_str(asset.name).decode_utf8().ok()?.into_owned();
        Some(Self { incoming, service, target, url_dir: asset.dir, name })
    }

    async fn in_static_dirs(&self) -> Option<HttpResponse> {
        // An app that has given up its static directory may now guard those files.
        self.target.app.files.as_ref()?;
        let origin = || origin(self.incoming.request);
        let request = Request::new(self.incoming, &origin);
        let url_dir = percent_decode_str(self.url_dir).decode_utf8().ok()?;
        for source in self.target.action.asset_sources(clock::unix_ms()) {
            let Some(static_dir) = &source.static_dir else { continue };
            let Some(index) = self.index(source).await else { continue };
            let is_requested = |dir: &str| dir.trim_end_matches('/') == normalize(&format!("{static_dir}{url_dir}"));
            if index.dirs_of(&self.name).iter().any(|dir| is_requested(dir)) {
                let site = self.site(source, static_dir).await?;
                site.route(request.path())?;
                return answer_before_server(&site, request);
            }
        }
        None
    }

    async fn in_archives(&self) -> Option<ServerAsset<'a>> {
        let version = &self.target.action;
        for source in version.asset_sources(clock::unix_ms()) {
            let Some(index) = self.index(source).await else { continue };
            let dirs = index.dirs_of(&self.name);
            if !dirs.is_empty() {
                let own = self.index(&AssetSource::of(&version.action, version.revision)?).await?;
                let sibling = own.sibling(&self.name, dirs)?;
                let sibling_url = format!("{}{}", self.url_dir, utf8_percent_encode(sibling.name, ESCAPED));
                return Some(ServerAsset { source, dir: sibling.dir.to_owned(), sibling_url });
            }
        }
        None
    }

    async fn serve_if_published(&self, asset: &ServerAsset<'_>, body: &mut Body) -> Option<HttpResponse> {
        let sibling_headers = self.ask_server(&asset.sibling_url, body).await?;
        let site = self.site(asset.source, &asset.dir).await?;
        let origin = || origin(self.incoming.request);
        let mut response = respond::file(site.file(&self.name)?, Request::new(self.incoming, &origin));
        if !response.status().is_client_error() {
            response.headers_mut().remove(CACHE_CONTROL);
            for (name, value) in sibling_headers.into_iter().filter(|(name, _)| is_policy(name)) {
                response.headers_mut().append(name, value);
            }
        }
        Some(response)
    }

    /// The headers with which the server gives this client the asset at `url`, if it does.
    async fn ask_server(&self, url: &str, body: &mut Body) -> Option<HeaderMap> {
        let headers = [&SIBLING_HEADERS[..], self.incoming.headers].concat();
        // Only the name may differ from the request that missed, or any route with a parameter could pass for a directory.
        let query = self.incoming.target.find('?').map_or("", |start| &self.incoming.target[start..]);
        let target = [url, query].concat();
        let request = Incoming { target: &target, headers: &headers, ..*self.incoming };
        let response = proxy(&request, self.service, self.target.clone(), body).await;
        let has_content = matches!(response.status(), StatusCode::OK | StatusCode::PARTIAL_CONTENT);
        (has_content && has_type_of(url, response.headers())).then(|| response.headers().clone())
    }

    async fn index(&self, source: &AssetSource) -> Option<Arc<AssetIndex>> {
        self.service.sites.assets_of(&self.incoming.state.entities, self.incoming.action, source).await
    }

    async fn site(&self, source: &AssetSource, dir: &str) -> Option<Arc<Site>> {
        self.service.sites.site_of(&self.incoming.state.entities, self.incoming.action, source, dir).await
    }
}

/// Compares only the subtype, because servers also send `application/javascript` and `application/font-woff`.
fn has_type_of(path: &str, headers: &HeaderMap) -> bool {
    let subtype = media_type(path).name.split(['/', ';']).nth(1);
    let sent = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    sent.zip(subtype).is_some_and(|(sent, subtype)| sent.contains(subtype))
}

/// Whether a response header says who may cache or use a file.
fn is_policy(name: &HeaderName) -> bool {
    let name = name.as_str();
    matches!(name, "cache-control" | "vary" | "content-security-policy")
        || name.starts_with("access-control-")
        || name.starts_with("cross-origin-")
}
