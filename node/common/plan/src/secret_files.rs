//! Recognizes keys, credentials and dumps. The client keeps them out of every upload, and a node out of every site.
//!
//! A file is given by its path in the project, and by a [`Head`] that is called only if the name does not decide.

mod content;
mod names;
mod server_files;
mod settings;

use glob::Pattern;
use whisp_base::text::scan;

pub use self::{
    content::{is_code, is_page, is_program_with_credentials},
    server_files::{is_backend_code, is_server_source},
    settings::{is_credential_name, is_credential_value},
};
use crate::paths::file_name;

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
    "whisp-data",
];
/// In a dotfile or below a dot directory, these words in a name mark a secret.
const SECRET_WORDS: [&str; 7] = ["secret", "secrets", "credentials", "token", "password", "apikey", "key"];
/// Below these dot directories, frameworks name their output after routes, such as `forgot-password`.
const BUILD_OUTPUTS: [&str; 7] = [".next", ".nuxt", ".open-next", ".output", ".solid", ".svelte-kit", ".vinxi"];
const SOURCE_EXTENSIONS: [&str; 11] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "css", "html", "svg"];
const DATA_EXTENSIONS: [&str; 11] =
    ["", "cfg", "conf", "csv", "ini", "json", "properties", "toml", "txt", "yaml", "yml"];
/// Files in such directories are named after the page or the topic that they describe.
const TEXT_DIRECTORIES: [&str; 11] = [
    "_locales",
    "_next",
    "_sources",
    "i18n",
    "l10n",
    "lang",
    "locale",
    "locales",
    "messages",
    "schemas",
    "translations",
];
/// How much of a file is searched for a key.
const HEAD_BYTES: u64 = 64 << 10;
/// A key may follow a bundle of certificates.
const PEM_BYTES: u64 = 1 << 20;

/// Returns up to this many bytes from the start of a file, or `None` if it is not a readable file.
pub type Head<'a> = &'a dyn Fn(u64) -> Option<Vec<u8>>;

/// Whether the file or directory `name` holds keys or credentials. Certificates and public keys are not secret.
pub fn is_secret(name: &str, head: Head<'_>) -> bool {
    let is_named =
        |name: &str| has_secret_name(name) || is_private_key(name, head) || names::has_credentials(name, head);
    is_named(name) || original(name).is_some_and(is_named) || content::is_credential(name, head)
}

/// Whether a site must not publish `name`: a secret, a dump, data with a credential, or a server's source. The name is
/// relative to the site's directory.
pub fn is_private(name: &str, head: Head<'_>) -> bool {
    is_secret(name, head) || is_dump(name, head) || server_files::is_server_file(name, head)
}

/// The name of the file of which `name` is an editor's or an administrator's copy.
fn original(name: &str) -> Option<&str> {
    let suffix = pattern!(r"(?i-u)(?:[._-](?:bak|backup|copy|old|orig|save|sw[op]|tmp)(?:[._-]?[0-9]+)?|~|#)+$");
    suffix.find(name).map(|suffix| &name[..suffix.start()])
}

/// The part of [`is_secret`] that needs no content.
pub fn has_secret_name(name: &str) -> bool {
    let name = name.to_lowercase();
    // Most directories end here.
    if !name.contains('.') {
        return CREDENTIALS.contains(&file_name(&name));
    }
    let path = format!("/{name}");
    let is_listed = CREDENTIALS.iter().any(|it| name.ends_with(it) && path[..path.len() - it.len()].ends_with('/'));
    let is_state = pattern!(r"\.tf(?:state|vars)(?:\.|$)|\.(?:kubeconfig|wskprops)$|^\.[a-z0-9_]+_history$");
    let has_dot_part = name.split('/').any(|segment| is_hidden(segment) && !BUILD_OUTPUTS.contains(&segment))
        && !pattern!(r"(?:^|/)\.(?:changeset/[^/]*\.md|github/workflows/[^/]*\.ya?ml)$").is_match(&name);
    let is_marked = has_dot_part && has_secret_word(&name) || is_state.is_match(file_name(&name));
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
    let packed = pattern!(r"(?:^|[._-])(?:backups?|dump)(?:[._-]?\d{4}[\dtz._-]*)?\.(?:zip|tar|tgz|7z|rar)(?:\.\w+)?$");
    dump.is_match(&base)
        || packed.is_match(&base)
        || extension(&base) == "db" && head(16).is_some_and(|magic| magic == b"SQLite format 3\0")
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

fn is_private_key(name: &str, head: Head<'_>) -> bool {
    let base = file_name(name).to_lowercase();
    let text = |limit| head(limit).map(|bytes| scan(&bytes));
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
        "" | "asc" | "crt" | "p8" | "priv" | "rsa" | "txt" | "bak" | "old" => {
            text(HEAD_BYTES).is_some_and(|text| text.trim_start().starts_with("-----BEGIN") && has_key_block(&text))
        }
        _ => false,
    }
}

