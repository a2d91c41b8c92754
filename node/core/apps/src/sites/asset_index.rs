//! Recognizes hashed assets by their paths, and lists those of an archive, so that a miss unpacks nothing.

use std::collections::HashMap;

use protocol::ByteSize;
use whisp_containers::runtime::archive::listing;

use super::{FilesError, Storage, cache::Cached};

/// For all indexes of a node. They have their own cache, so that misses evict no site.
pub(super) const CACHE_MEMORY: ByteSize = ByteSize::mib(64);
/// For one index. All that one request searches must fit into the cache together.
const MAX_MEMORY: ByteSize = ByteSize::mib(4);
/// What a file takes besides its path.
const ENTRY_BYTES: u64 = 160;

/// Every path below these changes with its content. Next.js serves `.next` as `_next`.
const VERSIONED_DIRECTORIES: [&str; 5] = ["_next/static/", ".next/static/", "_nuxt/", "_astro/", "_app/immutable/"];

/// The path of a hashed asset, in a URL or in an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssetPath<'a> {
    /// Empty, or with a trailing slash.
    pub dir: &'a str,
    /// The file's name, or its path in a versioned directory.
    pub name: &'a str,
}

impl<'a> AssetPath<'a> {
    /// `target` is a path with an optional query.
    pub fn of_request(target: &'a str) -> Option<Self> {
        Self::parse(target.split_once('?').map_or(target, |(path, _)| path))
    }

    /// Accepts more names than get `immutable`, because a mistake only keeps a deleted file available for a while.
    fn parse(path: &'a str) -> Option<Self> {
        let file_name = path.rsplit('/').next()?;
        let (stem, extension) = file_name.rsplit_once('.')?;
        let is_hashed = match extension {
            "js" | "mjs" | "css" | "wasm" | "woff" | "woff2" | "ttf" | "otf" => is_hashed_bundle(path, stem),
            "json" | "svg" | "png" | "jpg" | "jpeg" | "gif" | "webp" | "avif" | "ico" => is_hashed_content(stem),
            _ => return None,
        };
        let versioned = VERSIONED_DIRECTORIES.iter().find_map(|dir| Some(path.find(dir)? + dir.len()));
        let (dir, name) = path.split_at(versioned.or(is_hashed.then_some(path.len() - file_name.len()))?);
        Some(Self { dir, name })
    }
}

