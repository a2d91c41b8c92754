//! Recognizes keys, credentials and dumps. The client keeps them out of every upload, and a node out of every site.
//!
//! A file is given by its path in the project, and by a [`Head`] that is called only if the name does not decide.

use glob::Pattern;

use crate::{paths::file_name, text};

/// The file at the top of a folder that lists, in `.gitignore` syntax, what to leave out and what to send on purpose.
pub const IGNORE_FILE: &str = ".whispignore";

const CREDENTIALS: &[&str] = &[
    ".aio",
    ".aws",
    ".azure",
    ".boto",
    ".docker/config.json",
    ".dockercfg",
    ".gem",
    ".git-credentials",
    ".gnupg",
    ".htpasswd",
    ".kube",
    ".my.cnf",
    ".netrc",
    "_netrc",
    ".pgpass",
    ".pypirc",
    ".s3cfg",
    ".sentryclirc",
    ".ssh",
    ".terraformrc",
    ".wskprops",
    ".bundle/config",
    ".composer/auth.json",
    ".config/gcloud",
    ".config/gh",
    ".m2/settings-security.xml",
    "kubeconfig",
    "local.settings.json",
    "serverless-state.json",
];
/// In a dotfile or below a dot directory, these words in a name mark a secret.
const SECRET_WORDS: [&str; 7] = ["secret", "secrets", "credentials", "token", "password", "apikey", "key"];
const SOURCE_EXTENSIONS: [&str; 11] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "css", "html", "svg"];
const DATA_EXTENSIONS: [&str; 11] =
    ["", "cfg", "conf", "csv", "ini", "json", "properties", "toml", "txt", "yaml", "yml"];
/// Files in such directories are named after the page or the topic that they describe.
const TEXT_DIRECTORIES: [&str; 9] =
    ["_next", "_sources", "i18n", "lang", "locale", "locales", "messages", "schemas", "translations"];
/// How much of a file is searched for a key.
const HEAD_BYTES: u64 = 64 << 10;
/// A key may follow a bundle of certificates.
const PEM_BYTES: u64 = 1 << 20;

/// Returns up to this many bytes from the start of a file, or `None` if it is not a readable file.
pub type Head<'a> = &'a dyn Fn(u64) -> Option<Vec<u8>>;

/// Whether the file or directory `name` holds keys or credentials. Certificates and public keys are not secret.
pub fn is_secret(name: &str, head: Head<'_>) -> bool {
    has_secret_name(name) || is_private_key(name, head) || has_credentials(name, head)
}

/// The part of [`is_secret`] that needs no content.
pub fn has_secret_name(name: &str) -> bool {
    let name = name.to_lowercase();
    let is_listed = CREDENTIALS.iter().any(|listed| std::path::Path::new(&name).ends_with(listed));
    let is_state = pattern!(r"\.tf(?:state|vars)(?:\.|$)|\.(?:kubeconfig|wskprops)$|^\.\w+_history$");
    let is_marked = is_hidden(&name) && has_secret_word(&name) || is_state.is_match(file_name(&name));
    is_listed || has_variables(&name) || is_marked && !is_example(&name)
}

/// Whether `name` is a database, a dump of one, or a backup. Code may need such a file, but visitors must not get it.
pub fn is_dump(name: &str, head: Head<'_>) -> bool {
    let base = file_name(name).to_lowercase();
    let dump = pattern!(
        r"(?x)\.(?: sql|mysql|pgsql|dump|pgdump|dmp|bson|rdb|mdb|accdb|sqlite3?|tfplan|bak|backup
                   |(?:db|sqlite3?)-(?:wal|shm|journal) )
              (?:\.(?:gz|br|bz2|xz|zst|zip|tar|tgz|7z|old|\d+))*$"
    );
    dump.is_match(&base) || extension(&base) == "db" && head(16).is_some_and(|magic| magic == b"SQLite format 3\0")
}

/// Whether `name` is a dotfile or below a dot directory.
pub fn is_hidden(name: &str) -> bool {
    name.split('/').any(|segment| segment.starts_with('.') && segment != ".well-known")
}

