//! The dashboard's files, built from TypeScript and embedded.
//!
//! | path | job |
//! | --- | --- |
//! | `ui/` | the npm project with the pages |
//! | `build.rs`, `build/` | bundles that project, adds licence notices and compresses the result |
//!
//! `node/src/api/ingress/dashboard/` serves the files.

/// An embedded file.
#[derive(Debug)]
pub struct File {
    /// Relative to the dashboard's URL, such as `index.html`.
    pub path: &'static str,
    pub content_type: &'static str,
    /// A weak entity tag with its quotes. It identifies the content in any encoding.
    pub etag: &'static str,
    /// The content, compressed with gzip.
    pub gzip: &'static [u8],
}

impl File {
    /// Whether the name contains a hash of the content, so that it can be cached forever.
    pub fn is_immutable(&self) -> bool {
        self.path.starts_with("assets/")
    }
}

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The file at `path`. The empty path is `index.html`.
pub fn file(path: &str) -> Option<&'static File> {
    let path = if path.is_empty() { "index.html" } else { path };
    FILES.iter().find(|file| file.path == path)
}