fn is_hashed_bundle(path: &str, stem: &str) -> bool {
    let is_random = |hash: &[u8]| hash.iter().any(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    hex_parts(stem).next().is_some()
        || base64_suffix(stem).is_some_and(|hash| is_random(hash) || path.contains("assets/"))
}

/// People name images and data with dates and words, and expect a deleted one to be gone.
fn is_hashed_content(stem: &str) -> bool {
    hex_parts(stem).any(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
        || base64_suffix(stem).is_some_and(|hash| hash[1..].iter().any(u8::is_ascii_uppercase))
}

/// As in webpack's `main.3f2a9c1b.chunk`.
fn hex_parts(stem: &str) -> impl Iterator<Item = &str> {
    stem.split(['.', '-', '_']).filter(|part| part.len() >= 8 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// As in Vite's `index-BxK3_a9Q` and VitePress's `index.md.BxK3_a9Q.lean`.
fn base64_suffix(stem: &str) -> Option<&[u8]> {
    let [b'-' | b'.', hash @ ..] = stem.trim_end_matches(".lean").as_bytes().last_chunk::<9>()? else { return None };
    hash.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')).then_some(&hash[..])
}

/// The hashed assets of an archive, whether they are public or not.
#[derive(Default)]
pub struct AssetIndex {
    by_name: HashMap<Box<str>, Copies>,
    memory: u64,
}

/// A build may write a file to several directories.
#[derive(Default)]
struct Copies {
    dirs: Vec<Box<str>>,
    is_empty: bool,
}

impl AssetIndex {
    /// `files` are paths with sizes.
    fn new<'a>(files: impl Iterator<Item = (&'a str, u64)>) -> Result<Self, FilesError> {
        let mut index = Self::default();
        for (path, size) in files.filter(|(path, _)| !path.starts_with("node_modules/")) {
            let Some(asset) = AssetPath::parse(path) else { continue };
            index.memory += ENTRY_BYTES + path.len() as u64;
            if index.memory > MAX_MEMORY.bytes() {
                let limit = MAX_MEMORY.as_mib();
                return Err(FilesError::Invalid(format!("the index of its hashed assets exceeds {limit} MB")));
            }
            let copies = index.by_name.entry(asset.name.into()).or_default();
            copies.dirs.push(asset.dir.into());
            copies.is_empty = size == 0;
        }
        Ok(index)
    }

    /// The directories that have the asset `name`.
    pub fn dirs_of(&self, name: &str) -> &[Box<str>] {
        self.by_name.get(name).map_or(&[], |copies| &copies.dirs)
    }

    /// An asset that can stand in for `name`, which another version has in `dirs`. It exists nowhere else, so a server
    /// that sends it publishes one of `dirs`. `None` if this version has `name` there itself.
    pub fn sibling(&self, name: &str, dirs: &[Box<str>]) -> Option<AssetPath<'_>> {
        // Bounds the comparisons. Leaving a directory out only rejects more.
        const MAX_COPIES: usize = 8;
        let is_shared = |dir: &str| !dir.is_empty() && dirs.iter().take(MAX_COPIES).any(|other| **other == *dir);
        if self.dirs_of(name).iter().any(|dir| is_shared(dir)) {
            return None;
        }
        let extension = name.rsplit('.').next()?;
        self.by_name
            .iter()
            .filter(|(_, copies)| !copies.is_empty && copies.dirs.iter().all(|dir| is_shared(dir)))
            .map(|(name, copies)| AssetPath { dir: &copies.dirs[0], name })
            .min_by_key(|sibling| (!sibling.name.ends_with(extension), sibling.name))
    }
}

impl Cached for AssetIndex {
    fn load(archive: &[u8], dir: &str, _: &Storage) -> Result<Self, FilesError> {
        let listed = listing::list(archive, dir).map_err(FilesError::Invalid)?;
        Self::new(listed.iter().map(|file| (file.path.as_str(), file.size)))
    }

    fn memory(&self) -> u64 {
        self.memory
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(paths: &[&str]) -> AssetIndex {
        AssetIndex::new(paths.iter().map(|path| (*path, 1))).unwrap()
    }

    #[test]
    fn the_names_of_common_bundlers_are_hashed() {
        for (dir, name) in [
            ("/assets/", "index-BxK3_a9Q.js"),
            ("/assets/", "index-abc-efgh.css"),
            ("/assets/", "logo-CHdo91hT.svg"),
            ("/assets/", "index.md.BxK3_a9Q.lean.js"),
            ("/", "chunk-5INURTSO.js"),
            ("/static/js/", "787.28471936.chunk.js"),
            ("/static/admin/", "icon.39b290681a8b.svg"),
            ("/shop/_next/static/", "Xk2/_buildManifest.js"),
            ("/_nuxt/", "DlAUqK2U.js"),
        ] {
            assert_eq!(AssetPath::of_request(&format!("{dir}{name}?a=b/c.d")), Some(AssetPath { dir, name }));
        }
        for path in [
            "/",
            "/sw.js",
            "/bootstrap-carousel.js",
            "/éééééé.js",
            "/commit-3f2a9c1b.html",
            "/assets/index-BxK3_a9Q.js.map",
            "/assets/IMG-20240101.jpg",
            "/assets/team-Portrait.jpg",
        ] {
            assert_eq!(AssetPath::of_request(path), None, "{path}");
        }
    }

    #[test]
    fn a_sibling_proves_that_a_directory_is_public() {
        let old = index(&["client/a-11111111.js", "server/b-11111111.js", "client/c-11111111.js", "d-11111111.js"]);
        let new = index(&["client/e-22222222.js", "server/e-22222222.js", "client/c-11111111.js", "d-22222222.js"]);
        let sibling = |name| new.sibling(name, old.dirs_of(name));
        assert_eq!(sibling("a-11111111.js"), Some(AssetPath { dir: "client/", name: "c-11111111.js" }));
        assert_eq!(sibling("b-11111111.js"), None, "the server would send the client's copy");
        assert_eq!(sibling("c-11111111.js"), None, "the server has refused this very file");
        assert_eq!(sibling("d-11111111.js"), None, "the top holds the whole app");
    }

    #[test]
    fn an_index_is_bounded() {
        assert!(AssetIndex::new(std::iter::repeat_n(("assets/a-11111111.js", 1), 20_000)).is_ok());
        assert!(AssetIndex::new(std::iter::repeat_n(("assets/a-11111111.js", 1), 30_000)).is_err());
    }
}
