//! An unpacked directory, and the paths at which its files are served.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use whisp_containers::runtime::archive::listing::normalize;
use whisp_site_rules::SiteRules;

use super::content::{Content, Pack};

pub struct Site {
    /// By decoded path, which starts with a slash.
    routes: HashMap<Box<str>, Route>,
    pub rules: SiteRules,
    pub pack: Pack,
    /// Bytes of the index, the rules and the content in memory.
    pub memory: u64,
}

pub enum Route {
    File(Arc<File>),
    /// A directory that has an index, named without the trailing slash.
    MissingSlash(Arc<File>),
    /// `name.html`, named as `name/`.
    ExtraSlash(Arc<File>),
}

impl Route {
    pub fn file(&self) -> &File {
        let (Self::File(file) | Self::MissingSlash(file) | Self::ExtraSlash(file)) = self;
        file
    }
}

/// A file with its response headers.
pub struct File {
    /// Relative to the site's directory.
    pub path: Box<str>,
    pub content_type: &'static str,
    pub cache_control: &'static str,
    pub identity: Representation,
    pub gzip: Option<Representation>,
    pub brotli: Option<Representation>,
}

/// A file in one content coding.
#[derive(Clone)]
pub struct Representation {
    pub etag: Bytes,
    pub content: Content,
}

impl Site {
    /// `index_bytes`: the sum of [`Site::index_bytes`] for `files`.
    pub fn new(files: Vec<File>, rules: SiteRules, pack: Pack, index_bytes: u64) -> Self {
        let files: Vec<_> = files.into_iter().map(Arc::new).collect();
        let mut routes = HashMap::with_capacity(files.len());
        let mut add = |path: String, route| _ = routes.entry(path.into_boxed_str()).or_insert(route);
        // The first claim to a path wins: a file's own name, then `name.html`, then a directory.
        for file in &files {
            add(format!("/{}", file.path), Route::File(Arc::clone(file)));
        }
        for file in &files {
            if let Some(stem) = file.path.strip_suffix(".html") {
                add(format!("/{stem}"), Route::File(Arc::clone(file)));
            }
        }
        for file in &files {
            if &*file.path == "index.html" {
                add("/".to_owned(), Route::File(Arc::clone(file)));
            } else if let Some(directory) = file.path.strip_suffix("/index.html") {
                add(format!("/{directory}/"), Route::File(Arc::clone(file)));
                add(format!("/{directory}"), Route::MissingSlash(Arc::clone(file)));
            }
        }
        for file in &files {
            if let Some(stem) = file.path.strip_suffix(".html") {
                add(format!("/{stem}/"), Route::ExtraSlash(Arc::clone(file)));
            }
        }
        Self { routes, memory: index_bytes + rules.memory_bytes + pack.memory_bytes(), rules, pack }
    }

    /// An estimate of the memory that the file at `path` takes without its content.
    pub fn index_bytes(path: &str) -> u64 {
        let routes = if path.ends_with(".html") { 4 } else { 1 };
        512 + (routes + 1) * (path.len() as u64 + 32)
    }

    /// The route of a path as a request has it.
    pub fn route(&self, raw: &str) -> Option<&Route> {
        let path = percent_decode_str(raw).decode_utf8().ok()?;
        // An encoded slash is no separator for the gateway or a proxy, whose rules it would evade.
        if path.len() != raw.len() && path.matches('/').count() != raw.matches('/').count() {
            return None;
        }
        self.routes.get(&*path)
    }

    /// The file that has the relative path `name`.
    pub fn file(&self, name: &str) -> Option<&File> {
        let name = normalize(name);
        match self.routes.get(format!("/{name}").as_str())? {
            Route::File(file) if *file.path == name => Some(file),
            _ => None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.routes.is_empty() && self.rules.redirects.is_empty()
    }
}
