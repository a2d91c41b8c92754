//! Signs of SQLite, and the tables of apps other than Django's.

use super::{dependencies::Dependencies, detection, django, hooks, modules::Module, project::Project};
use crate::{BuildPlan, BuildStep, PlanSettings, paths::has_extension, shell};

/// Parts of the names of the packages that connect to SQL servers.
const DRIVERS: [&str; 10] =
    ["psycopg", "asyncpg", "pg8000", "mysql", "asyncmy", "mariadb", "odbc", "mssql", "oracle", "libsql"];

pub(super) const NO_TABLES: &str = "the tables of the SQLite database were not created";
/// For a failed step that loads the app.
pub(super) const REMEDY: &str =
    "if the app reads a secret, name it with --build-secret, or skip this step with --no-build";

pub(super) fn sqlite_sign(modules: &[Module]) -> Option<String> {
    let named = pattern!(
        r#"(?m)^[^#\n]*(?:backends\.sqlite3|sqlite(?:\+\w+)?:///[^:]|SqliteDatabase\(|(?:fast_app|database)\(["'].*\.db["'])"#
    );
    modules.iter().find_map(|module| {
        let imported = ["sqlite3", "aiosqlite"].into_iter().find(|name| module.imports(name));
        let imported = imported.map(|name| format!("{} imports {name}", module.path));
        imported.or_else(|| named.is_match(&module.text).then(|| format!("{} names an SQLite database", module.path)))
    })
}

pub(super) fn migration_warning(command: &str) -> String {
    format!("migrations are not run on a database server; add the line `release: {command}` to the Procfile")
}

/// Creates the tables if the database can only be a file that the build makes. Otherwise it names the migrations.
pub(super) fn prepare(
    project: &Project<'_>,
    dependencies: &Dependencies,
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) {
    let own_commands = project.start.clone() + &hooks::scripts(project, settings);
    if django::manage_script(project).is_some() || own_commands.contains(" upgrade") {
        return;
    }
    let migration = if project.has("migrations/alembic.ini") {
        Some("flask db upgrade")
    } else {
        project.has("alembic.ini").then_some("alembic upgrade head")
    };
    let creation = match migration {
        Some(command) if command.starts_with("flask") => flask_command(project, "db upgrade"),
        Some(command) => Some(command.to_owned()),
        None => initialization(project),
    };
    let can_run = hooks::are_enabled(project, settings) && is_new_sqlite_file(project, dependencies);
    match creation.filter(|_| can_run) {
        Some(command) => {
            // Importing an app may start threads that never end.
            let on_timeout = shell::warn("the creation of the SQLite tables was stopped after 60 s");
            let on_failure = shell::fail(&format!("{NO_TABLES}; {REMEDY}"));
            let command =
                format!("timeout 60 {command}\ncase $? in 0) ;; 124) {on_timeout} ;; *) {on_failure} ;; esac");
            plan.build.push(BuildStep::run_in(&project.dir, command, "an SQLite database is a file of the version"));
        }
        None if project.commands.contains(" upgrade") => {}
        None => plan.warnings.extend(migration.map(migration_warning)),
    }
}

fn is_new_sqlite_file(project: &Project<'_>, dependencies: &Dependencies) -> bool {
    let names_driver = |text: &str| DRIVERS.iter().any(|driver| text.contains(driver));
    let has_driver = dependencies.versions.keys().any(|name| names_driver(name))
        || project.modules.iter().any(|it| names_driver(&it.text));
    let files = project.tree.find(3, &[], |path| has_extension(path, &["db", "sqlite", "sqlite3"]));
    sqlite_sign(&project.modules).is_some() && !has_driver && files.is_empty()
}

/// What tutorials have their readers run once: a Flask command, or a call before the development server starts.
fn initialization(project: &Project<'_>) -> Option<String> {
    let command =
        |module: &Module| Some(pattern!(r#"\.command\(["'](init[-_]?db)["']"#).captures(&module.text)?[1].to_owned());
    if let Some(name) = project.modules.iter().find_map(command) {
        return flask_command(project, &name);
    }
    project.modules.iter().filter(|module| !project.start.contains(&module.path)).find_map(|module| {
        let (_, main) = module.text.split_once("__main__")?;
        let call =
            pattern!(r"(?m)^\s+((?:\w+\.)?(?:create_all|init_db|init_database|create_tables?)\(\))").captures(main)?;
        let app = module.apps().into_iter().find(|app| app.package == "flask")?.object?;
        let code =
            format!("import {} as m; m.{app}.app_context().push(); m.{}", module.name_in(&project.dir), &call[1]);
        Some(format!("python -c {}", shell::quote(&code)))
    })
}

fn flask_command(project: &Project<'_>, arguments: &str) -> Option<String> {
    let entry = detection::flask_entry(&project.tree.subtree(&project.dir))?;
    Some(format!("env FLASK_APP={} flask {arguments}", shell::quote(&entry)))
}
