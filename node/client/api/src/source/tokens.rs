//! Removes literal credentials from the configuration of package managers. It edits the text instead of parsing it, so
//! that tokens in comments and in malformed files are removed too, and all other lines arrive as they were written.

use std::{path::Path, sync::LazyLock};

use regex::{Captures, Regex};
use whisp_plan::paths::file_name;

use crate::{Error, text};

const MAX_FILE_BYTES: u64 = 32 << 20;
/// What to do about a token that is left out.
pub const NEXT_STEP: &str = "refer to a variable there, such as ${TOKEN}, and pass it with --build-secret";
/// Begins the warning that names the files.
pub const LEFT_OUT: &str = "registry tokens stay on this machine, and are left out of";

crate::patterns! {
    REFERENCE = r"(?:^|:)(?:\$\{[\w.]+(?:\?|:?-)?\}|\$[A-Za-z_]\w*)$";
    DEFAULT_VALUE = r"(\$\{\w+:?-)[^}]+\}";
    URL = r#"(https?://)([^/\s"'<>]+)@"#;
    LOCAL_HOST = r"^(?:localhost|127\.0\.0\.1|example\.com)(?:[^\w.-]|$)";
    INDEX_URL = r#"(?i)url["']?\s*[:=]\s*(?:\[[^\]]*\]|\S+)"#;
    INI_SETTING = r#"(?imR)^[^=\r\n]*(?:token|_auth|password|\bkey|\botp)["']?(?:[^\S\r\n]*=|[ \t])(.*)(?:\r\n|\r|\n)?"#;
    SETTING = r#"(?isx)
        ((?:token|authIdent|password)["']?[^\S\r\n]*[:=]\s*)
        (?:[>|][-+]?\s+)?
        (""".*?""" | '''.*?''' | "(?:[^"\\\r\n]|\\.)*" | '[^'\r\n]*' | (?:\$\{[^}]*\}|[^\s,}])+)"#;
    XML_SETTING = r"(?s)(<(?:password|passphrase|value)\s*>)(.*?)(</(?:password|passphrase|value)\s*>)";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistryFile {
    Ini,
    /// YAML or TOML.
    Structured,
    MavenSettings,
    /// It lists dependencies, and may name indexes.
    PythonProject,
    /// The URLs of dependencies stay as they are, because lockfiles repeat them.
    Dependencies,
}

impl RegistryFile {
    pub fn of(name: &str) -> Option<Self> {
        Some(match file_name(name).trim_start_matches('.') {
            "npmrc" | "pnpmrc" | "yarnrc" | "pip.conf" | "pip.ini" | "gitmodules" | "gitconfig" => Self::Ini,
            "yarnrc.yml" | "yarnrc.yaml" | "bunfig.toml" | "uv.toml" | "poetry.toml" | "pdm.toml" | "condarc"
            | "gemrc" => Self::Structured,
            "config" | "config.toml" if name.contains(".cargo/") => Self::Structured,
            "auth.toml" | "config.toml" if name.contains("poetry/") => Self::Structured,
            "pyproject.toml" | "Pipfile" | "Pipfile.lock" => Self::PythonProject,
            "package.json" => Self::Dependencies,
            base if base.starts_with("npmrc") => Self::Ini,
            base if base.ends_with("settings.xml") => Self::MavenSettings,
            base if base.starts_with("requirements") && base.ends_with(".txt") => Self::Dependencies,
            _ => return None,
        })
    }

    /// The text of the file at `path` without its tokens, and whether it had any.
    ///
    /// # Errors
    /// If it is unreadable or too large.
    pub fn read_cleaned(self, path: &Path) -> Result<(String, bool), Error> {
        // UTF-16 without a byte order mark would hide a token between NULs.
        let text = text::read_to_search(path, MAX_FILE_BYTES)?.replace('\0', "");
        let cleaned = self.without_tokens(&text);
        let had_tokens = cleaned != text;
        Ok((cleaned, had_tokens))
    }

    fn without_tokens(self, text: &str) -> String {
        match self {
            Self::Ini => without_url_credentials(&INI_SETTING.replace_all(text, ini_setting)),
            Self::Structured => without_url_credentials(&SETTING.replace_all(text, structured_setting)),
            Self::MavenSettings if is_maven(text) => {
                without_url_credentials(&XML_SETTING.replace_all(text, xml_setting))
            }
            Self::PythonProject => {
                INDEX_URL.replace_all(text, |found: &Captures<'_>| without_url_credentials(&found[0])).into_owned()
            }
            Self::MavenSettings | Self::Dependencies => text.to_owned(),
        }
    }
}

pub fn has_url_password(text: &str) -> bool {
    let is_placeholder = |found: &Captures<'_>| LOCAL_HOST.is_match(&text[found.get(0).map_or(0, |url| url.end())..]);
    URL.captures_iter(text).any(|found| found[2].contains(':') && is_literal(&found[2]) && !is_placeholder(&found))
}

/// An app's own file may have the same name.
fn is_maven(text: &str) -> bool {
    text.contains("<settings") && text.contains("<id>")
}

fn is_literal(value: &str) -> bool {
    let value = value.trim().trim_matches(['"', '\'']);
    !value.is_empty() && !REFERENCE.is_match(value)
}

fn ini_setting(found: &Captures<'_>) -> String {
    let value = found[1].split([';', '#']).next().filter(|value| value.contains('$')).unwrap_or(&found[1]);
    let is_prose = found[0].starts_with(['#', ';']) && !found[0].contains(['=', '_']);
    if is_literal(value) && !is_prose { String::new() } else { found[0].to_owned() }
}

fn structured_setting(found: &Captures<'_>) -> String {
    // After a YAML key without a value, the pattern has matched the next key.
    if found[2].ends_with(':') || !is_literal(&found[2]) {
        return found[0].to_owned();
    }
    let value = DEFAULT_VALUE.replace_all(&found[2], "${1}}");
    format!("{}{}", &found[1], if is_literal(&value) { "\"\"" } else { &value })
}

fn xml_setting(found: &Captures<'_>) -> String {
    let value = found[2].trim_start_matches("Bearer ");
    let is_secret = is_literal(value) && !matches!(value, "true" | "false");
    if is_secret { format!("{}{}", &found[1], &found[3]) } else { found[0].to_owned() }
}

fn without_url_credentials(text: &str) -> String {
    let without = |found: &Captures<'_>| {
        // Some registries take the token as the user's name.
        let credentials = found[2].trim_end_matches("x-oauth-basic").trim_end_matches(':');
        if is_literal(credentials) { found[1].to_owned() } else { found[0].to_owned() }
    };
    URL.replace_all(text, without).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_tokens_are_removed_and_the_rest_stays() {
        for (name, text, expected) in [
            (".npmrc", "a=1\r\n//r.test/:_authToken = S\r\n;_auth=\"S==\"\r\nb=2", "a=1\r\nb=2"),
            ("web/.npmrc", "a=1\r//r.test/:_password=S\rregistry=https://u:S@r.test/", "a=1\rregistry=https://r.test/"),
            (".yarnrc", "\"//r.test/:_authToken\" \"S\"\nignore-engines true\n", "ignore-engines true\n"),
            (".yarnrc.yml", "npmScopes: {a: {npmAuthToken: S}}\nb: 1", "npmScopes: {a: {npmAuthToken: \"\"}}\nb: 1"),
            (".yarnrc.yml", "npmAuthIdent: >-\n  u:S\nb: 1", "npmAuthIdent: \"\"\nb: 1"),
            (".yarnrc.yml", "npmAuthToken: '${T:-S}'", "npmAuthToken: '${T:-}'"),
            ("bunfig.toml", "a = { token = \"S\\\"S\", url = 'u' }", "a = { token = \"\", url = 'u' }"),
            ("pip.conf", "index-url = https://a@b:S@r.test/simple", "index-url = https://r.test/simple"),
            ("uv.toml", "url = 'https://S@r.test'", "url = 'https://r.test'"),
            ("poetry.toml", "[http-basic.a]\npassword = '''S'''", "[http-basic.a]\npassword = \"\""),
            ("pyproject.toml", "extra-index-url = [\n'https://u:S@r.test']", "extra-index-url = [\n'https://r.test']"),
            (".cargo/config.toml", "token = 'S'", "token = \"\""),
            (
                ".mvn/settings.xml",
                "<settings><id>a</id><password>\nS</password>",
                "<settings><id>a</id><password></password>",
            ),
        ] {
            assert_eq!(RegistryFile::of(name).unwrap().without_tokens(text), expected, "{name}");
        }
    }

    #[test]
    fn references_and_other_settings_are_unchanged() {
        for (name, text) in [
            (
                ".npmrc",
                "# The token is set in CI\n//r.test/:_authToken=${T} ; CI\nalways-auth=true\n@a:registry=https://r.test/@a",
            ),
            (".yarnrc.yml", "npmAuthToken: ${T-}\nnpmAuthIdent: \"u:${P}\"\na:\n  npmAuthToken:\n  b: 1"),
            ("bunfig.toml", "a = { token = \"$npm_token\" }\nb = 'https://u:$P@r.test'"),
            ("settings.xml", "<settings><id>a</id><password>${env.P}</password>"),
            ("settings.xml", "<settings><value>blue</value></settings>"),
            ("Pipfile", "url = 'https://${T}:@r.test'"),
        ] {
            assert_eq!(RegistryFile::of(name).unwrap().without_tokens(text), text, "{name}");
        }
    }
}
