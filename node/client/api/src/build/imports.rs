//! Finds where source code imports the packages that its project lists. It misses a Python package whose module has
//! another name.

use serde_json::Value;
use whisp_plan::FileTree;

pub(super) struct Import {
    pub file: String,
    pub package: String,
    /// Whether it is inside a block, so that it may run only during a call.
    pub is_nested: bool,
}

/// Leaves out an import at the start of a `try` block, which is optional.
pub(super) fn of_listed_packages(tree: &FileTree) -> Vec<Import> {
    let (listed, mut imports) = (listed_packages(tree), Vec::new());
    for (file, text) in tree.sources(&["py", "js", "cjs", "mjs"]) {
        let mut follows_try = false;
        for line in text.lines() {
            let statement = line.trim();
            let package = if file.ends_with(".py") { python_import(statement) } else { javascript_import(statement) };
            let is_optional = follows_try || statement.starts_with("try");
            follows_try = matches!(statement, "try:" | "try {");
            if let Some(package) = package.filter(|package| !is_optional && listed.contains(&normalized(package))) {
                let is_nested = line.starts_with([' ', '\t']) || line.contains("=>");
                imports.push(Import { file: file.clone(), package: package.to_owned(), is_nested });
            }
        }
    }
    imports
}

fn listed_packages(tree: &FileTree) -> Vec<String> {
    let package: Value =
        tree.read("package.json").and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    let of_npm = package["dependencies"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    let project = tree.toml("pyproject.toml").ok().flatten().unwrap_or_default();
    let of_project = project["project"]["dependencies"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let requirements = tree.read("requirements.txt").unwrap_or_default();
    let of_python = requirements.lines().chain(of_project).filter_map(leading_name);
    of_npm.chain(of_python).map(normalized).collect()
}

fn python_import(statement: &str) -> Option<&str> {
    leading_name(statement.strip_prefix("import ").or_else(|| statement.strip_prefix("from "))?)
}

fn javascript_import(statement: &str) -> Option<&str> {
    if statement.starts_with(['/', '*']) {
        return None;
    }
    let (_, argument) = ["require(", "import(", " from "].iter().find_map(|start| statement.split_once(start))?;
    let path = argument.strip_prefix(['"', '\''])?.split(['"', '\'']).next()?;
    let end = path.match_indices('/').nth(usize::from(path.starts_with('@')));
    Some(end.map_or(path, |(index, _)| &path[..index]))
}

fn leading_name(text: &str) -> Option<&str> {
    text.trim_start()
        .split(|c: char| !(c.is_alphanumeric() || c == '_' || c == '-'))
        .next()
        .filter(|name| !name.is_empty())
}

fn normalized(name: &str) -> String {
    name.to_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(files: [(&str, &str); 2]) -> Vec<String> {
        let imports = of_listed_packages(&FileTree::memory(files));
        imports.iter().map(|import| format!("{} {}", import.package, import.is_nested)).collect()
    }

    #[test]
    fn only_required_imports_of_listed_packages_count() {
        let python =
            "import os\nfrom a_b.c import d\nfrom . import e\ntry:\n  import fast\ndef main():\n  import torch\n";
        let requirements = "# os\nA-B[x]>=1\n\nfast\ntorch==2\nunused\n";
        assert_eq!(found([("__main__.py", python), ("requirements.txt", requirements)]), ["a_b false", "torch true"]);

        let script =
            "import a from '@s/a/b';\n// require('c')\nfunction main() {\n  require(\"c/d\");\n  require('fs');\n}";
        let package = r#"{"dependencies": {"@s/a": "1", "c": "1"}}"#;
        assert_eq!(found([("index.js", script), ("package.json", package)]), ["@s/a false", "c true"]);
    }
}
