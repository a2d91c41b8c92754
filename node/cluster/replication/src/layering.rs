//! Checks that the modules depend on each other in the order of the table in `lib.rs`. It reads formatted source as
//! text, so it sees a method of `Groups` only where it is called on `self` or `groups`. Tests may use any module.

use std::{fs, path::Path};

#[test]
fn modules_use_only_lower_layers() {
    let rows = include_str!("lib.rs").lines().filter(|line| line.starts_with("//! |"));
    let layers: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
    let layer = |path: &str| {
        let position = layers.iter().position(|module| *module == first_word(path));
        position.unwrap_or_else(|| panic!("the table in lib.rs lacks the module of {path}"))
    };
    let files = sources("");
    let mut methods: Vec<(&str, String)> = Vec::new();
    for (path, code) in &files {
        methods
            .extend(groups_impls(code).split(" fn ").skip(1).map(|rest| (path.as_str(), first_word(rest).to_owned())));
    }
    assert!(methods.iter().any(|(_, name)| name == "propose_meta"), "found no methods of Groups");

    let mut violations: Vec<String> = Vec::new();
    for (path, code) in &files {
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        let code = code.replace(&"super::".repeat(depth), "crate::");
        for module in code.split("crate::").skip(1).flat_map(imported_modules) {
            if layer(module) > layer(path) {
                violations.push(format!("{path} imports {module}"));
            }
        }
        let calls = groups_impls(&code).replace("self", "groups") + &code;
        let calls: String = calls.split_whitespace().collect();
        for (owner, name) in &methods {
            if layer(owner) > layer(path) && calls.contains(&format!("groups.{name}(")) {
                violations.push(format!("{path} calls {name} of {owner}"));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The path and code of each file under `src/{prefix}`, without comment lines and tests.
fn sources(prefix: &str) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(prefix)).unwrap() {
        let file = entry.unwrap().path();
        let name = file.file_name().unwrap().to_str().unwrap();
        if ["lib", "layering", "tests"].contains(&first_word(name)) {
            continue;
        }
        if file.is_dir() {
            files.extend(sources(&format!("{prefix}{name}/")));
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&file).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
            files.push((format!("{prefix}{name}"), code.join("\n")));
        }
    }
    files
}

/// The bodies of the `impl Groups` blocks in `code`.
fn groups_impls(code: &str) -> String {
    code.split("impl Groups {").skip(1).filter_map(|rest| rest.split("\n}").next()).collect()
}

/// The modules that the text after a `crate::` names: `a` for `a::B`, and `a` and `d` for `{a::{B, C}, d}`.
fn imported_modules(text: &str) -> Vec<&str> {
    let mut modules = vec![first_word(text)];
    let mut depth = 0;
    for (index, character) in text.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        match (depth, character) {
            (0, _) => break,
            (1, '{' | ',') => modules.push(first_word(text[index + 1..].trim_start())),
            _ => {}
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}

fn first_word(text: &str) -> &str {
    text.split(|character: char| !character.is_alphanumeric() && character != '_').next().unwrap_or_default()
}