/// Such as `.env.example`, which has names without values.
pub fn is_example(name: &str) -> bool {
    file_name(name).split(['.', '-', '_']).any(|word| matches!(word, "example" | "sample" | "template" | "schema"))
}

/// Whether `name` is a file such as `.env`.
pub fn has_variables(name: &str) -> bool {
    let base = file_name(name).to_lowercase();
    (base.starts_with(".env") || base.starts_with(".dev.vars") || base.ends_with(".env")) && !is_example(name)
}

/// Whether a `.gitignore` is more likely to list such a file because it is private than because a build writes it.
pub fn is_sensitive(name: &str) -> bool {
    has_secret_word(name) || ["pem", "log", "bak", "sql", "tfstate"].contains(&extension(name).as_str())
}

/// Whether a data file, such as `token.json`, is secret if Git ignores it.
pub fn is_named_like_secret(name: &str) -> bool {
    is_data(name) && has_secret_word(name)
}

/// Whether a line of [`IGNORE_FILE`] matches every name in some directory, as `!config/*` does.
pub fn matches_any_name(line: &str) -> bool {
    last_segment(line).trim_matches(['.', '*']).is_empty()
}

/// The lines of an [`IGNORE_FILE`] that send a file by its name.
pub fn confirmations(ignore_file: &str) -> impl Iterator<Item = &str> {
    ignore_file.split(['\n', '\r']).filter(|line| line.starts_with('!') && !matches_any_name(line))
}

/// The file names that an [`IGNORE_FILE`] publishes on purpose. Their directories do not count, because a build moves
/// files.
pub struct PublishedNames(Vec<Pattern>);

impl PublishedNames {
    pub fn of(ignore_file: &str) -> Self {
        Self(confirmations(ignore_file).filter_map(|line| Pattern::new(last_segment(line)).ok()).collect())
    }

    /// A server may send the compressed copy that a build has put beside a file.
    pub fn contains(&self, name: &str) -> bool {
        let base = file_name(name);
        let plain = base.strip_suffix(".gz").or(base.strip_suffix(".br")).unwrap_or(base);
        self.0.iter().any(|pattern| pattern.matches(base) || pattern.matches(plain))
    }
}

fn last_segment(line: &str) -> &str {
    file_name(line.trim_end().trim_start_matches('!').trim_end_matches('/'))
}

fn has_secret_word(name: &str) -> bool {
    let base = file_name(name).to_lowercase();
    !SOURCE_EXTENSIONS.contains(&extension(name).as_str())
        && base.split(['.', '-', '_']).any(|word| SECRET_WORDS.contains(&word))
}

fn is_data(name: &str) -> bool {
    DATA_EXTENSIONS.contains(&extension(name).as_str())
        && !is_example(name)
        && !name.split('/').any(|segment| TEXT_DIRECTORIES.contains(&segment))
}

/// A file such as `secrets.json`, unless it is a template that takes its values from elsewhere, or a deployment file.
fn has_credentials(name: &str, head: Head<'_>) -> bool {
    let base = file_name(name).to_lowercase();
    let text = || head(HEAD_BYTES).map(|bytes| decoded(&bytes));
    if matches!(base.as_str(), "deployment.yaml" | "deployment.yml") {
        let with_values = pattern!(r"(?ms)^(?:project|application|packages):.*^\s+(?:inputs|env|credential):");
        return text().is_some_and(|text| with_values.is_match(&text));
    }
    let named =
        pattern!(r"(?:^|[._-])(?:secrets|credentials|accesskeys)(?:\.|$)|^(?:secret\.|client_secret|rootkey\.)");
    let is_template = |text: &str| ["<%", "${", "{{", "#!"].iter().any(|mark| text.contains(mark));
    is_data(name) && named.is_match(&base) && text().is_some_and(|text| !is_template(&text))
}

