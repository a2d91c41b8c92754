//! Finds a setting that is named like a credential and has a literal value.
//!
//! Translations, package lists and a browser's own keys have such names too, so the value and the file's name decide.

use std::cell::LazyCell;

use regex::Regex;

use super::{Head, TEXT_DIRECTORIES, content, extension, is_example};
use crate::paths::file_name;

/// A longer text file is a document, which may quote a sample.
const MAX_NOTE_BYTES: usize = 4 << 10;

/// A pattern in which `KEY` captures a name that may be a credential's, and `QUOTED` is a string.
macro_rules! setting {
    ($text:literal) => {{
        let key = r"((?:[A-Za-z]+\ )? [A-Za-z0-9_.-]*
            (?i-u:pass(?:wd|word|phrase)?|pwd|secret|token|key(?:_?base)?|auth(?:orization)?|credentials?) [0-9]*)";
        let quoted = r#"(?:"(?:[^"\\\n]|\\.)*"|'[^'\n]*')"#;
        static PATTERN: std::sync::OnceLock<Regex> = std::sync::OnceLock::new();
        let text = || format!("(?mx){}", $text.replace("KEY", key).replace("QUOTED", quoted));
        PATTERN.get_or_init(|| Regex::new(&text()).expect("the pattern is valid"))
    }};
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    /// Such as YAML, TOML and INI.
    Lines,
    /// Plain text.
    Note,
    Xml,
    Table,
    Program,
    /// A browser may run it, so an API key in it is meant for visitors.
    Script,
}

/// What a file's name says about its values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Settings,
    Translation,
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Key {
    Password,
    Token,
    /// Such as `token` and `pass`, which have other meanings outside of settings.
    Ambiguous,
    /// Such as `auth`, which often selects a method.
    Method,
    Other,
}

/// Whether the file `name` is data or settings with a credential.
pub(super) fn has_credential(name: &str, head: Head<'_>) -> bool {
    let purpose = Purpose::of(name);
    let Some(format) = Format::of(name, purpose) else { return false };
    let is_exempt = is_example(name) || name.split('/').any(|segment| TEXT_DIRECTORIES.contains(&segment));
    let Some(text) = (!is_exempt).then(|| content::text(head)).flatten() else { return false };
    if format == Format::Note && text.len() > MAX_NOTE_BYTES {
        return false;
    }
    let is_of_browser = LazyCell::new(|| pattern!(r"(?i-u)firebase|auth_?domain|project_?id").is_match(&text));
    let is_of_search = LazyCell::new(|| text.contains("indexName"));
    let is_credential = |(key, value): (&str, &str)| {
        let key = snake_case(key);
        let is_public = || {
            pattern!(r"(?:^|firebase_|algolia_)api_?key$").is_match(&key)
                && (unquoted(value).starts_with("AIza") && *is_of_browser || *is_of_search)
        };
        (format != Format::Script || Key::of(&key) == Key::Password) && is_secret(&key, value, purpose) && !is_public()
    };
    let is_found = format.settings(&text).any(is_credential) || format.has_connection_password(&text);
    is_found && !describes_api(name, &text)
}

/// Whether a setting or a variable with this name holds a credential.
pub fn is_credential_name(name: &str) -> bool {
    Key::of(&snake_case(name)) != Key::Other || name == name.to_uppercase() && content::is_secret_variable(name)
}

/// Whether `value` is a credential or contains one, whatever its name.
pub fn is_credential_value(value: &str) -> bool {
    let url = pattern!(r"^[a-z0-9+:]+://[^/:@\s]*:([^/@\s]+)@");
    url.captures(value).is_some_and(|found| !is_placeholder(&found[1]))
        || has_password_option(value)
        || is_issued(value)
        || is_webhook_url(value)
        || content::has_key(value)
}

