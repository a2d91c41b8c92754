//! Recognizes the files that belong to the user's machine: secrets, caches and the state of tools.

use std::path::Path;

use whisp_plan::paths::file_name;

use crate::text;

/// The project's copy of the manifest's schema, which the first line of each template's manifest names.
pub const SCHEMA_FILE: &str = ".manifest.schema.json";
const CREDENTIALS: &[&str] = &[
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
];
/// In a dotfile or below a dot directory, these words in a name mark a secret.
const SECRET_WORDS: [&str; 7] = ["secret", "secrets", "credentials", "token", "password", "apikey", "key"];
const SOURCE_EXTENSIONS: [&str; 11] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "tsx", "vue", "css", "html", "svg"];
const TOOL_STATE: &[&str] = &[
    SCHEMA_FILE,
    ".angular",
    ".astro",
    ".build",
    ".cache",
    ".direnv",
    ".docusaurus",
    ".eslintcache",
    ".expo",
    ".gradle",
    ".history",
    ".idea",
    ".ipynb_checkpoints",
    ".m2/repository",
    ".mypy_cache",
    ".netlify",
    ".next",
    ".nox",
    ".npm",
    ".nuxt",
    ".nx/cache",
    ".nx/workspace-data",
    ".output",
    ".parcel-cache",
    ".pdm-python",
    ".pixi",
    ".pnp.cjs",
    ".pnp.js",
    ".pnp.loader.mjs",
    ".pnpm-store",
    ".pytest_cache",
    ".ruff_cache",
    ".serverless",
    ".svelte-kit",
    ".terraform",
    ".tox",
    ".turbo",
    ".venv",
    ".vercel",
    ".vite",
    ".vitepress/cache",
    ".vitepress/dist",
    ".vscode",
    ".whisp-cache",
    ".whisp-packages",
    ".wrangler",
    ".yarn/cache",
    ".yarn/install-state.gz",
    ".yarn/unplugged",
];
/// A larger file is not taken for a key.
const MAX_KEY_BYTES: u64 = 64 << 10;

/// Whether `path` holds version control data, or what the host installs or compiles for itself.
pub fn is_never_uploaded(path: &Path) -> bool {
    let names = ["node_modules", "__pycache__", ".git", ".hg", ".jj", ".svn"];
    names.iter().any(|name| path.ends_with(name)) || path.join("pyvenv.cfg").is_file()
}

/// Whether `name` is a dotfile or below a dot directory.
pub fn is_hidden(name: &str) -> bool {
    name.split('/').any(|segment| segment.starts_with('.') && segment != ".well-known")
}

/// A cache, a local build's output or an editor's file.
pub fn is_tool_state(name: &str) -> bool {
    let base = file_name(name);
    let is_temporary = base.starts_with('.') && [".swp", ".swo", "~", "_history"].iter().any(|end| base.ends_with(end));
    is_temporary || base.starts_with(".#") || base.starts_with("._") || is_listed(name, TOOL_STATE)
}

/// Such as `.env.example`, which has names without values.
pub fn is_example(name: &str) -> bool {
    ["example", "sample", "template"].iter().any(|word| file_name(name).split(['.', '-', '_']).any(|it| it == *word))
}

pub fn has_variables(name: &str) -> bool {
    let base = file_name(name).to_lowercase();
    (base.starts_with(".env") || base.starts_with(".dev.vars") || base.ends_with(".env")) && !is_example(name)
}

pub fn is_secret(name: &str, path: &Path) -> bool {
    let is_marked = is_hidden(name) && has_secret_word(name) && !is_example(name);
    is_marked
        || has_variables(name)
        || is_listed(&name.to_lowercase(), CREDENTIALS)
        || path.is_file() && is_private_key(name, path)
}

/// Whether a `.gitignore` is more likely to list such a file because it is private than because a build writes it.
pub fn is_sensitive(name: &str) -> bool {
    has_secret_word(name) || ["pem", "log", "bak", "sql", "tfstate"].contains(&extension(name).as_str())
}

/// Whether a data file that Git both tracks and ignores was probably committed by mistake, such as `secrets.json`.
pub fn is_named_like_secret(name: &str) -> bool {
    let extension = extension(name);
    let is_data = ["", "cfg", "conf", "ini", "json", "properties", "toml", "txt", "yaml", "yml"].contains(&&*extension);
    extension == "tfstate" || is_data && has_secret_word(name) && !is_example(name)
}

fn has_secret_word(name: &str) -> bool {
    let base = file_name(name).to_lowercase();
    !SOURCE_EXTENSIONS.contains(&extension(name).as_str())
        && base.split(['.', '-', '_']).any(|word| SECRET_WORDS.contains(&word))
}

fn is_private_key(name: &str, path: &Path) -> bool {
    let base = file_name(name).to_lowercase();
    let read = || text::read(path, MAX_KEY_BYTES).ok();
    match extension(name).as_str() {
        "p12" | "pfx" | "ppk" | "jks" | "keystore" | "wskprops" => true,
        "" if ["id_rsa", "id_dsa", "id_ecdsa", "id_ed25519"].iter().any(|key| base.starts_with(key)) => true,
        "pem" | "key" => read().is_some_and(|text| match text.contains("-----BEGIN") {
            true => has_key_block(&text),
            false => base.contains("key") && !base.contains("pub"),
        }),
        "json" => read().is_some_and(|text| text.contains("\"private_key\"") && text.contains("PRIVATE KEY-----")),
        "" | "asc" | "crt" | "p8" | "priv" | "rsa" | "txt" | "bak" | "old" => {
            read().is_some_and(|text| text.trim_start().starts_with("-----BEGIN") && has_key_block(&text))
        }
        _ => false,
    }
}

fn has_key_block(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || text.contains("PRIVATE KEY BLOCK-----")
}

fn is_listed(name: &str, list: &[&str]) -> bool {
    list.iter().any(|listed| Path::new(name).ends_with(listed))
}

fn extension(name: &str) -> String {
    Path::new(name).extension().unwrap_or_default().to_string_lossy().to_lowercase()
}
