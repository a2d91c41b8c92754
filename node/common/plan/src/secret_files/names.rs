//! Recognizes the data files that are named after the credentials in them.

use whisp_base::text::scan;

use super::{HEAD_BYTES, Head, content, is_data, settings};
use crate::paths::{file_name, has_extension};

/// Beside `secrets`, these words say whose they are or where they apply.
const QUALIFIERS: [&str; 40] = [
    "admin",
    "api",
    "app",
    "application",
    "auth",
    "aws",
    "azure",
    "ci",
    "client",
    "cloud",
    "database",
    "db",
    "default",
    "deploy",
    "dev",
    "development",
    "env",
    "firebase",
    "gcp",
    "github",
    "gmail",
    "google",
    "jwt",
    "live",
    "local",
    "my",
    "oauth",
    "private",
    "prod",
    "production",
    "qa",
    "s3",
    "server",
    "service",
    "smtp",
    "stage",
    "staging",
    "stripe",
    "test",
    "user",
];

/// A file such as `secrets.json`, unless it is a template that takes its values from elsewhere, or a deployment file.
pub(super) fn has_credentials(name: &str, head: Head<'_>) -> bool {
    let base = file_name(name).to_lowercase();
    let text = || head(HEAD_BYTES).map(|bytes| scan(&bytes));
    if matches!(base.as_str(), "deployment.yaml" | "deployment.yml") {
        let with_values = pattern!(r"(?ms)^(?:project|application|packages):.*^\s+(?:inputs|env|credential):");
        return text().is_some_and(|text| with_values.is_match(&text));
    }
    if base == "auth.json" {
        let of_composer =
            pattern!(r#""(?:bearer|http-basic|(?:bitbucket|github|gitlab)-oauth|gitlab-token)"\s*:\s*\{"#);
        return text().is_some_and(|text| of_composer.is_match(&text));
    }
    if !pattern!(r"secret|credentials|accesskeys|rootkey").is_match(&base) || !is_data(name) || is_about_code(&base) {
        return false;
    }
    // A password can have the characters that begin a placeholder.
    let template = pattern!(r"\A#!|<%.*%>|\$\{[\w.]+(?:[:(-][^}\n]*)?\}|\{\{.*\}\}");
    // A static export of Next.js has such a file beside each page.
    let page_data = pattern!(r#"\A[0-9a-f]+:(?:I\[|HL\[|"\$S)"#);
    let Some(text) = text().filter(|text| !template.is_match(text) && !page_data.is_match(text)) else { return false };
    is_unmistakable(&base) || is_confirmed_by(&text, &base)
}

/// Such as `secrets.rs.json`, which a tool has named after a source file. Some extensions are also countries.
fn is_about_code(base: &str) -> bool {
    base.rsplit_once('.')
        .is_some_and(|(inner, _)| content::is_code(inner) && !has_extension(inner, &["cs", "pl", "ru"]))
}

/// Such as `prod.secrets.yaml` and `aws-credentials`, but not `trade_secrets.json`.
fn is_unmistakable(base: &str) -> bool {
    let named = pattern!(r"(?:^|\.)(?:secrets|credentials)(?:\.|$)|(?:^|[._-])accesskeys(?:\.|$)");
    let words: Vec<&str> = base.split('.').next().unwrap_or(base).split(['-', '_']).collect();
    let is_marker = |word: &&str| matches!(*word, "secrets" | "credentials");
    named.is_match(base)
        || ["secret.", "client_secret", "rootkey."].iter().any(|start| base.starts_with(start))
        || words.iter().any(is_marker) && words.iter().all(|word| is_marker(word) || QUALIFIERS.contains(word))
}

/// Whether a file whose longer name only mentions secrets has some.
fn is_confirmed_by(text: &str, base: &str) -> bool {
    if !pattern!(r"(?:^|[._-])(?:secrets|credentials)(?:[._-]|$)").is_match(base) {
        return false;
    }
    let value = pattern!(r#"(?m)(?:^|[:=,])[ \t]*["']?([^\s"',:=]+)=*["']?[ \t]*(?:[}\]\r]|$|,)"#);
    let has_generated_value = || value.captures_iter(text).any(|found| settings::is_generated(&found[1]));
    settings::has_credential(base, &|_| Some(text.into()))
        || pattern!(r"[_-](?:secrets|credentials)(?:\.|$)").is_match(base) && has_generated_value()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_only_mentions_secrets_needs_one_in_the_file() {
        for (name, text, expected) in [
            ("secrets.json", "{}", true),
            ("client_secret_1.apps.json", "{}", true),
            ("prod.secrets.yaml", "a: b", true),
            ("shop.credentials.json", "{}", true),
            ("aws-credentials", "", true),
            ("app_secrets.ru.json", "{}", true),
            ("secrets-prod.json", "{}", true),
            ("shop_secrets.json", r#"{"password": "word"}"#, true),
            ("shop_secrets.json", r#"{"host": "db", "stripe": "a1b2c3d4"}"#, true),
            ("shop-credentials.txt", "ada\nhunter2\n", true),
            ("secrets_of_shop.yaml", "token: word", true),
            ("error_secrets.rs.json", r#"{"password": "hunter2"}"#, false),
            ("error_secrets.json", r#"{"message": "No such secret", "code": 404}"#, false),
            ("trade-secrets.csv", "id,title\n1,Recipes", false),
            ("press_credentials.txt", "Ask at the desk.", false),
            ("secrets-of-the-sea.json", r#"{"id": "B00ABC123"}"#, false),
        ] {
            assert_eq!(has_credentials(name, &|_| Some(text.into())), expected, "{name}: {text}");
        }
    }
}