fn has_key_block(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || text.contains("PRIVATE KEY BLOCK-----")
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
            ("secrets.json", r#"{"a": "x9#!kQ", "b": "${<%{{"}"#, true),
            ("auth.json", r#"{"github-oauth": {"github.com": "word"}}"#, true),
            (".next/.secrets/token", "", true),
            ("auth.json", r#"{"bearer": "Token type"}"#, false),
            ("secrets.yml", "key: ${env:KEY}", false),
            (".next/server/app/forgot-password", "", false),
            (".output/server/chunks/routes/api/token", "", false),
            ("docs/secrets.txt", "1:\"$Sreact.fragment\"", false),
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
            (".github/workflows/rotate-secrets.yml", "on: push", false),
            (".changeset/fix-token.md", "", false),
        ] {
            assert_eq!(is_secret(name, &|_| Some(text.into())), expected, "{name}");
        }
        assert!(!is_secret("internal/secrets", &|_| None), "a directory of source code");
    }

    #[test]
    fn credentials_are_recognized_under_any_name() {
        let (hex, token) = ("a1".repeat(32), "token = '0123456789abcdef'");
        for text in [
            &format!("# public key: age1x\nAGE-SECRET-KEY-1{}\n", "Q".repeat(58)),
            &format!("ok: created key\nwhisp_{hex}"),
            &format!("ci 11111111-71f6-4ed5-8c54-816aa4f8c502:{hex}"),
            &format!("{}\nwhisp-admin.ci.{hex}", "notes\n".repeat(20_000)),
            &format!("whisp-data-key-1 {hex}\n"),
            &format!("dev = false\n[cluster]\r\njoin = ['a']\r\n\r\n{token}"),
            &format!("[cluster]\n{token}"),
            &format!("cluster.{token}"),
            &format!("whisp start --join a:1 --token {hex}"),
            &format!("[parameter_storage.keys]\naes-256 = '{hex}'"),
            "[backups.s3]\nsecret_access_key = 'word'",
            "[[sso.providers]]\ndashboard = { client_id = 'a', client_secret = 'word' }",
            "whisp-backup\x08\0\0\0",
            "# live\nHOST=db\nDB_PASSWORD=word",
        ] {
            for name in ["nightly", "key.txt", "a/whisp.toml", "data.key", "notes.log", "a.png", "run.sh", "a.txt~"] {
                assert!(is_secret(name, &head_of(text)), "{name}: {text:.80}");
            }
        }
        assert!(is_secret("notes.md", &head_of(&format!("Use whisp-admin.ci.{hex}"))));
        assert!(is_secret("env.txt", &head_of("db_password=word")));
        assert!(["prod.env.save", "secrets.json~", "a.p12.orig"].iter().all(|name| is_secret(name, &head_of(""))));
    }

    #[test]
    fn what_a_program_needs_is_no_secret() {
        let guest =
            "23bc46b1-71f6-4ed5-8c54-816aa4f8c502:123zO3xZCLrMN6v2BKK1dXYFpXlPkccOFqm12CdAsMgRU4VrNZ9lyGVCGuMDGIwP";
        for (name, text) in [
            ("README.md", guest),
            ("page.js", &format!("const key = 'whisp_{}'", "a1".repeat(32))),
            ("settings.py", "SECRET_KEY = 'word'"),
            ("config/database.yml", "password: word"),
            ("gradle.properties", "password=word"),
            ("whisp.toml", "[cluster]\n# token = 'a'\n[other]\ntoken = 'b'"),
            ("env.txt", "DB_PASSWORD=\nTOKEN=$TOKEN\nAUTH=true\nKEY_SIZE=2048\nDB=pg://a:${WORD}@db"),
            ("env.example.txt", "DB_PASSWORD=word"),
            ("requirements.txt", "flask==3\ndjango_auth==1"),
            ("nightly", "age-encryption.org/v1"),
            ("notes", "whisp-backup is the name of the job"),
        ] {
            assert!(!is_secret(name, &head_of(text)), "{name}: {text}");
        }
    }

    #[test]
    fn little_is_read_of_a_file_that_is_not_text() {
        let read = std::cell::Cell::new(0);
        let head = |limit| {
            read.set(read.get() + limit);
            Some(vec![0; 512])
        };
        assert!(!is_private("film.mp4", &head));
        assert_eq!(read.get(), 512);
    }

    #[test]
    fn a_site_does_not_publish_a_servers_passwords() {
        for (name, text, expected) in [
            ("wp-config.php.save", "", true),
            ("index.php~", "", true),
            ("#app.py#", "", true),
            ("a/web.config.old.2", "", true),
            ("wp-config.inc", "define( 'DB_PASSWORD', 'word' );", true),
            ("shop/settings.py", "DATABASES = {'PASSWORD': 'word'}", true),
            ("docker-compose.yml", "environment:\n  POSTGRES_PASSWORD: word", true),
            ("compose.prod.yaml", "environment:\n  - MYSQL_ROOT_PASSWORD=word", true),
            ("config/database.yml", "production:\n  password: \"word\"", true),
            ("appsettings.json", r#"{"url": "postgres://a:word@db/a"}"#, true),
            ("site-backup-2027-01-09.tar.xz", "", true),
            ("docker-compose.yml", "POSTGRES_PASSWORD: ${WORD}", false),
            ("config/database.yml", "password: <%= ENV['WORD'] %>\n# password: word\npassword:\nhost: db", false),
            ("config.json", r#"{"fields": ["password", "name"], "showPassword": true, "password": "Password"}"#, false),
            ("shop/settings.py", "PASSWORD = os.environ['WORD']", false),
            ("locales/de/settings.json", r#"{"password": "Passwort"}"#, false),
            ("openapi.yaml", "password: word", false),
            ("netlify.toml", "[build.environment]\nAPI_KEY = 'word'", false),
            ("level1.save", "", false),
            ("press-kit.zip", "", false),
            ("backup-tool-1.2.zip", "", false),
        ] {
            assert_eq!(is_private(name, &head_of(text)), expected, "{name}: {text}");
        }
    }

    fn head_of(text: &str) -> impl Fn(u64) -> Option<Vec<u8>> {
        move |limit| Some(text.bytes().take(usize::try_from(limit).unwrap()).collect())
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
