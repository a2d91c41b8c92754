//! Compares the imports between a crate's top-level modules with the table in its `lib.rs`.
//!
//! Each row of that table names one module, which may use only those in earlier rows. The source is read as formatted
//! text, so only paths count, and not calls of methods. Tests may use any module.

use std::{collections::HashMap, fs, path::Path};

/// The modules of one crate.
pub struct Layers {
    /// The lowest is first.
    modules: Vec<String>,
    /// The paths of what `lib.rs` re-exports, by name.
    reexports: HashMap<String, String>,
    /// All but `lib.rs`.
    pub files: Vec<SourceFile>,
}

pub struct SourceFile {
    /// Relative to `src`.
    pub path: String,
    /// Without comment lines and test modules.
    pub code: String,
}

/// A use of another module's item.
#[derive(Debug)]
pub struct Import {
    pub file: String,
    /// Its path after `crate::`. A re-export of `lib.rs` is replaced by its source.
    pub item: String,
}

impl Layers {
    /// Reads the crate in `manifest_dir`.
    ///
    /// # Panics
    /// If a file cannot be read, or the table does not list each module once.
    pub fn read(manifest_dir: &str) -> Self {
        let src = Path::new(manifest_dir).join("src");
        let lib = fs::read_to_string(src.join("lib.rs")).unwrap();
        let rows = lib.lines().filter(|line| line.starts_with("//! |"));
        let modules: Vec<String> = rows.filter_map(|row| row.split('`').nth(1)).map(str::to_owned).collect();
        let lib = product_code(&lib);
        let mut listed: Vec<&str> = modules.iter().map(String::as_str).collect();
        let mut declared: Vec<&str> = declared_modules(&lib).collect();
        listed.sort_unstable();
        declared.sort_unstable();
        assert_eq!(listed, declared, "the table in lib.rs must list each module once");

        let trees =
            lib.split("use ").skip(1).map(|tree| tree.trim_start_matches("self::").trim_start_matches("crate::"));
        let name = |path: &str| path.rsplit([':', ' ']).next().unwrap_or_default().to_owned();
        let reexports = trees.flat_map(paths).map(|path| (name(&path), path)).collect();
        Self { modules, reexports, files: submodule_files(&src, "", &lib) }
    }

    /// The row of the module with which `path` begins. The path is that of a file or of an item.
    pub fn layer(&self, path: &str) -> Option<usize> {
        self.modules.iter().position(|module| module == first_word(path))
    }

    /// The imports from later rows of the table.
    pub fn upward_imports(&self) -> Vec<Import> {
        let imports = self.files.iter().flat_map(|file| self.imports(file));
        // An item that `lib.rs` itself defines has no layer, and is below all.
        imports.filter(|import| self.layer(&import.item) > self.layer(&import.file)).collect()
    }

    fn imports(&self, file: &SourceFile) -> Vec<Import> {
        let depth = file.path.trim_end_matches("/mod.rs").split('/').count();
        let code = file.code.replace(&"super::".repeat(depth), "crate::");
        let mut imports = Vec::new();
        for (index, root) in code.match_indices("crate::") {
            for path in paths(&code[index + root.len()..]) {
                let source = self.reexports.get(first_word(&path)).filter(|_| self.layer(&path).is_none());
                imports.push(Import { file: file.path.clone(), item: source.cloned().unwrap_or(path) });
            }
        }
        imports
    }
}

/// The identifier with which `text` begins.
pub fn first_word(text: &str) -> &str {
    text.split(|character| !is_word(character)).next().unwrap_or_default()
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The files of the modules that `code` declares in `directory`, and those of their submodules.
fn submodule_files(src: &Path, directory: &str, code: &str) -> Vec<SourceFile> {
    let mut files = Vec::new();
    for module in declared_modules(code) {
        let candidates = [format!("{directory}{module}.rs"), format!("{directory}{module}/mod.rs")];
        let path = candidates.into_iter().find(|path| src.join(path).exists());
        let path = path.unwrap_or_else(|| panic!("found no file for the module {directory}{module}"));
        let code = product_code(&fs::read_to_string(src.join(&path)).unwrap());
        files.extend(submodule_files(src, &format!("{directory}{module}/"), &code));
        files.push(SourceFile { path, code });
    }
    files
}

/// The modules of `code` that have files of their own.
fn declared_modules(code: &str) -> impl Iterator<Item = &str> {
    code.lines().filter_map(|line| module_item(line)?.strip_suffix(';'))
}

/// What follows `mod`, if `line` begins a module.
fn module_item(line: &str) -> Option<&str> {
    let (visibility, rest) = line.split_once("mod ")?;
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(rest)
}

/// `text` without comment lines, and without the modules that only tests have.
fn product_code(text: &str) -> String {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//")).peekable();
    let mut code = Vec::new();
    while let Some(line) = lines.next() {
        match lines.next_if(|next| line == "#[cfg(test)]" && module_item(next).is_some()) {
            Some(module) if module.ends_with('{') => _ = lines.find(|line| *line == "}"),
            Some(_) => {}
            None => code.push(line),
        }
    }
    code.join("\n")
}

/// The paths of the use tree with which `text` begins: `a::B`, `a` and `d as e` for `{a::{B, self}, d as e}`.
fn paths(text: &str) -> Vec<String> {
    let text = text.trim_start();
    let (prefix, rest) = text.split_at(text.find(|next| !is_word(next) && next != ':').unwrap_or(text.len()));
    if let Some(alias) = rest.strip_prefix(" as ") {
        return vec![format!("{prefix} as {}", first_word(alias))];
    }
    if !rest.starts_with('{') {
        return if prefix.is_empty() { Vec::new() } else { vec![prefix.to_owned()] };
    }
    let mut branches = Vec::new();
    let mut depth = 0;
    for (index, character) in rest.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        match (depth, character) {
            (0, _) => break,
            (1, '{' | ',') => branches.extend(paths(&rest[index + 1..])),
            _ => {}
        }
    }
    branches.iter().map(|branch| format!("{prefix}{branch}").trim_end_matches("::self").to_owned()).collect()
}
