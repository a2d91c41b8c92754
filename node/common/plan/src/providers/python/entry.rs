//! How a server loads an app's object. The module that makes the object is not always the one to import.

use super::modules::{FoundApp, Module};
use crate::{
    FileTree,
    paths::{file_name, join, parent},
};

/// Of several modules with an app, the first of these wins.
const ENTRY_NAMES: [&str; 8] =
    ["wsgi.py", "asgi.py", "main.py", "app.py", "application.py", "server.py", "lambda_function.py", "__init__.py"];
/// Scripts whose purpose is to import the app.
const STARTER_NAMES: [&str; 4] = ["run.py", "runserver.py", "startup.py", "index.py"];
/// Modules that apps have themselves rather than install.
const OWN_NAMES: [&str; 10] =
    ["api", "config", "core", "database", "db", "models", "routers", "routes", "schemas", "utils"];

pub(super) fn name_rank(path: &str) -> Option<usize> {
    ENTRY_NAMES.iter().position(|name| *name == file_name(path))
}

/// The module to import for the `app` of `maker`, and the entry.
pub(super) fn of<'a>(
    tree: &FileTree,
    modules: &'a [Module],
    maker: &'a Module,
    app: &FoundApp,
) -> (&'a Module, String) {
    // A package hides the module of the same name.
    let is_hidden = |module: &Module| tree.has(&join(module.path.trim_end_matches(".py"), "__init__.py"));
    let mut others: Vec<&Module> = modules.iter().filter(|module| module.path != maker.path).collect();
    others.sort_by_key(|module| name_rank(&module.path).unwrap_or(usize::MAX));
    let outer = others.into_iter().find_map(|module| {
        let object = called_in(module, app).or_else(|| completed_in(module, maker, app))?;
        (!is_hidden(module)).then_some((module, object))
    });
    let (module, object) = outer.unwrap_or((maker, app.object.clone().unwrap_or_default()));
    (module, format!("{}:{object}", import_path(tree, module)))
}

/// The variable of `module` that gets the result of the app's factory, if calling the factory alone is not enough.
fn called_in(module: &Module, app: &FoundApp) -> Option<String> {
    let factory = app.factory.as_ref().filter(|factory| module.text.contains(&factory.name))?;
    let routes = pattern!(r"(?m)^@?\w+\.(?:route|get|register_blueprint|include_router)\(");
    let is_enough = !factory.needs_arguments && app.is_evident() && !routes.is_match(&module.text);
    if is_enough || !app.object.as_ref()?.contains("()") {
        return None;
    }
    Some(module.result_of(&factory.name)? + app.row.attribute)
}

/// The app's object, if its `maker` gives it no pages and `module` is a starter that imports it.
fn completed_in(module: &Module, maker: &Module, app: &FoundApp) -> Option<String> {
    let is_starter = name_rank(&module.path).is_some() || STARTER_NAMES.contains(&module.path.as_str());
    if !is_starter || module.path.contains('/') || app.factory.is_some() || app.package == "django" {
        return None;
    }
    let (object, (_, after)) = (app.object.as_ref()?, maker.text.split_once(app.row.sign)?);
    let has_pages = pattern!(r"route|@\w+\.|blueprint|add_resource|add_url|mount|\.layout|\bimport\b").is_match(after);
    let variable = object.split('.').next()?;
    let mut imports = pattern!(r"(?m)^from \S+ import ([\w, ]+)").captures_iter(&module.text);
    (!has_pages && imports.any(|found| found[1].split(',').any(|name| name.trim() == variable))).then(|| object.clone())
}

/// Whether `module` opens or imports its neighbours in a way that fails from the top of the project.
pub(super) fn expects_own_directory(tree: &FileTree, module: &Module) -> bool {
    let dir = parent(&module.path);
    let is_only_beside = |name: &str| tree.exists(&join(dir, name)) && !tree.exists(name);
    let opens =
        pattern!(r#"directory\s*=\s*["']([\w./-]+)["']"#).captures_iter(&module.text).any(|it| is_only_beside(&it[1]));
    // The launchers search a folder that is not a package.
    let imports = |name: &str| module.imports(name) && (is_only_beside(name) || is_only_beside(&format!("{name}.py")));
    let imports = tree.has(&join(dir, "__init__.py")) && OWN_NAMES.into_iter().any(imports);
    let needs_top =
        module.mentions("from .") || module.imports(file_name(dir)) || file_name(&module.path) == "__init__.py";
    (opens || imports) && !needs_top && !module.mentions("sys.path") && !module.mentions("chdir")
}

/// The `[FOLDER/]MODULE` of an entry. A Django project's modules are named from the directory of its manage.py.
fn import_path(tree: &FileTree, module: &Module) -> String {
    let folder = parent(parent(&module.path));
    match folder != "." && tree.has(&join(folder, "manage.py")) && !tree.has(&join(folder, "__init__.py")) {
        true => format!("{folder}/{}", module.name_in(folder)),
        false => module.name_in("."),
    }
}
