//! Recognizes credentials by a file's content, whatever the file is called.
//!
//! Every upload passes here. A pattern that searches a whole file therefore begins with one literal, which `regex` finds
//! with `memmem`. Alternatives at its start would have an automaton read every byte.

use whisp_base::text::scan;

use super::{Head, extension, is_example};
use crate::{paths::file_name, server_signs::SCRIPT_EXTENSIONS};

/// Enough to tell text from other data, of which no more is read.
const PROBE_BYTES: u64 = 512;
/// How much of a text file is searched.
const TEXT_BYTES: u64 = 1 << 20;
/// Pages and their scripts are written for visitors, and may quote a sample key.
const PAGE_EXTENSIONS: [&str; 15] =
    ["html", "htm", "css", "svg", "js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "svelte", "astro", "map"];
const PROSE_EXTENSIONS: [&str; 3] = ["md", "mdx", "rst"];
const PROGRAM_EXTENSIONS: [&str; 17] =
    ["c", "cpp", "cs", "cts", "ex", "exs", "go", "h", "java", "kt", "php", "pl", "py", "rb", "rs", "ru", "swift"];
const BUILD_FILES: [&str; 5] = ["Dockerfile", "Makefile", "Procfile", "package.json", "pyproject.toml"];
const USER_SECRET_BYTES: usize = 64;
/// OpenWhisk publishes this key for development.
const GUEST_SECRET: &[u8] = b"123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";

/// Whether a file other than source code holds credentials.
pub(super) fn is_credential(name: &str, head: Head<'_>) -> bool {
    let extension = extension(name);
    if PAGE_EXTENSIONS.contains(&extension.as_str()) || is_program(name) {
        return false;
    }
    let Some(start) = head(PROBE_BYTES) else { return false };
    if is_cluster_backup(&start) {
        return true;
    }
    let is_executable = extension.is_empty() && start.starts_with(b"#!");
    let Some(text) = text_after(&start, head).filter(|_| !is_executable) else { return false };
    if PROSE_EXTENSIONS.contains(&extension.as_str()) {
        return has_whisp_key(&text);
    }
    let service_account = pattern!(r#""private_key"\s*:\s*"-----BEGIN"#);
    has_credentials(name, &text) || extension == "json" && service_account.is_match(&text)
}

/// Whether source code holds credentials. A server cannot do without such a file, but visitors must not get it.
pub fn is_program_with_credentials(name: &str, head: Head<'_>) -> bool {
    (is_program(name) || extension(name).is_empty()) && text(head).is_some_and(|text| has_credentials(name, &text))
}

/// Whether `name` is a page, or what a page is made of.
pub fn is_page(name: &str) -> bool {
    PAGE_EXTENSIONS.iter().chain(&PROSE_EXTENSIONS).any(|it| *it == extension(name))
}

/// Whether `name` is a program's source or a script.
pub fn is_code(name: &str) -> bool {
    let extension = extension(name);
    PROGRAM_EXTENSIONS.contains(&extension.as_str()) || SCRIPT_EXTENSIONS.contains(&extension.as_str())
}

pub(super) fn is_program(name: &str) -> bool {
    PROGRAM_EXTENSIONS.contains(&extension(name).as_str()) || BUILD_FILES.contains(&file_name(name))
}

/// The searched part of a file. `None` if it is not text.
pub(super) fn text(head: Head<'_>) -> Option<String> {
    text_after(&head(PROBE_BYTES)?, head)
}

fn text_after(start: &[u8], head: Head<'_>) -> Option<String> {
    if start.contains(&0) && !matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return None;
    }
    Some(if (start.len() as u64) < PROBE_BYTES { scan(start) } else { scan(&head(TEXT_BYTES)?) })
}

/// An unencrypted one, which has every key and secret of its cluster. A version follows the name of the format.
fn is_cluster_backup(start: &[u8]) -> bool {
    matches!(start.strip_prefix(b"whisp-backup"), Some([_, _, 0, 0, ..]))
}

fn has_credentials(name: &str, text: &str) -> bool {
    has_key(text) || !is_example(name) && (has_node_secret(text) || has_secret_variables(name, text))
}

/// Whether `text` has a private key, or any key of Whisp.
pub(super) fn has_key(text: &str) -> bool {
    let private_key = pattern!(r"PRIVATE KEY(?: BLOCK)?-----(?:\s|\\[rn])+(?:[A-Za-z0-9+/]{40}|[A-Za-z-]+: )");
    let gateway_key = pattern!(r"whisp_[0-9a-f]{64}");
    private_key.is_match(text) || gateway_key.is_match(text) || has_whisp_key(text)
}

/// A user's or a role's key, an admin token, the key of backups, or a node's data key.
fn has_whisp_key(text: &str) -> bool {
    let keys = [
        pattern!(r"whisp-(?:admin\.[!-~&&[^/]]+\.[A-Za-z0-9_-]{32}|data-key-1 [0-9a-f]{64})"),
        pattern!(r"AGE-SECRET-KEY-(?:PQ-)?1[0-9A-Z]{58}"),
    ];
    keys.iter().any(|key| key.is_match(text)) || has_user_key(text.as_bytes())
}

/// Such a key has no literal to search for, but its secret is a long word. Most bytes can be skipped, because no word
/// reaches across one that is not a letter or a digit.
fn has_user_key(text: &[u8]) -> bool {
    let mut start = 0;
    while let Some(word) = text.get(start..start + USER_SECRET_BYTES) {
        let mut length = word.len();
        while length > 0 && word[length - 1].is_ascii_alphanumeric() {
            length -= 1;
        }
        if length == 0 && word != GUEST_SECRET && ends_with_key_id(&text[..start]) {
            return true;
        }
        start += if length == 0 { word.len() } else { length };
    }
    false
}

/// Whether `text` ends with the last group of a UUID and a colon.
fn ends_with_key_id(text: &[u8]) -> bool {
    matches!(text.last_chunk::<14>(), Some([b'-', digits @ .., b':']) if digits.iter().all(u8::is_ascii_hexdigit))
}

/// Whether `text` is a node's configuration with a secret, or a command with the cluster token.
fn has_node_secret(text: &str) -> bool {
    let setting = || {
        pattern!(
            r#"(?mx) (?: ^\[cluster\] .*\n (?:(?:[^\[\n].*)?\n)* [\ \t]* token
                       | ^cluster\.token | ^cluster\ *=\ *\{.*token
                       | ^eab_hmac_key | ^secret_access_key ) \ *=\ *["'][^"'$<{]
                   | ^\[\[?sso (?s:.*) client_secret\ *=\ *["'][^"'$<{]
                   | ^\[parameter_storage (?s:.*) aes-(?:128|256)[^=\n]*=\ *["'][A-Za-z0-9+/]{22}
                   | whisp\ .*--token[\ =]["']?[A-Za-z0-9_-]{16}"#
        )
    };
    let signs = [
        pattern!(r#"token *= *["']"#),
        pattern!(r"eab_hmac_key"),
        pattern!(r"secret_access_key"),
        pattern!(r"client_secret"),
        pattern!(r"\[parameter_storage"),
        pattern!(r"--token"),
    ];
    signs.iter().any(|sign| sign.is_match(text)) && setting().is_match(text)
}

/// Whether `text` is like a `.env` or `.wskprops` with a credential.
fn has_secret_variables(name: &str, text: &str) -> bool {
    // With another extension, names in lower case are those of a program's settings.
    let has_any_case = matches!(extension(name).as_str(), "" | "txt") && !file_name(name).starts_with('.');
    let assignment = pattern!(r"^(?:export )?([A-Za-z][A-Za-z0-9_]*) *= *(.*)");
    let mut has_secret = false;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((_, [variable, value])) = assignment.captures(line).map(|it| it.extract()) else { return false };
        let upper_case = variable.to_uppercase();
        if !has_any_case && variable != upper_case {
            return false;
        }
        // In code, a value without quotes is an expression.
        let is_value = is_literal(value) && (!is_program(name) || value.starts_with(['"', '\'']));
        has_secret |= is_secret_variable(&upper_case) && is_value || has_url_password(value);
    }
    has_secret
}

pub(super) fn is_secret_variable(name: &str) -> bool {
    pattern!(r"(?:AUTH|KEY|PASS|PASSWD|PASSWORD|SECRET|TOKEN)(?:_|$)").is_match(name)
        && !pattern!(r"PUBLIC|PUBLISHABLE|_(?:DIR|DOMAIN|FILE|HEADER|HOST|LENGTH|NAME|PATH|SIZE|TTL|TYPE|URI|URL)$")
            .is_match(name)
}

/// Whether `value` is neither empty, a switch, nor a reference to a value that is kept elsewhere.
fn is_literal(value: &str) -> bool {
    let value = value.trim_matches(['"', '\'']).to_lowercase();
    !value.starts_with(['$', '<', '{', '%', '='])
        && !["", "true", "false", "null", "none", "string", "~"].contains(&value.as_str())
}

pub(super) fn has_url_password(text: &str) -> bool {
    pattern!(r"://[^/:@\s]*:([^/@\s]+)@").captures_iter(text).any(|url| is_literal(&url[1]))
}
