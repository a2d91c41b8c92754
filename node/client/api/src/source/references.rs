//! Finds where a project names a file that it needs when it runs. Comments, documentation, tests and the scripts that
//! deploy it do not count.

use std::{borrow::Cow, sync::LazyLock};

use regex::{Captures, Regex};
use whisp_plan::{
    paths::{file_name, has_extension},
    secret_files::{has_variables, is_hidden},
};

use super::filter::directories;

const WITH_SLASH_COMMENTS: &[&str] = &[
    "js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx", "vue", "svelte", "astro", "go", "java", "kt", "rs", "swift",
    "cs", "php", "html", "htm",
];
const WITH_HASH_COMMENTS: &[&str] = &["py", "rb", "ru", "ex", "exs"];
const SETTINGS: &[&str] = &["sh", "json", "yaml", "yml", "toml", "ini", "cfg", "conf", "properties", "xml"];
/// No upload is unpacked in these directories.
const SYSTEM_DIRECTORIES: [&str; 8] = ["//", "~/", "/etc/", "/home/", "/root/", "/run/", "/tmp/", "/var/"];

crate::patterns! {
    SLASH_SYNTAX = r#"(?s:/\*.*?\*/|<!--.*?-->)|(?m:^|\s)(?://|# ).*|(?<text>"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`[^`\n]*`)"#;
    HASH_SYNTAX = r#"(?s:""".*?"""|'''.*?''')|#.*|(?<text>"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*')"#;
    SETTINGS_SYNTAX = r"(?s:<!--.*?-->)|(?m:^|\s)[#;].*|(?<text>[\w.~/@+-]+)";
    LITERAL_PATH = r"^(?:.*[})]|[^\s]*?)([\w.~/\\@+-]+)(?:[?#]\S*)?$";
    NOT_RUN = r"(?x)(?:^|/)(?:node_modules|vendor|site-packages|tests?|__tests__|spec|e2e|examples?|scripts)/
                | (?:^|/)(?:test_[^/]*|conftest\.py)$ | [._](?:test|spec)\.\w+$";
    TOOLING = r"(?ix)(?:^|[/._-])(?:deploy\w*|publish|release|setup|gen|generate\w*|dev|local|compose|docker\w*|serverless|manifest
                |helm|charts|k8s|ansible|terraform|package|composer|pyproject|tsconfig|pom|buildspec|cloudbuild)[/._-]";
    READS = r"(?i)(?:read_?(?:file|text|bytes|all|to_string)\w*|\bopen|file_get_contents|\brequire|\bread)\(";
    TOLERATES_ABSENCE = r"(?i)exists|is_?file|\btry\b|\brescue\b";
}

/// Text that may name files.
pub(super) struct Source<'a> {
    text: &'a str,
    /// Each with its offset in the text.
    paths: Vec<(usize, String)>,
}

/// Whether the file `name` is code or configuration of the running project.
pub(super) fn is_searched(name: &str) -> bool {
    let is_setting = (has_extension(name, SETTINGS) || !file_name(name).contains('.')) && !TOOLING.is_match(name);
    (is_code(name) || is_setting) && !is_hidden(name) && !NOT_RUN.is_match(name)
}

/// Whether `name` is a file such as `.env`, which code usually loads only if it exists.
pub(super) fn is_optional(name: &str) -> bool {
    has_variables(name) && file_name(name).starts_with('.')
}

pub(super) fn is_code(name: &str) -> bool {
    has_extension(name, WITH_SLASH_COMMENTS) || has_extension(name, WITH_HASH_COMMENTS)
}

/// The `text` of the file `name`, without its comments.
pub(super) fn without_comments<'a>(name: &str, text: &'a str) -> Cow<'a, str> {
    syntax(name).replace_all(text, |found: &Captures<'_>| found.name("text").map_or("\n", |it| it.as_str()).to_owned())
}

fn syntax(name: &str) -> &'static Regex {
    match name {
        _ if has_extension(name, WITH_SLASH_COMMENTS) => &SLASH_SYNTAX,
        _ if has_extension(name, WITH_HASH_COMMENTS) => &HASH_SYNTAX,
        _ => &SETTINGS_SYNTAX,
    }
}