fn is_private_key(name: &str, head: Head<'_>) -> bool {
    let base = file_name(name).to_lowercase();
    let text = |limit| head(limit).map(|bytes| decoded(&bytes));
    let is_named_key = base.contains("key") && !base.contains("pub");
    match extension(name).as_str() {
        "p12" | "pfx" | "jks" | "keystore" => !base.contains("trust") && !base.contains("cacert"),
        "ppk" | "kdbx" | "keytab" => true,
        "" if ["id_rsa", "id_dsa", "id_ecdsa", "id_ed25519"].iter().any(|key| base.starts_with(key)) => true,
        "der" | "pk8" => is_named_key || base.contains("priv"),
        // A presentation of Keynote is a zip file.
        "pem" | "key" | "ovpn" => text(PEM_BYTES).is_some_and(|text| match text.contains("-----BEGIN") {
            true => has_key_block(&text),
            false => is_named_key && !text.starts_with("PK\x03\x04"),
        }),
        "json" => text(HEAD_BYTES).is_some_and(|text| pattern!(r#""private_key"\s*:\s*"-----BEGIN"#).is_match(&text)),
        "" | "asc" | "crt" | "p8" | "priv" | "rsa" | "txt" | "bak" | "old" => {
            text(HEAD_BYTES).is_some_and(|text| text.trim_start().starts_with("-----BEGIN") && has_key_block(&text))
        }
        _ => false,
    }
}

fn has_key_block(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || text.contains("PRIVATE KEY BLOCK-----")
}

/// The searched words are ASCII, so other bytes need not be valid.
pub(crate) fn decoded(bytes: &[u8]) -> String {
    text::decode(bytes.to_vec()).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
}

fn extension(name: &str) -> String {
    std::path::Path::new(name).extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n";
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n";

    #[test]
    fn keys_and_credentials_differ_from_what_resembles_them() {
        let bundle = CERTIFICATE.repeat(5000);
        for (name, text, expected) in [
            ("a/.ssh", "", true),
            ("Prod.ENV", "", true),
            ("deploy", KEY, true),
            ("both.pem", &format!("{bundle}{KEY}"), true),
            ("config/master.key", "0123", true),
            ("firebase.json", r#"{"private_key": "-----BEGIN PRIVATE KEY-----"}"#, true),
            ("config/secrets.prod.json", "{}", true),
            ("ada_accessKeys.csv", "", true),
            ("terraform.tfstate.backup", "", true),
            ("deployment.yaml", "project:\n  inputs: {a: b}", true),
            ("deployment.yaml", "kind: Deployment", false),
            ("cacert.pem", &bundle, false),
            ("key.pem", "-----BEGIN PUBLIC KEY-----", false),
            ("id_rsa.pub", "", false),
            ("truststore.jks", "", false),
            ("talk.key", "PK\x03\x04", false),
            (".env.example", "", false),
            ("config/secrets.yml", "key: <%= ENV['KEY'] %>", false),
            ("locales/en/credentials.json", "{}", false),
            ("secret-santa.json", "{}", false),
            ("credentials.py", "", false),
        ] {
            assert_eq!(is_secret(name, &|_| Some(text.into())), expected, "{name}");
        }
        assert!(!is_secret("internal/secrets", &|_| None), "a directory of source code");
    }

    #[test]
    fn dumps_are_recognized_also_when_compressed() {
        let sqlite = |_| Some(b"SQLite format 3\0".to_vec());
        for name in ["backup.sql", "a/Shop.SQL.gz", "shop.db", "shop.db-wal", "dump.rdb", "config.php.bak"] {
            assert!(is_dump(name, &sqlite), "{name}");
        }
        for name in ["sql.js", "learn.sql.html", "search.db", "release.tar.gz"] {
            assert!(!is_dump(name, &|_| Some(Vec::new())), "{name}");
        }
    }

    #[test]
    fn only_a_name_publishes_a_file() {
        let published = PublishedNames::of("a.sql\r\n!public/b.sql \r\n!data/*\r\n!*.sqlite");
        let names = ["a.sql", "b.sql", "x/b.sql.gz", "data/c.sql", "d.sqlite"];
        assert_eq!(names.map(|name| published.contains(name)), [false, true, true, false, true]);
    }
}
