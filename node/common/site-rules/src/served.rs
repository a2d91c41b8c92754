//! Which files of a site's directory its visitors can get.

use crate::{HEADERS_FILE, REDIRECTS_FILE};

/// At the top of a site, these configure its host, and may hold passwords.
const CONTROL_FILES: [&str; 5] = [REDIRECTS_FILE, HEADERS_FILE, "netlify.toml", "vercel.json", "Staticfile.auth"];

/// Whether nodes do not serve the file at `path`, which is relative to the site.
pub fn is_hidden(path: &str) -> bool {
    let uncompressed = path.strip_suffix(".gz").or(path.strip_suffix(".br")).unwrap_or(path);
    CONTROL_FILES.contains(&uncompressed) || path.split('/').any(|part| part.starts_with('.') && part != ".well-known")
}
