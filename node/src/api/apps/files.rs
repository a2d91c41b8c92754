//! Static files: the directory of an app's archive that the node serves without a container.
//!
//! | File | Job |
//! | --- | --- |
//! | `files/cache.rs` | keeps unpacked sites within the node's limits, and loads each once |
//! | `files/unpack.rs` | turns a directory of the archive into a site |
//! | `files/site.rs` | maps a path to a file |
//! | `files/routing.rs` | chooses among a file, a rule of `_redirects`, the fallback and an error |
//! | `files/custom_headers.rs` | applies `_headers` |
//! | `files/metadata.rs` | content types and `Cache-Control` |
//! | `files/respond.rs` | content codings, preconditions and ranges |
//! | `files/content.rs` | holds content in memory or on disk, and streams it |
//! | `files/other_versions.rs` | serves the hashed assets of replaced versions |
//! | `files/asset_index.rs` | recognizes hashed assets, and lists those of an archive |
//!
//! No request reaches the file system by name: a path is only ever a key in a map.

mod asset_index;
mod cache;
mod content;
mod custom_headers;
mod metadata;
pub(super) mod other_versions;
mod respond;
mod routing;
mod site;
#[cfg(test)]
mod tests;
mod unpack;

use std::{
    collections::HashSet,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{HeaderMap, UPGRADE},
    },
};
use bytes::Bytes;
use protocol::{
    ByteSize,
    app::{Form, StaticFiles},
};
use whisp_entities::{Entities, resolved::ResolvedAction};
use whisp_invoke::apps::{Failure, FailureKind, Target};

pub(super) use self::asset_index::AssetPath;
pub(in crate::api) use self::unpack::read_rules;
use self::{
    asset_index::AssetIndex,
    cache::{Cache, Key},
    routing::{answer_after_server, answer_alone, answer_before_server},
    site::Site,
};
use super::{
    AppService, Incoming,
    proxy::proxy,
    report::{self, Report},
};
use crate::api::{body::Body, gateway, headers::accepts_html, tls};

/// The static files of all apps on this node.
#[derive(Clone)]
pub(crate) struct Files {
    sites: Arc<Cache<Site>>,
    asset_indexes: Arc<Cache<AssetIndex>>,
}

/// Where unpacked files are kept.
pub(crate) struct Storage {
    /// `apps.static_memory`.
    pub memory: ByteSize,
    /// The largest index of one site. One that exceeds `memory` evicts all other sites.
    pub max_index: ByteSize,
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
    /// Whether the client used HTTPS, and the host name. Only a site with rules asks.
    pub origin: &'a dyn Fn() -> (bool, String),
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
    let origin = || origin(incoming.request);
    let request = Request::new(incoming, &origin);
    let site = || service.files.site(&incoming.state.entities, target, files);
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

impl Files {
    pub fn new(storage: Storage) -> Self {
        let in_memory = Storage {
            memory: asset_index::CACHE_MEMORY,
            max_index: asset_index::CACHE_MEMORY,
            disk: ByteSize::mib(0),
            directory: PathBuf::new(),
            is_disk_short: Box::new(|| false),
        };
        Self { sites: Arc::new(Cache::new(storage)), asset_indexes: Arc::new(Cache::new(in_memory)) }
    }

    pub fn disk_bytes(&self) -> u64 {
        self.sites.disk_bytes()
    }

    /// Removes the sites that have been unused for `idle`, unless their archive is one of `current`.
    pub async fn remove_obsolete(&self, current: &HashSet<[u8; 32]>, idle: Duration) {
        self.sites.remove_obsolete(current, idle).await;
    }

    /// Loads the files of a version that is being rolled out, if it has any.
    pub(super) async fn check(&self, entities: &Entities, target: &Target) -> Result<(), FilesError> {
        let Some(files) = &target.app.files else { return Ok(()) };
        let site = self.site(entities, target, files).await?;
        check(&site, target.app.form, files).map_err(FilesError::Invalid)
    }

    async fn site(&self, entities: &Entities, target: &Target, files: &StaticFiles) -> Result<Arc<Site>, FilesError> {
        let code = target.action.action.exec.code().ok_or_else(no_archive)?;
        let read = || read_archive(entities.clone(), Arc::clone(&target.action));
        self.sites.get(Key { archive: code.sha256, dir: files.dir.clone() }, read).await
    }
}

async fn read_archive(entities: Entities, version: Arc<ResolvedAction>) -> Result<Bytes, FilesError> {
    match entities.code(&version).await {
        Ok(archive) => archive.ok_or_else(no_archive),
        Err(error) => Err(FilesError::Unavailable(format!("the archive cannot be read ({})", error.text()))),
    }
}

fn no_archive() -> FilesError {
    FilesError::Invalid("the app has no archive".to_owned())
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
