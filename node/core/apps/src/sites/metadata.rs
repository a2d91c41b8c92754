//! What a file's name says about its type and how long it may be cached.

pub const REVALIDATE: &str = "no-cache";
/// Without `public`, so that shared caches keep out of requests with credentials.
const IMMUTABLE: &str = "max-age=31536000, immutable";

/// Where Next.js, Nuxt, Astro and SvelteKit put files whose names change with their content.
const VERSIONED_DIRECTORIES: [&str; 4] = ["_next/static/", "_nuxt/", "_astro/", "_app/immutable/"];
/// Nuxt polls this file to detect a deployment.
const NUXT_LATEST_BUILD: &str = "_nuxt/builds/latest.json";

pub struct MediaType {
    pub name: &'static str,
    pub is_compressible: bool,
}

pub fn media_type(path: &str) -> MediaType {
    let (stem, extension) = split_name(path);
    let (name, is_compressible) = match extension.to_ascii_lowercase().as_str() {
        "html" | "htm" => ("text/html; charset=utf-8", true),
        "css" => ("text/css; charset=utf-8", true),
        "js" | "mjs" | "cjs" => ("text/javascript; charset=utf-8", true),
        "txt" | "log" | "asc" => ("text/plain; charset=utf-8", true),
        "md" => ("text/markdown; charset=utf-8", true),
        "csv" => ("text/csv; charset=utf-8", true),
        "tsv" => ("text/tab-separated-values; charset=utf-8", true),
        "ics" => ("text/calendar; charset=utf-8", true),
        "vcf" => ("text/vcard; charset=utf-8", true),
        "vtt" => ("text/vtt; charset=utf-8", true),
        "json" | "map" => ("application/json", true),
        "" if stem == "apple-app-site-association" => ("application/json", true),
        "jsonld" => ("application/ld+json", true),
        "geojson" => ("application/geo+json", true),
        "webmanifest" => ("application/manifest+json", true),
        "yaml" | "yml" => ("application/yaml", true),
        "toml" => ("application/toml", true),
        "xml" | "xsd" => ("application/xml", true),
        "xsl" | "xslt" => ("application/xslt+xml", true),
        "xhtml" => ("application/xhtml+xml", true),
        "rss" => ("application/rss+xml", true),
        "atom" => ("application/atom+xml", true),
        "wasm" => ("application/wasm", true),
        "m3u8" => ("application/vnd.apple.mpegurl", true),
        "mpd" => ("application/dash+xml", true),
        "gltf" => ("model/gltf+json", true),
        "glb" => ("model/gltf-binary", true),
        "svg" => ("image/svg+xml", true),
        "ico" => ("image/vnd.microsoft.icon", true),
        "bmp" => ("image/bmp", true),
        "ttf" => ("font/ttf", true),
        "otf" => ("font/otf", true),
        "eot" => ("application/vnd.ms-fontobject", true),
        "woff" => ("font/woff", false),
        "woff2" => ("font/woff2", false),
        "png" => ("image/png", false),
        "apng" => ("image/apng", false),
        "jpg" | "jpeg" => ("image/jpeg", false),
        "gif" => ("image/gif", false),
        "webp" => ("image/webp", false),
        "avif" => ("image/avif", false),
        "heic" => ("image/heic", false),
        "jxl" => ("image/jxl", false),
        "tif" | "tiff" => ("image/tiff", false),
        "mp3" => ("audio/mpeg", false),
        "m4a" => ("audio/mp4", false),
        "aac" => ("audio/aac", false),
        "flac" => ("audio/flac", false),
        "wav" => ("audio/wav", false),
        "ogg" | "oga" | "opus" => ("audio/ogg", false),
        "mp4" | "m4v" => ("video/mp4", false),
        "m4s" => ("video/iso.segment", false),
        "ts" => ("video/mp2t", false),
        "mov" => ("video/quicktime", false),
        "webm" => ("video/webm", false),
        "ogv" => ("video/ogg", false),
        "pdf" => ("application/pdf", false),
        "epub" => ("application/epub+zip", false),
        "docx" => ("application/vnd.openxmlformats-officedocument.wordprocessingml.document", false),
        "xlsx" => ("application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", false),
        "pptx" => ("application/vnd.openxmlformats-officedocument.presentationml.presentation", false),
        "apk" => ("application/vnd.android.package-archive", false),
        "zip" => ("application/zip", false),
        "gz" | "tgz" => ("application/gzip", false),
        "tar" => ("application/x-tar", false),
        _ => ("application/octet-stream", false),
    };
    MediaType { name, is_compressible }
}

