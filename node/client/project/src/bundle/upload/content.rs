//! Recognizes deployment settings by their text, whatever their files are called.

use std::sync::LazyLock;

use regex::Regex;
use whisp_plan::secret_files;

use crate::{bundle::ManifestReader, yaml};

/// A larger file is not examined.
pub(super) const MAX_BYTES: u64 = 1 << 20;

whisp_client::patterns! {
    PROJECT_KEY = r#"(?m)(?:^|[{,])\s*["']?(?:project|packages|apps)["']?\s*:"#;
    PROJECT_WITH_VALUES = r"(?ms)^(?:project|packages|apps):.*^\s+(?:inputs|env):";
}

pub(super) enum PrivateContent {
    /// A manifest or a deployment file.
    Project(yaml::Node),
    Credentials,
}

/// What the file `name` holds that visitors must not get. `read` returns its text.
pub(super) fn examine(
    name: &str,
    read: impl FnOnce() -> Option<String>,
    manifests: ManifestReader,
) -> Option<PrivateContent> {
    if secret_files::is_page(name) {
        return None;
    }
    let text = read()?;
    if PROJECT_KEY.is_match(&text) {
        match yaml::parse(name, &text) {
            Ok(document) if (manifests.is_project_file)(&document) => return Some(PrivateContent::Project(document)),
            // A syntax error does not make the values less secret.
            Err(_) if PROJECT_WITH_VALUES.is_match(&text) => return Some(PrivateContent::Credentials),
            _ => {}
        }
    }
    let head = |_| Some(text.clone().into_bytes());
    secret_files::is_program_with_credentials(name, &head).then_some(PrivateContent::Credentials)
}
