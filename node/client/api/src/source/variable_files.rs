//! Keeps an app or a function from running without the variables of a withheld file, such as `.env`, that it loads.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    path::Path,
    sync::LazyLock,
};

use protocol::app::Form;
use regex::Regex;
use whisp_plan::{
    BuildPlan, FileTree,
    javascript::{LoadedVariables, loaded_variables},
    paths::{parent, resolve},
    secret_files::has_variables,
};

use super::{IGNORE_FILE, filter::Filter, references, zip_tree};
use crate::{platform, text};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// How many levels of a function's archive are searched.
const DEPTH: usize = 5;
const MAX_SEARCHED_FILES: usize = 2000;
const DEFAULT_FILE: &str = ".env";
/// The calls of Node.js, Python, Go and Rust that give a program the variables of a file, with their arguments.
const LOADER: &str = r#"(?x)["'](?:dotenv/config|github\.com/joho/godotenv/autoload)["']
    | (?: (?:\bdotenvx?|\bdotenvx?["']\))\s*\.config | \bloadEnvFile | \bConfigModule\.forRoot
        | \bload_dotenv | \.read_env | \bgodotenv\.(?:Load|Overload) | \bdotenvy?::dotenv
      )\((?<arguments>(?:[^()]|\([^()]*\))*)
    | \benv_file\s*=(?<setting>.*)"#;

static LOADERS: LazyLock<Regex> = LazyLock::new(|| Regex::new(LOADER).expect("the pattern is valid"));

/// The withheld files that an app or a function loads.
#[derive(Clone, Default)]
pub struct VariableFiles {
    files: BTreeMap<String, WithheldFile>,
    /// The flags that the refusal recommends.
    flags: &'static str,
}

#[derive(Clone)]
struct WithheldFile {
    /// A program or a source file.
    loader: String,
    /// Those of its variables that neither Whisp nor an uploaded file sets.
    names: BTreeSet<String>,
}

impl VariableFiles {
    /// `uploaded` are the paths of the files that the app gets.
    pub fn of_app(folder: &Path, plan: &BuildPlan, uploaded: &[String]) -> Self {
        let tree = FileTree::folder(folder);
        let mut loaded = loaded_variables(&tree, plan);
        if plan.form() != Some(Form::Static) {
            loaded.extend(loaded_by_code(&tree, uploaded, &tree));
        }
        let is_planned = |name: &str| {
            let assignment = format!("{name}=");
            plan.run_env.contains_key(name)
                || plan.commands().flat_map(str::split_whitespace).any(|word| word.starts_with(&assignment))
        };
        let files = withheld(folder, loaded, &|file| uploaded.iter().any(|it| it == file), &is_planned);
        Self { files, flags: "--env or --env-file, or with --secret" }
    }

    /// `code` is the archive of the function's `folder`, in base64.
    pub fn of_function(folder: &Path, code: &str) -> Self {
        let tree = FileTree::folder(folder);
        let may_load = !platform::is_wsk() && folder.is_dir() && tree.entries(".").iter().any(|it| has_variables(it));
        let Some(upload) = may_load.then(|| zip_tree(code)).flatten() else { return Self::default() };
        let loaded = loaded_by_code(&upload, &upload.find(DEPTH, &[], references::is_code), &tree);
        Self { files: withheld(folder, loaded, &|file| upload.has(file), &|_| false), flags: "--env or --secret" }
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// `is_set` knows the variables and secrets that it has after the deployment.
    ///
    /// # Errors
    /// The missing variables, without their values, and the next step.
    pub fn check(&self, is_set: &dyn Fn(&str) -> bool) -> Result<(), String> {
        for (file, WithheldFile { loader, names }) in &self.files {
            let missing: Vec<&str> = names.iter().map(String::as_str).filter(|name| !is_set(name)).collect();
            if !missing.is_empty() {
                return Err(format!(
                    "`{loader}` loads `{file}`, which stays on this machine, so it would lack {}; set them with {}. If it \
                     does not need them, write `{file}` in {IGNORE_FILE}",
                    missing.join(", "),
                    self.flags
                ));
            }
        }
        Ok(())
    }
}

/// Those of the `loaded` files that are not uploaded, and that the user has not named in the ignore file.
fn withheld(
    folder: &Path,
    mut loaded: Vec<LoadedVariables>,
    is_uploaded: &dyn Fn(&str) -> bool,
    is_planned: &dyn Fn(&str) -> bool,
) -> BTreeMap<String, WithheldFile> {
    // The upload has reported an invalid ignore file.
    let Ok(filter) = Filter::of(folder) else { return BTreeMap::new() };
    // An archive with imports has the folder's files further down.
    let is_confirmed =
        |file: &str| filter.confirmations().iter().any(|line| line.trim_start_matches(['!', '/']) == file);
    loaded.retain(|it| folder.join(&it.file).is_file());
    let (sent, kept): (Vec<_>, Vec<_>) =
        loaded.into_iter().partition(|it| is_uploaded(&it.file) || is_confirmed(&it.file));
    let sent: BTreeSet<String> = sent.iter().flat_map(|it| variables_in(&folder.join(&it.file))).collect();
    let is_supplied = |name: &str| ["PORT", "NODE_ENV"].contains(&name) || sent.contains(name) || is_planned(name);
    let mut files = BTreeMap::new();
    for LoadedVariables { file, program, prefix } in kept.into_iter().filter(|it| !filter.excludes_by_name(&it.file)) {
        let names = variables_in(&folder.join(&file));
        let entry = files.entry(file).or_insert(WithheldFile { loader: program, names: BTreeSet::new() });
        entry.names.extend(names.into_iter().filter(|name| name.starts_with(prefix) && !is_supplied(name)));
    }
    files
}

/// `sources` are paths in `upload`.
fn loaded_by_code(upload: &FileTree, sources: &[String], folder: &FileTree) -> Vec<LoadedVariables> {
    // A file such as `playwright.config.ts` belongs to a tool.
    let runs = |path: &&String| references::is_code(path) && references::is_searched(path) && !is_for_tool(path);
    let mut loaded = Vec::new();
    for source in sources.iter().filter(runs).take(MAX_SEARCHED_FILES) {
        let Some(text) = upload.read(source).filter(|text| LOADERS.is_match(text)) else { continue };
        for call in LOADERS.captures_iter(&references::without_comments(source, &text)) {
            let names = match (call.name("setting"), call.name("arguments")) {
                (Some(setting), _) => literal_files(setting.as_str()),
                (_, Some(arguments)) => files_of_call(arguments.as_str()),
                _ => vec![DEFAULT_FILE],
            };
            let files = names.into_iter().filter_map(|name| locate(folder, source, name));
            loaded.extend(files.map(|file| LoadedVariables { file, program: source.clone(), prefix: "" }));
        }
    }
    loaded
}

fn is_for_tool(path: &str) -> bool {
    !path.contains('/') && path.contains(".config.")
}

fn files_of_call(arguments: &str) -> Vec<&str> {
    match literal_files(arguments) {
        _ if arguments.contains("ignoreEnvFile") => Vec::new(),
        named if named.is_empty() => vec![DEFAULT_FILE],
        named => named,
    }
}

/// The files with variables that the strings in `code` name, without a computed directory.
fn literal_files(code: &str) -> Vec<&str> {
    let literals = code.split(['"', '\'', '`']).skip(1).step_by(2);
    let paths = literals.map(|text| text.rsplit_once("}/").map_or(text, |(_, path)| path).trim_start_matches('/'));
    paths.filter(|path| has_variables(path)).collect()
}

/// Loaders begin at the `source` file, at a directory above it, or at the top.
fn locate(tree: &FileTree, source: &str, name: &str) -> Option<String> {
    let directories = iter::successors(Some(parent(source)), |dir| Some(parent(dir)).filter(|above| above != dir));
    directories.filter_map(|directory| resolve(directory, name)).find(|path| tree.has(path))
}

/// The variables to which a file in any tool's dialect gives a value. An unreadable file has none.
fn variables_in(path: &Path) -> Vec<String> {
    // The padded end of wrapped base64 is no assignment, and a quoted value may span lines.
    static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
        let name = r"(?m)^[ \t]*(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_]*)[ \t]*=[ \t]*";
        let value = r#"("(?:\\.|[^"\\])*"|'[^']*'|`[^`]*`|[^\s=#])"#;
        Regex::new(&format!("{name}{value}")).expect("the pattern is valid")
    });
    let text = text::read_to_search(path, MAX_FILE_BYTES).unwrap_or_default();
    let assignments = ASSIGNMENT.captures_iter(&text).filter(|found| !["\"\"", "''"].contains(&&found[2]));
    assignments.map(|found| found[1].to_owned()).collect()
}
