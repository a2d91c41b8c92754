//! Static files: the directory of an app's archive that the node serves without a container.
//!
//! | File | Job |
//! | --- | --- |
//! | `files/cache.rs` | keeps unpacked sites within the node's limits, and loads each once |
//! | `files/unpack.rs` | turns a directory of the archive into a site |
//! | `files/site.rs` | maps a path to a file |
//! | `files/metadata.rs` | content types and `Cache-Control` |
//! | `files/respond.rs` | content codings, preconditions and ranges |
//! | `files/content.rs` | holds content in memory or on disk, and streams it |
//!
//! No request reaches the file system by name: a path is only ever a key in a map.

mod cache;
mod content;
mod metadata;
mod respond;
mod site;
#[cfg(test)]
mod tests;
mod unpack;

use std::{path::PathBuf, sync::Arc, time::Instant};

use actix_web::{
    HttpResponse,
    http::{
        Method, StatusCode,
        header::{ACCEPT, ALLOW, CACHE_CONTROL, HeaderMap, HeaderValue, LOCATION, UPGRADE, VARY},
    },
};
use percent_encoding::percent_decode_str;
use protocol::{
    ByteSize,
    app::{Form, StaticFiles},
};
use whisp_entities::Entities;
use whisp_invoke::apps::{Failure, FailureKind, Target};

use self::{
    cache::{Cache, Key},
    site::{Route, Site},
};
use super::{
    AppService, Incoming,
    proxy::proxy,
    report::{self, Report},
};
use crate::api::body::Body;

/// The static files of all apps on this node.
#[derive(Clone)]
pub(crate) struct Files(Arc<Cache>);

/// Where unpacked files are kept.
pub(crate) struct Storage {
    /// `apps.static_memory`.
    pub memory: ByteSize,
    /// `apps.static_disk`.
    pub disk: ByteSize,
    /// Holds files without a name, so nothing is left behind.
    pub directory: PathBuf,
    pub is_disk_short: Box<dyn Fn() -> bool + Send + Sync>,
}

/// What matters of a request.
#[derive(Clone, Copy)]
struct Request<'a> {
    pub method: &'a Method,
    /// The path and query as the app sees them.
    pub target: &'a str,
    /// The path as the client sent it, which includes a gateway's base path.
    pub client_path: &'a str,
    pub headers: &'a HeaderMap,
}

/// Why an app's files cannot be served. The text is a clause for the app's owner or the log, not for visitors.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum FilesError {
    /// The archive is at fault, so a retry fails too.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
}

impl From<FilesError> for Failure {
    fn from(error: FilesError) -> Self {
        let kind = match error {
            FilesError::Invalid(_) => FailureKind::DidNotStart,
            FilesError::Unavailable(_) => FailureKind::Unavailable,
        };
        Self::new(kind, format!("The static files cannot be served: {error}."))
    }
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
    let Incoming { request, target: path_and_query, .. } = *incoming;
    let (method, headers, client_path) = (request.method(), request.headers(), request.uri().path());
    let request = Request { method, target: path_and_query, client_path, headers };
    let site = || service.files.site(&incoming.state.entities, target, files);
    let may_be_file = request.is_read() && !request.is_upgrade();
    if is_alone || may_be_file {
        let found = match site().await {
            Ok(site) if is_alone => Some(answer_alone(&site, files, request)),
            Ok(site) => existing(&site, request),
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
        Ok(site) => fallback(&site, files, request).unwrap_or(response),
        Err(error) => report::respond(&error.into(), incoming.transaction),
    }
}

impl Files {
    pub fn new(storage: Storage) -> Self {
        Self(Arc::new(Cache::new(storage)))
    }

    /// Loads the files of a version that is being rolled out, if it has any.
    pub(super) async fn check(&self, entities: &Entities, target: &Target) -> Result<(), FilesError> {
        let Some(files) = &target.app.files else { return Ok(()) };
        let site = self.site(entities, target, files).await?;
        check(&site, target.app.form, files).map_err(FilesError::Invalid)
    }

