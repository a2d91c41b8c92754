//! An unpacked directory, and the paths at which its files are served.

use std::{collections::HashMap, sync::Arc};

use actix_web::http::header::HeaderValue;
use whisp_containers::runtime::archive::listing::normalize;

use super::content::{Content, Pack};

pub(super) struct Site {
    /// By decoded path, which starts with a slash.
    routes: HashMap<Box<str>, Route>,
    pub pack: Pack,
    /// Bytes of the index and of the content in memory.
    pub memory: u64,
}

pub(super) enum Route {
    File(Arc<File>),
    /// A directory that has an index, named without the trailing slash.
    Directory,
}

/// A file with its response headers.
pub(super) struct File {
    /// Relative to the site's directory.
    pub path: Box<str>,
    pub content_type: HeaderValue,
    pub cache_control: HeaderValue,
    pub identity: Representation,
    pub gzip: Option<Representation>,
    pub brotli: Option<Representation>,
}

/// A file in one content coding.
#[derive(Clone)]
pub(super) struct Representation {
    pub etag: HeaderValue,
    pub content: Content,
}

impl Site {
    /// `index_bytes`: the sum of [`Site::index_bytes`] for `files`.
    pub fn new(files: Vec<File>, pack: Pack, index_bytes: u64) -> Self {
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
                add(format!("/{directory}"), Route::Directory);
            }
        }
        Self { routes, memory: index_bytes + pack.memory_bytes(), pack }
    }

    /// An estimate of the memory that the file at `path` takes without its content.
    pub fn index_bytes(path: &str) -> u64 {
        let routes = if path.ends_with(".html") { 4 } else { 1 };
        512 + (routes + 1) * (path.len() as u64 + 32)
    }

    pub fn route(&self, path: &str) -> Option<&Route> {
        self.routes.get(path)
    }

    /// The file that has the relative path `name`.
    pub fn file(&self, name: &str) -> Option<&File> {
        let name = normalize(name);
        match self.route(&format!("/{name}"))? {
            Route::File(file) if *file.path == name => Some(file),
            _ => None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }
}
