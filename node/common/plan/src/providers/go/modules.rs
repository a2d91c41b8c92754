//! Reads `go.mod` and `go.work`, which share their syntax: <https://go.dev/ref/mod#go-mod-file-lexical>.

use crate::{
    FileTree, PlanRefusal,
    paths::{join, resolve},
    version::components,
};

pub(crate) const MODULE: &str = "go.mod";
pub(crate) const WORKSPACE: &str = "go.work";
const MAX_MODULES: usize = 200;

/// What the module files of a project say together.
#[derive(Default)]
pub(crate) struct Modules {
    /// The directory and the path of each module in the folder.
    pub local: Vec<(String, String)>,
    /// The paths of the modules that are downloaded.
    pub required: Vec<String>,
    /// The highest version in a `go` or `toolchain` line, with its file.
    pub version: Option<(String, String)>,
    /// A clause that names a module outside the folder.
    pub outside: Option<String>,
    /// The module files and their checksums.
    pub files: Vec<String>,
}

impl Modules {
    pub fn read(tree: &FileTree) -> Result<Self, PlanRefusal> {
        let mut modules = Self::default();
        // Go ignores the `replace` lines of a module that is only a replacement itself.
        let mut pending = vec![(".".to_owned(), MODULE, true), (".".to_owned(), WORKSPACE, true)];
        while let Some((dir, name, is_main)) = pending.pop() {
            let file = join(&dir, name);
            if modules.files.contains(&file) {
                continue;
            }
            let Some(text) = tree.configuration(&file)? else { continue };
            if modules.files.len() > 2 * MAX_MODULES {
                refuse!("the project has more than {MAX_MODULES} Go modules");
            }
            for words in directives(&text) {
                match words[..] {
                    ["module", path] => modules.local.push((dir.clone(), path.to_owned())),
                    ["require", path, _] => modules.required.push(path.to_owned()),
                    ["go" | "toolchain", version] => modules.require_version(version.trim_start_matches("go"), &file),
                    ["use", path] | ["replace", .., "=>", path] if is_main => match resolve(&dir, path) {
                        Some(other) => pending.push((other, MODULE, words[0] == "use")),
                        None => modules.outside = Some(format!("{file} names `{path}`, which is outside the folder")),
                    },
                    _ => {}
                }
            }
            let checksums = join(&dir, if name == MODULE { "go.sum" } else { "go.work.sum" });
            modules.files.extend([file, checksums]);
        }
        modules.files.retain(|file| tree.has(file));
        modules.files.sort();
        modules.required.retain(|path| !modules.local.iter().any(|(_, local)| local == path));
        modules.required.sort();
        modules.required.dedup();
        Ok(modules)
    }

    fn require_version(&mut self, version: &str, file: &str) {
        let known = self.version.as_ref().map(|(known, _)| components(known)).unwrap_or_default();
        if components(version) > known {
            self.version = Some((version.to_owned(), file.to_owned()));
        }
    }
}

/// The words of each directive. A line in a block starts with the block's keyword.
fn directives(text: &str) -> Vec<Vec<&str>> {
    let token = pattern!(r#"//.*|"[^"]*"|`[^`]*`|[()]|(?:/?[^\s()/])+"#);
    let (mut directives, mut block) = (Vec::new(), None);
    for line in text.lines() {
        let tokens = token.find_iter(line).map(|found| found.as_str()).filter(|token| !token.starts_with("//"));
        let words: Vec<&str> = tokens.map(|token| token.trim_matches(['"', '`'])).collect();
        match words[..] {
            [keyword, "("] => block = Some(keyword),
            [")"] => block = None,
            _ => directives.push(block.into_iter().chain(words).collect()),
        }
    }
    directives
}
