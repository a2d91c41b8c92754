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

use std::{path::PathBuf, sync::Arc};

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
use whisp_entities::{Entities, ResolvedAction};

use self::{
    cache::{Cache, Key},
    site::{Route, Site},
};

/// The static files of all apps on this node.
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
pub(super) struct Request<'a> {
    pub method: &'a Method,
    /// The path and query as the app sees them.
    pub target: &'a str,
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

impl Files {
    pub fn new(storage: Storage) -> Self {
        Self(Arc::new(Cache::new(storage)))
    }

    /// The response to `request`, or `None` if it is for the app's container.
    pub(super) async fn answer(
        &self,
        entities: &Entities,
        action: &Arc<ResolvedAction>,
        request: Request<'_>,
    ) -> Result<Option<HttpResponse>, FilesError> {
        let Some((form, files)) = files_of(action) else { return Ok(None) };
        if form == Form::Static {
            let site = self.site(entities, action, files).await?;
            return Ok(Some(answer_alone(&site, files, request)));
        }
        if !request.is_read() || request.is_upgrade() {
            return Ok(None);
        }
        let site = self.site(entities, action, files).await?;
        Ok(existing(&site, request))
    }

    /// The fallback that replaces a 404 of the app's container, if there is one for `request`.
    pub(super) async fn fallback(
        &self,
        entities: &Entities,
        action: &Arc<ResolvedAction>,
        request: Request<'_>,
    ) -> Result<Option<HttpResponse>, FilesError> {
        let Some((_, files)) = files_of(action) else { return Ok(None) };
        if files.fallback.is_none() || !request.is_read() || !request.asks_for_html() {
            return Ok(None);
        }
        let site = self.site(entities, action, files).await?;
        Ok(fallback(&site, files, request))
    }

    /// Loads the files of a version that is being rolled out, if it has any.
    pub(super) async fn check(&self, entities: &Entities, action: &Arc<ResolvedAction>) -> Result<(), FilesError> {
        let Some((form, files)) = files_of(action) else { return Ok(()) };
        let site = self.site(entities, action, files).await?;
        check(&site, form, files).map_err(FilesError::Invalid)
    }

    async fn site(
        &self,
        entities: &Entities,
        action: &Arc<ResolvedAction>,
        files: &StaticFiles,
    ) -> Result<Arc<Site>, FilesError> {
        let no_archive = || FilesError::Invalid("the app has no archive".to_owned());
        let code = action.action.exec.code().ok_or_else(no_archive)?;
        let read_archive = || {
            let (entities, action) = (entities.clone(), Arc::clone(action));
            async move {
                let archive = entities.code(&action).await;
                archive.map_err(|error| FilesError::Unavailable(error.text().to_string()))?.ok_or_else(no_archive)
            }
        };
        self.0.get(Key { archive: code.sha256, dir: files.dir.clone() }, read_archive).await
    }
}

fn files_of(action: &ResolvedAction) -> Option<(Form, &StaticFiles)> {
    let app = action.app.as_ref()?;
    Some((app.form, app.files.as_ref()?))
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
    let is_page = || request.asks_for_html() || !request.last_segment().contains('.');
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
        Route::File(file) => Some(respond::file(file, request)),
        Route::Directory => add_slash(request),
    }
}

/// The location is relative, so it stays on the client's host and below any prefix that a gateway has removed.
fn add_slash(request: Request<'_>) -> Option<HttpResponse> {
    let query = &request.target[request.path().len()..];
    let location = HeaderValue::try_from(format!("./{}/{query}", request.last_segment())).ok()?;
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

impl Request<'_> {
    fn path(&self) -> &str {
        self.target.split_once('?').map_or(self.target, |(path, _)| path)
    }

    fn last_segment(&self) -> &str {
        self.path().rsplit('/').next().unwrap_or_default()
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
