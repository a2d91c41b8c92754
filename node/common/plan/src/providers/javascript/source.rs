//! Reads JavaScript as text. Planning runs no code, so it sees only values that are written as literals.

use regex::Regex;

use super::EXTENSIONS;
use crate::{
    FileTree,
    paths::{has_extension, join, normalized, parent, resolve},
};

pub(super) fn without_comments(text: &str) -> String {
    let tokens = pattern!(r#"("(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`[^`]*`|\\.)|//.*|/\*(?s:.*?)\*/"#);
    tokens.replace_all(text, "$1").into_owned()
}

/// The path in `name: 'a/b'` or `name: path.resolve(__dirname, 'a', 'b')`.
pub(super) struct PathSetting {
    pub path: String,
    /// Whether a function has joined it to the directory of the configuration.
    pub is_resolved: bool,
}

pub(super) fn path_setting(configuration: &str, name: &str) -> Option<PathSetting> {
    let production = r#"(?:[^,?!\n]*(?i:prod|build)[^,?\n]*\s*\?\s*)?"#;
    let value = r#"["'`][^"'`$]*["'`]|(?:\w+\.)?(?:resolve|join)\((?:\(\)|[^)])*\)|__dirname\s*\+\s*["'][^"']*["']"#;
    let setting = Regex::new(&format!(r#"\b{name}["']?\s*:\s*{production}({value})"#)).ok()?;
    let value = setting.captures(configuration)?.get(1)?.as_str();
    let parts: Vec<&str> = value.split(['"', '\'', '`']).skip(1).step_by(2).collect();
    let is_resolved = !value.starts_with(['"', '\'', '`']);
    let path = if is_resolved { join(".", &parts.join("/")) } else { parts.concat() };
    Some(PathSetting { path, is_resolved })
}

/// The files that `module` may name, best first: itself, and then JavaScript before TypeScript.
pub(super) fn candidates(module: &str) -> Vec<String> {
    let module = normalized(module);
    let stems = [stem(&module).to_owned(), join(&module, "index")];
    let files = stems.iter().flat_map(|stem| EXTENSIONS.iter().map(move |extension| format!("{stem}.{extension}")));
    [module.clone()].into_iter().chain(files.filter(|file| *file != module)).collect()
}

pub(super) fn find_module(tree: &FileTree, module: &str) -> Option<String> {
    candidates(module).into_iter().find(|file| tree.has(file))
}

/// `file` without the extension of a script.
pub(super) fn stem(file: &str) -> &str {
    file.rsplit_once('.').filter(|_| has_extension(file, EXTENSIONS)).map_or(file, |(stem, _)| stem)
}

/// The modules that `text` always loads: those that a statement at the top level imports or requires.
pub(super) fn imports(text: &str) -> Vec<String> {
    let statement = pattern!(
        r#"(?mx)^(?:
            (?:import|export)\s(?:[^;"'=(]*?\bfrom)?\s*
            | (?:(?:const|let|var)\s[^;=]*=\s*|[\w.]+\((?:["'][^"']*["'],\s*)?)?require\(\s*
        )["']([^"']+)["']"#
    );
    let text = without_comments(text);
    let found = statement.captures_iter(&text).filter(|found| found[0].split_whitespace().nth(1) != Some("type"));
    found.map(|found| found[1].to_owned()).collect()
}

/// `file`, and the project's files that it imports directly.
pub(super) fn with_imports(tree: &FileTree, file: String) -> Vec<String> {
    let relative = imports(&tree.read(&file).unwrap_or_default()).into_iter().filter(|module| module.starts_with('.'));
    let imported = relative.filter_map(|module| find_module(tree, &resolve(parent(&file), &module)?));
    [file.clone()].into_iter().chain(imported).collect()
}

/// The `@scope/name` of `@scope/name/file`.
pub(super) fn package_of(specifier: &str) -> &str {
    let slash = specifier.match_indices('/').nth(usize::from(specifier.starts_with('@')));
    slash.map_or(specifier, |(end, _)| &specifier[..end])
}