impl<'a> Source<'a> {
    /// In code, only a string that ends with a path counts. In other files and in commands, every word does.
    pub fn new(name: &str, text: &'a str) -> Self {
        let found = syntax(name).captures_iter(text).filter_map(|found| found.name("text"));
        let paths = found.filter_map(|found| {
            let literal = LITERAL_PATH.captures(found.as_str().trim_matches(['"', '\'', '`']))?;
            Some((found.start(), literal[1].replace("\\\\", "/").replace('\\', "/")))
        });
        Self { text, paths: paths.collect() }
    }

    /// The first line that names the entry `name`. A path for which `is_uploaded` holds means another file.
    pub fn line_naming(&self, name: &str, is_directory: bool, is_uploaded: impl Fn(&str) -> bool) -> Option<usize> {
        // A plain word such as `credentials` has other meanings.
        let must_be_read = is_optional(name) || !file_name(name).contains(['.', '_']);
        if is_optional(name) && TOLERATES_ABSENCE.is_match(self.text) {
            return None;
        }
        let (offset, _) = self.paths.iter().find(|(offset, written)| {
            let path = written.rsplit("./").next().unwrap_or(written).trim_start_matches('/');
            let is_it = |path: &str| has_suffix(name, path) || has_suffix(path, name);
            let is_module = written.starts_with('.') && name.ends_with(".json") && is_it(&format!("{path}.json"));
            (is_it(path) || is_module || is_directory && directories(path).any(is_it))
                && !SYSTEM_DIRECTORIES.iter().any(|directory| written.starts_with(directory))
                && (!must_be_read || READS.is_match(self.line_at(*offset)))
                && !is_uploaded(path)
        })?;
        Some(self.text[..*offset].matches('\n').count() + 1)
    }

    fn line_at(&self, offset: usize) -> &str {
        let start = self.text[..offset].rfind('\n').map_or(0, |end| end + 1);
        self.text[start..].lines().next().unwrap_or_default()
    }
}

/// Whether `suffix` is the last segments of `path`.
pub(super) fn has_suffix(path: &str, suffix: &str) -> bool {
    !suffix.is_empty() && path.strip_suffix(suffix).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_runs_names_a_file() {
        for (withheld, file, text, expected) in [
            ("certs/key.pem", "a.js", "a()\nread(`${__dirname}/certs/key.pem`)", Some(2)),
            ("certs/key.pem", "lib/a.py", "Path(HERE, '..', 'certs', 'key.pem')", Some(1)),
            ("secrets.json", "a.js", "require('./secrets')", Some(1)),
            ("prod.env", "a.js", "dotenv.config({ path: 'prod.env' })", Some(1)),
            (".env", "a.js", "readFileSync('.env')", Some(1)),
            (".ssh", "a.go", r#"load("./.ssh/id_ed25519")"#, Some(1)),
            ("store.p12", "application.properties", "key-store=classpath:store.p12", Some(1)),
            ("key.pem", "Procfile", "web: serve --key /app/key.pem", Some(1)),
            ("key.pem", "config/general.json", r#"{"key": "key.pem"}"#, Some(1)),
            (".env", "Procfile", "web: node --env-file=.env a.js", None),
            ("data/shop.sql", "index.html", r#"<a href="/data/shop.sql?v=1">"#, Some(1)),
            ("key.pem", "a.js", "// 'key.pem'\n/*\n'key.pem' */ a() // 'key.pem'\nlog('no key.pem')", None),
            ("key.pem", "a.py", "'''\nopen('key.pem')\n'''\n# 'key.pem'", None),
            (
                "key.pem",
                "a.js",
                "read('/run/secrets/key.pem'); get('https://a.test/key.pem'); read('my-key.pem')",
                None,
            ),
            ("test/key.pem", "a.js", "read('public/key.pem')", None),
            ("key.pem", "README.md", "`key.pem`", None),
            ("key.pem", ".gitignore", "key.pem", None),
            ("key.pem", "deploy.sh", "ssh -i key.pem", None),
            ("key.pem", "docker-compose.yml", "- ./key.pem:/key.pem", None),
            ("key.pem", "a.test.js", "read('key.pem')", None),
            ("credentials", "a.js", "signIn('credentials')", None),
            (".env", "a.js", "process.env.A; dotenv.config({ path: '.env' })", None),
            (".env", "a.py", "if exists('.env'):\n    open('.env')", None),
        ] {
            let source = is_searched(file).then(|| Source::new(file, text));
            let line = source.and_then(|source| source.line_naming(withheld, withheld == ".ssh", |_| false));
            assert_eq!(line, expected, "{file}: {text}");
        }
    }
}