/// Whether `text` has a connection string with a password.
fn has_password_option(text: &str) -> bool {
    let options = pattern!(r#"; ?(?i-u:password|pwd|accountkey)=([^;"'\s<]+)"#);
    options.captures_iter(text).any(|found| !is_placeholder(&found[1]))
}

/// Whether `value` is a token of Stripe, OpenAI, GitHub, GitLab, Slack or SendGrid.
fn is_issued(value: &str) -> bool {
    pattern!(r"^(?:[rs]k_(?:live|test)_|sk-|gh[pousr]_|github_pat_|glpat-|xox[abp]-|SG\.)[!-~]{16}").is_match(value)
}

/// Whoever knows such a URL of Slack, Discord or Teams can post to its channel.
fn is_webhook_url(value: &str) -> bool {
    pattern!(r"^https://(?:hooks\.slack\.com|discord(?:app)?\.com/api/webhooks|[a-z0-9-]+\.webhook\.office\.com)/.")
        .is_match(value)
}

/// Its passwords are samples.
fn describes_api(name: &str, text: &str) -> bool {
    pattern!(r"(?i)^(?:openapi|swagger|asyncapi)\b").is_match(file_name(name))
        || pattern!(r#"(?m)^\{?[ \t]*["']?(?:openapi|swagger|asyncapi)["']? *: *["']?[0-9]"#).is_match(text)
}

impl Purpose {
    fn of(name: &str) -> Self {
        let language = pattern!(
            r"(?x)(?:^|[/._-])
              (?:ar|bg|ca|cs|da|de|el|en|es|et|fa|fi|fr|he|hi|hr|hu|it|ja|ko|lt|lv|nb|nl|pl|pt|ro|ru|sk|sl|sr|sv|th|tr|uk|vi|zh)
              (?:[_-][A-Z][A-Za-z]{1,3})?[/.]"
        );
        let settings = pattern!(
            r"(?ix)(?:^|[/._-])
              (?:application|(?:app|local)?settings|compose|conf|config|configuration|credentials?|creds|database|db|env
                |environment|inputs|params|parameters|secrets?)[/._-]"
        );
        match name {
            _ if language.is_match(name) && !content::is_program(name) => Self::Translation,
            _ if settings.is_match(name) => Self::Settings,
            _ => Self::Unknown,
        }
    }
}

impl Format {
    fn of(name: &str, purpose: Purpose) -> Option<Self> {
        let script = pattern!(r"(?i)^(?:config|settings|secrets?|credentials|env|db|database)\.[cm]?[jt]s$");
        Some(match extension(name).as_str() {
            "json" | "jsonl" | "ndjson" => Self::Json,
            "cfg" | "cnf" | "conf" | "ini" | "json5" | "jsonc" | "properties" | "toml" | "yaml" | "yml" => Self::Lines,
            "" | "txt" => Self::Note,
            "config" | "xml" => Self::Xml,
            "csv" | "tsv" => Self::Table,
            "inc" => Self::Program,
            _ if purpose == Purpose::Settings && content::is_program(name) => Self::Program,
            _ if script.is_match(file_name(name)) => Self::Script,
            _ => return None,
        })
    }

    /// The names that may be a credential's, each with its value as it is written.
    fn settings<'a>(self, text: &'a str) -> Box<dyn Iterator<Item = (&'a str, &'a str)> + 'a> {
        let found = |pattern: &'static Regex, text: &'a str| {
            pattern.captures_iter(text).map(|found| found.extract()).map(|(_, [key, value])| (key, value))
        };
        let pattern = match self {
            Self::Table => return Box::new(cells(text)),
            // In code, a value without quotes is an expression.
            Self::Program | Self::Script => {
                let pattern = setting!(r#"KEY (?: ["']?\]?\ *(?:=>|[:=]) | ["'], ) [\ \t]* (QUOTED)"#);
                return Box::new(statements(text).flat_map(move |line| found(pattern, line)));
            }
            Self::Json => setting!(r#""KEY"\s*:\s* (QUOTED|[0-9]+)"#),
            Self::Lines | Self::Note => setting!(
                r#"(?:^[\ \t]*(?:-\ +)?|[{,]\ *) ["']? KEY ["']?[\ \t]*[:=][\ \t]*
                   (QUOTED|[^"'\s\[{\#,](?:\ *[^\s\#,}][^\s,}]*)*)"#
            ),
            Self::Xml => setting!(r"<KEY>([^<]*)</ | \sKEY=(QUOTED)"),
        };
        // OpenWhisk, Postman, Kubernetes and .NET list each name and value as two fields.
        let pairs = pattern!("value").is_match(text).then(|| {
            let pair = setting!(
                r#"(?:key|name)["']?\s*[:=]\s*["']? KEY ["']?[\s,]+ ["']?value["']?\ *[:=]\ * (QUOTED|[^"'\s\[{\#,][^\s,}]*)"#
            );
            found(pair, text)
        });
        Box::new(found(pattern, text).chain(pairs.into_iter().flatten()))
    }

    /// Whether a URL or a connection string has a password.
    fn has_connection_password(self, text: &str) -> bool {
        match self {
            // A search index has whole pages as strings, so the URL must be the value.
            Self::Json => {
                let url = pattern!(r#"":\s*"[a-z0-9+:]+://[^/:@\s"]*:([^/@\s"]+)@"#);
                pattern!("@").is_match(text) && url.captures_iter(text).any(|found| !is_placeholder(&found[1]))
                    || has_password_option(text)
            }
            Self::Program | Self::Script => statements(text).any(content::has_url_password),
            _ => {
                pattern!("@").is_match(text) && statements(text).any(content::has_url_password)
                    || has_password_option(text)
            }
        }
    }
}

/// The lines that are not comments.
fn statements(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.trim_start().starts_with(['#', ';', '/', '*']))
}

/// The cells below the headings that are named like a credential.
fn cells(text: &str) -> impl Iterator<Item = (&str, &str)> {
    const SEPARATORS: [char; 3] = [',', ';', '\t'];
    let mut rows = text.lines();
    let headings = rows.next().unwrap_or_default().split(SEPARATORS).map(unquoted);
    let is_named = |heading: &&str| matches!(Key::of(&snake_case(heading)), Key::Password | Key::Token);
    let headings: Vec<Option<&str>> = headings.map(|heading| Some(heading).filter(is_named)).collect();
    let rows = headings.iter().any(Option::is_some).then_some(rows).into_iter().flatten();
    let cells = rows.flat_map(|row| row.split(SEPARATORS).enumerate());
    cells.filter_map(move |(column, cell)| Some(((*headings.get(column)?)?, cell)))
}

impl Key {
    fn of(key: &str) -> Self {
        let action = pattern!(
            r"(?:^|_)(?:allow|change|confirm|enable|enter|forgot|has|hide|invalid|is|require|reset|show|toggle|use|wrong)_"
        );
        let password = pattern!(
            r"(?x)(?: passw(?:or)?d | passphrase | secret | (?:admin|auth|db|ftp|mail|redis|smtp|sql|user)_?(?:pass|pwd)
                    | (?:encryption|master|private|secret|secret_?access|signing)_?key(?:_?base)? )[0-9]*$"
        );
        let public = pattern!(r"(?:^|_)(?:anon|continuation|csrf|maps?|page|public|publishable|search)_");
        let api_key = pattern!(r"(?:(?:access|api)_?key|(?:access|admin|api|auth|bearer|bot|private|refresh)_?token)$");
        match key {
            _ if action.is_match(key) => Self::Other,
            _ if password.is_match(key) => Self::Password,
            _ if public.is_match(key) => Self::Other,
            _ if api_key.is_match(key) => Self::Token,
            _ if pattern!(r"(?:^|_)(?:token|pass|pwd)$").is_match(key) => Self::Ambiguous,
            _ if pattern!(r"(?:^|_)(?:auth|authorization|credentials?)$").is_match(key) => Self::Method,
            _ => Self::Other,
        }
    }
}

fn is_secret(key: &str, written: &str, purpose: Purpose) -> bool {
    let value = unquoted(written);
    let value = value.strip_prefix("Bearer ").or(value.strip_prefix("Basic ")).unwrap_or(value);
    let is_for_browsers = pattern!(r"^(?:pk[._]|phc_|sb_publishable_|0x[0-9a-fA-F]{40}$)").is_match(value);
    if is_placeholder(value) || is_for_browsers || snake_case(value) == key {
        return false;
    }
    let is_chosen = match purpose {
        Purpose::Settings => !value.contains(' ') || value.starts_with(|c: char| c.is_ascii_lowercase()),
        Purpose::Translation => is_generated(value),
        // A number without quotes is a count or a position, as in a search index.
        Purpose::Unknown => !is_label(value) && !written.bytes().all(|byte| byte.is_ascii_digit()),
    };
    match Key::of(key) {
        _ if is_issued(value) => true,
        Key::Password | Key::Token => is_chosen,
        Key::Ambiguous if purpose == Purpose::Settings => is_chosen && !is_label(value),
        Key::Ambiguous | Key::Method => is_generated(value) && value.len() >= 12,
        Key::Other => false,
    }
}

/// Whether `value` is one word that mixes letters and digits, as keys and most passwords do.
pub(super) fn is_generated(value: &str) -> bool {
    let has = |test: fn(&u8) -> bool| value.as_bytes().iter().any(test);
    value.len() >= 6
        && value.bytes().all(|byte| byte.is_ascii_graphic())
        && has(u8::is_ascii_digit)
        && has(u8::is_ascii_alphabetic)
        && !is_placeholder(value)
}

/// Whether `value` is written for people, as the caption of a field is.
fn is_label(value: &str) -> bool {
    !value.is_ascii() || pattern!(r" |^(?:[A-Z][a-z]+(?:-[A-Za-z]+)*|[A-Z]{2,5})[:?!.*]*$").is_match(value)
}

fn is_placeholder(value: &str) -> bool {
    let placeholder = pattern!(
        r"(?x)^(?:
            # Empty, a switch, or a sample.
            [*xX.~|>-]*$ | (?i-u:true|false|yes|no|on|off|null|none|string|required|optional|read|write|redacted|password)$
          | (?i-u:your|example|placeholder) | <.*>$ | \[.*\]$
            # A reference to a value that is kept elsewhere.
          | \$[{(] | \$[A-Z0-9_]+$ | \{\{ | \{[A-Za-z_.]*\}$ | <% | %.*%$ | \#\{ | ![A-Za-z]+\  | [*&][a-z_-]+$ | ENC[\[(]
            # A package's version.
          | [\^~<>=v]*[0-9]+\.[0-9x*] | [\^~][0-9]+$ | latest$ | (?:catalog|file|link|npm|workspace):
            # An address.
          | https?:// | [\#.]+/ | /[a-z0-9/_.:-]*$ | [A-Za-z0-9_./-]+\.(?:css|html|[cm]?js|json|md|pem|png|svg|txt)$ )"
    );
    placeholder.is_match(value)
}

fn unquoted(value: &str) -> &str {
    value.trim().trim_matches(['"', '\''])
}

/// `dbPassword` and `DB-PASSWORD` as `db_password`.
fn snake_case(key: &str) -> String {
    let mut words = String::new();
    let mut is_in_word = false;
    for c in key.chars() {
        if c.is_ascii_uppercase() && is_in_word {
            words.push('_');
        }
        is_in_word = c.is_ascii_lowercase();
        words.push(if matches!(c, '-' | '.' | ' ') { '_' } else { c.to_ascii_lowercase() });
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(name: &str, text: &str) -> bool {
        has_credential(name, &|_| Some(text.into()))
    }

    #[test]
    fn a_literal_credential_is_found_in_any_data_file() {
        for (name, text) in [
            ("params.json", r#"{"password": "Hunter"}"#),
            ("params.json", r#"{"password": "correct horse battery"}"#),
            ("params.json", r#"{"password": 123456}"#),
            ("params.json", r#"{"token": "word"}"#),
            ("live.json", r#"{"db": {"host": "db", "dbPassword": "word"}}"#),
            ("live.json", r#"[{"key": "password", "value": "word"}]"#),
            ("live.json", r#"{"API Key": "word"}"#),
            ("live.json", r#"{"client_secret": "$ecret1"}"#),
            ("live.json", r#"{"Authorization": "Bearer a1b2c3d4e5f6g7"}"#),
            ("live.json", r#"{"stripeKey": "sk_live_a1b2c3d4e5f6g7h8"}"#),
            ("live.json", r#"{"url": "postgres://shop:word@db/shop"}"#),
            ("live.json", r#"{"main": "Server=db;User=shop;Password=word;"}"#),
            ("live.json", r#"{"projectId": "shop", "GEMINI_API_KEY": "AIzaSyA1b2c3"}"#),
            ("users.json", r#"[{"name": "ada", "password": "$2b$10$a1b2c3"}]"#),
            ("de.json", r#"{"password": "hunter2"}"#),
            ("live.yaml", "mail:\r\n  smtp_pass: word # rotated\r\n"),
            ("live.yaml", "env:\n- name: DB_PASSWORD\n  value: word"),
            ("live.yaml", "db: {user: shop, password: word}"),
            ("live.toml", "[github]\ntoken = 'a1b2c3d4e5f6g7'"),
            ("live.properties", "spring.datasource.password=word"),
            ("notes.txt", "The shop\nAdmin password: hunter2"),
            ("live.xml", "<db><password>word</password></db>"),
            ("live.xml", r#"<user name="ada" password="word"/>"#),
            ("web.config", r#"<add key="ApiKey" value="word"/>"#),
            ("users.csv", "name,Password\nada,word"),
            ("js/config.js", "module.exports = { password: 'word' }"),
        ] {
            assert!(is_found(name, text), "{name}: {text}");
        }
    }

    #[test]
    fn captions_public_keys_and_metadata_are_no_credentials() {
        for (name, text) in [
            ("strings.json", r#"{"password": "Password", "newPassword": "New password", "apiKey": "API key"}"#),
            ("strings.json", r#"{"a": {"password": "Wachtwoord:"}, "b": {"password": "Hasło", "secret": "秘密"}}"#),
            ("pt-BR.json", r#"{"password": "senha"}"#),
            ("de/settings.json", r#"{"password": "Passwort"}"#),
            ("strings.yaml", "password: Mot de passe\nforgot_password: oublié"),
            ("config.json", r#"{"apiKey": "AIzaSyA1b2c3", "authDomain": "shop.firebaseapp.com"}"#),
            ("config.json", r#"{"apiKey": "a1b2c3d4", "indexName": "docs"}"#),
            ("config.json", r#"{"accessToken": "pk.a1b2c3", "publicApiKey": "a1b2c3", "siteKey": "a1b2c3d4e5f6"}"#),
            ("config.json", r#"{"auth": "github", "credentials": "include", "unk_token": "[UNK]", "token": "ETH"}"#),
            ("params.json", r#"{"password": "", "secret": "${SECRET}", "apiKey": "YOUR_KEY", "token": "<token>"}"#),
            ("params.example.json", r#"{"password": "word"}"#),
            ("package.json", r#"{"dependencies": {"parse-passwd": "^1.0.0", "registry-auth-token": "5.0.2"}}"#),
            ("package.json", r#"{"scripts": {"new-secret": "node secret.js"}, "author": "ada1815@shop.test"}"#),
            ("routes.json", r#"{"password": "/account/password", "secret": "icons/secret.svg"}"#),
            ("icons.json", r#"{"password": 61506, "token": "comment", "nextPageToken": "a1b2c3d4e5f6g7"}"#),
            ("search.json", r#"{"text": "Write \"password\": \"word\", password: word or DB=pg://a:word@db"}"#),
            ("api.json", "{\n  \"openapi\": \"3.0.0\",\n  \"example\": {\"password\": \"word\"}}"),
            ("ci.yml", "id-token: write\npassword: ${{ secrets.WORD }}\nsecret: !Ref Word\n# password: word"),
            ("llms.txt", &format!("{}password: word", "A guide.\n".repeat(500))),
            ("strings.csv", "key,de\npassword,passwort"),
            ("config.js", "export default { apiKey: 'a1b2c3', password: form.password }"),
            ("login.js", "const user = { password: 'word' }"),
        ] {
            assert!(!is_found(name, text), "{name}: {text}");
        }
    }
}
