//! Decides whether a node compiles with cgo. It is off unless the project needs it, because it takes a C compiler.

use super::{imports, is_within, modules::Modules};
use crate::{BuildPlan, FileTree, paths::has_extension};

/// Without cgo, these packages do not compile, or compile to a stub.
const CGO_PACKAGES: [&str; 7] = [
    "C",
    "github.com/mattn/go-sqlite3",
    "gorm.io/driver/sqlite",
    "github.com/jinzhu/gorm/dialects/sqlite",
    "github.com/confluentinc/confluent-kafka-go",
    "github.com/marcboeker/go-duckdb",
    "github.com/chai2010/webp",
];

/// Sets the variables of the build. `sources` are the paths and texts of the project's files.
pub(crate) fn configure(tree: &FileTree, modules: &Modules, sources: &[(String, String)], plan: &mut BuildPlan) {
    let imported = imports(sources).into_iter().find(|import| needs_cgo(import));
    let user = imported.or_else(|| constrained_file(sources)).or_else(|| indirect_module(tree, modules));
    plan.build_env.insert("CGO_ENABLED".to_owned(), u8::from(user.is_some()).to_string());
    if let Some(user) = user {
        plan.build_env.insert("CC".to_owned(), "cc".to_owned());
        plan.reasons.push(format!("`{user}` needs cgo"));
    }
}

fn needs_cgo(package: &str) -> bool {
    CGO_PACKAGES.iter().any(|known| is_within(package, known))
}

/// A file whose build constraint asks for cgo.
fn constrained_file(sources: &[(String, String)]) -> Option<String> {
    let constraint = pattern!(r"(?m)^//(?:go:build| \+build)(?:.*[ (,&|])?cgo\b");
    sources.iter().find(|(_, text)| constraint.is_match(text)).map(|(file, _)| file.clone())
}

/// A module that a dependency imports. If the project itself requires one that no source imports, its tests use them.
fn indirect_module(tree: &FileTree, modules: &Modules) -> Option<String> {
    let files = modules.files.iter().filter(|file| has_extension(file, &["mod"]));
    let texts: Vec<String> = files.filter_map(|file| tree.read(file)).collect();
    let is_indirect = |module: &&String| {
        let mut lines = texts.iter().flat_map(|text| text.lines());
        lines.any(|line| line.contains(module.as_str()) && line.contains("// indirect"))
    };
    let (indirect, direct): (Vec<&String>, Vec<&String>) =
        modules.required.iter().filter(|module| needs_cgo(module)).partition(is_indirect);
    indirect.into_iter().next().filter(|_| direct.is_empty()).cloned()
}
