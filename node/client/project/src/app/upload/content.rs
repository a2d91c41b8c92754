//! Recognizes deployment settings and keys by their text, whatever their files are called.

use std::sync::LazyLock;

use regex::Regex;
use whisp_plan::{paths::has_extension, secret_files};

use crate::{manifest, yaml};

/// A larger file is not examined.
pub(super) const MAX_BYTES: u64 = 1 << 20;
/// Pages and their scripts are written for visitors, and may quote a manifest or a sample key.
const PAGE_EXTENSIONS: &[&str] = &[
    "html", "htm", "css", "svg", "md", "mdx", "rst", "js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "svelte",
    "astro", "map",
];

whisp_client::patterns! {
    PROJECT_KEY = r#"(?m)(?:^|[{,])\s*["']?(?:project|packages|apps)["']?\s*:"#;
    PROJECT_WITH_VALUES = r"(?ms)^(?:project|packages|apps):.*^\s+(?:inputs|env):";
    PRIVATE_KEY = r"PRIVATE KEY(?: BLOCK)?-----(?:\s|\\[rn])+(?:[A-Za-z0-9+/]{40}|[A-Za-z-]+: )";
    WHISP_KEY = r"-[0-9a-fA-F]{12}:[A-Za-z0-9]{64}|whisp-admin\.[!-~]+\.[A-Za-z0-9_-]{32}";
    URL_PASSWORD = r"://[^/:@\s]*:[^/@\s]+@";
    ASSIGNMENT = r"^(?:export )?[A-Z][A-Z0-9_]* *=";
    SECRET_ASSIGNMENT = r"(?m)^\s*(?:export )?[A-Z0-9_]*(?:AUTH|KEY|PASS|PASSWORD|SECRET|TOKEN)(?:_[A-Z0-9_]*)? *= *\S";
}

pub(super) enum PrivateContent {
    /// A manifest or a deployment file.
    Project(yaml::Node),
    Credentials,
}

/// What the file `name` holds that visitors must not get. `read` returns its text.
pub(super) fn examine(name: &str, read: impl FnOnce() -> Option<String>) -> Option<PrivateContent> {
    if has_extension(&name.to_lowercase(), PAGE_EXTENSIONS) {
        return None;
    }
    let text = read()?;
    if PROJECT_KEY.is_match(&text) {
        match yaml::parse(name, &text) {
            Ok(document) if manifest::is_project_file(&document) => return Some(PrivateContent::Project(document)),
            // A syntax error does not make the values less secret.
            Err(_) if PROJECT_WITH_VALUES.is_match(&text) => return Some(PrivateContent::Credentials),
            _ => {}
        }
    }
    let has_key = PRIVATE_KEY.is_match(&text) || WHISP_KEY.is_match(&text);
    (has_key || has_secret_variables(&text) && !secret_files::is_example(name)).then_some(PrivateContent::Credentials)
}

/// Whether `text` is like a `.env` or `.wskprops` with a credential.
fn has_secret_variables(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.all(|line| ASSIGNMENT.is_match(line)) && (SECRET_ASSIGNMENT.is_match(text) || URL_PASSWORD.is_match(text))
}