/// Whether `path` has a known type other than HTML.
pub fn is_asset(path: &str) -> bool {
    !matches!(media_type(path).name, "text/html; charset=utf-8" | "application/octet-stream")
}

/// A wrong `immutable` cannot be taken back, so only the names that bundlers generate get it.
pub(super) fn cache_control(path: &str) -> &'static str {
    let (stem, extension) = split_name(path);
    let is_bundle = matches!(extension, "js" | "mjs" | "css")
        && (has_hex_hash(stem) || path.starts_with("assets/") && has_base64_hash(stem));
    let is_versioned = VERSIONED_DIRECTORIES.iter().any(|directory| path.starts_with(directory));
    if is_bundle || is_versioned && path != NUXT_LATEST_BUILD { IMMUTABLE } else { REVALIDATE }
}

/// The last component of `path` without its extension, and the extension.
fn split_name(path: &str) -> (&str, &str) {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.rsplit_once('.').unwrap_or((name, ""))
}

/// As in webpack's `main.3f2a9c1b`. A date or a word has only digits or only letters.
fn has_hex_hash(stem: &str) -> bool {
    stem.split(['.', '-']).skip(1).any(|part| {
        let count = |class: fn(&u8) -> bool| part.bytes().filter(class).count();
        let (digits, letters) = (count(u8::is_ascii_digit), count(|byte| matches!(byte, b'a'..=b'f')));
        part.len() >= 8 && digits + letters == part.len() && digits > 0 && letters > 0
    })
}

/// As in Vite's `index-BxK3_a9Q`. A word in camel case has at most two capitals.
fn has_base64_hash(stem: &str) -> bool {
    let Some([b'-', hash @ ..]) = stem.as_bytes().last_chunk::<9>() else { return false };
    let count = |class: fn(&u8) -> bool| hash.iter().filter(|byte| class(byte)).count();
    let (upper, lower, digits) =
        (count(u8::is_ascii_uppercase), count(u8::is_ascii_lowercase), count(u8::is_ascii_digit));
    let is_base64 = upper + lower + digits + count(|byte| matches!(byte, b'-' | b'_')) == hash.len();
    is_base64 && lower > 0 && upper > 0 && upper + digits.min(1) >= 3 && !reads_as_words(hash)
}

/// As `UIConfig` and `MyAppBar` do. Some hashes do too, which only costs their files a revalidation.
fn reads_as_words(name: &[u8]) -> bool {
    let words = name.chunk_by(|first, next| first.is_ascii_alphabetic() && next.is_ascii_lowercase());
    let words: Vec<_> = words.filter(|word| word.len() > 1).collect();
    let has_vowel = |word: &&[u8]| word.iter().any(|letter| b"aeiouy".contains(&letter.to_ascii_lowercase()));
    words.iter().all(has_vowel) && words.iter().any(|word| word.len() > 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extension_decides_the_type() {
        for (path, name) in [
            ("a.b/PHOTO.JPG", "image/jpeg"),
            ("app.min.mjs", "text/javascript; charset=utf-8"),
            ("app.js.gz", "application/gzip"),
            (".well-known/apple-app-site-association", "application/json"),
            ("a.html/html", "application/octet-stream"),
        ] {
            assert_eq!(media_type(path).name, name, "{path}");
        }
    }

    #[test]
    fn only_generated_names_are_immutable() {
        for path in [
            "js/main.3f2a9c1b.chunk.js",
            "assets/index-BxK3_a9Q.css",
            "assets/a-D-f9Xk2c.js",
            "_astro/a.png",
            "_nuxt/DlAUqK2U.js",
        ] {
            assert_eq!(cache_control(path), IMMUTABLE, "{path}");
        }
        for path in [
            "index.html",
            "app.js",
            "data-20240101.js",
            "commit-3f2a9c1b.html",
            "users/avatar-3f2a9c1b.png",
            "assets/my-settings.js",
            "assets/theme-DarkMode.css",
            "assets/app-UIConfig.js",
            "assets/ui-MyAppBar.js",
            "assets/lib-OAuth2UI.js",
            "_nuxt/builds/latest.json",
            "assets/lib-Version2.js",
            "assets/éééééé.js",
            "index-BxK3_a9Q.js",
        ] {
            assert_eq!(cache_control(path), REVALIDATE, "{path}");
        }
    }
}