    async fn site(&self, entities: &Entities, target: &Target, files: &StaticFiles) -> Result<Arc<Site>, FilesError> {
        let no_archive = || FilesError::Invalid("the app has no archive".to_owned());
        let code = target.action.action.exec.code().ok_or_else(no_archive)?;
        let read_archive = || {
            let (entities, action) = (entities.clone(), Arc::clone(&target.action));
            async move {
                let archive = entities.code(&action).await;
                let unreadable = |error| FilesError::Unavailable(format!("the archive cannot be read ({error})"));
                archive.map_err(|error| unreadable(error.text().to_owned()))?.ok_or_else(no_archive)
            }
        };
        self.0.get(Key { archive: code.sha256, dir: files.dir.clone() }, read_archive).await
    }
}

fn check(site: &Site, form: Form, files: &StaticFiles) -> Result<(), String> {
    let dir = &files.dir;
    match &files.fallback {
        Some(name) if site.file(name).is_none() => {
            Err(format!("the fallback `{name}` is not a file in the directory `{dir}`, or is a dotfile or a link"))
        }
        _ if form == Form::Static && site.is_empty() => {
            Err(format!("the directory `{dir}` has no files other than dotfiles and links"))
        }
        _ => Ok(()),
    }
}

/// 200 · 206 · 304 · 307 a directory without its slash · 404 · 405 · 412 · 416.
fn answer_alone(site: &Site, files: &StaticFiles, request: Request<'_>) -> HttpResponse {
    if !request.is_read() {
        let mut response = respond::plain(StatusCode::METHOD_NOT_ALLOWED);
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    // A missing script or image must fail as such, instead of being parsed as HTML.
    let is_page = || request.asks_for_html() || !last_segment(request.path()).contains('.');
    let found = existing(site, request).or_else(|| is_page().then(|| fallback(site, files, request))?);
    found.unwrap_or_else(|| match site.file("404.html") {
        Some(page) => respond::not_found(page, request),
        None => respond::plain(StatusCode::NOT_FOUND),
    })
}

fn existing(site: &Site, request: Request<'_>) -> Option<HttpResponse> {
    let raw = request.path();
    let path = percent_decode_str(raw).decode_utf8().ok()?;
    // An encoded slash is no separator for the gateway or a proxy, whose rules it would evade.
    if path.len() != raw.len() && path.matches('/').count() != raw.matches('/').count() {
        return None;
    }
    match site.route(&path)? {
        // The gateway maps its bare base path to an index, whose relative links would then leave the site.
        Route::File(file) if !raw.ends_with('/') || request.client_path.ends_with('/') => {
            Some(respond::file(file, request))
        }
        Route::File(_) | Route::Directory => add_slash(request),
    }
}

/// The location is relative, so it stays on the client's host and below any prefix that a gateway has removed.
fn add_slash(request: Request<'_>) -> Option<HttpResponse> {
    let query = &request.target[request.path().len()..];
    let location = HeaderValue::try_from(format!("./{}/{query}", last_segment(request.client_path))).ok()?;
    // Temporary, because the next version may have a file here.
    let mut response = respond::plain(StatusCode::TEMPORARY_REDIRECT);
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}

fn fallback(site: &Site, files: &StaticFiles, request: Request<'_>) -> Option<HttpResponse> {
    if request.path().contains("/.") {
        return None;
    }
    let mut response = respond::file(site.file(files.fallback.as_ref()?)?, request);
    response.headers_mut().insert(CACHE_CONTROL, metadata::REVALIDATE);
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    Some(response)
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

impl Request<'_> {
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
        respond::weighted(self.headers, ACCEPT).any(|(name, q)| q > 0.0 && name.eq_ignore_ascii_case("text/html"))
    }
}
