//! Chooses the app among a project's modules.
//!
//! An *evident* app is one of the best-known frameworks, or a Lambda handler, where a Python project usually has it. Any
//! other could be a tool beside the real app, so it counts only if no language finds anything else.

use protocol::app::Form;

use super::{
    NAME, entry,
    modules::{self, FoundApp, Module},
    project::{self, Project},
};
use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings,
    frameworks::PythonStart,
    paths::{file_name, join, parent},
    provider::Detection,
    providers, shell,
};

/// Files that say how the app starts elsewhere.
const HINT_FILES: [&str; 8] =
    ["Dockerfile", ".flaskenv", "render.yaml", "railway.json", "app.yaml", "vercel.json", "start.sh", "README.md"];

struct Candidate<'a> {
    module: &'a Module,
    form: Form,
    /// The entry, or the command of a server.
    target: String,
    reason: String,
    is_evident: bool,
}

pub(super) fn find(tree: &FileTree, settings: &PlanSettings) -> Detection {
    let modules = own_modules(tree);
    let mut found = candidates(tree, &modules, &|form| settings.allows(form));
    if found.iter().any(|candidate| candidate.is_evident) {
        found.retain(|candidate| candidate.is_evident);
    } else if has_other_app(tree, settings) {
        return Ok(None);
    } else if settings.files.is_some() {
        // Such a script usually previews the site.
        found.retain(|candidate| candidate.form != Form::Server);
    }
    match best(tree, &modules, found)? {
        Some(candidate)
            if settings.form.is_none()
                && candidate.form != Form::Lambda
                && entry::expects_own_directory(tree, candidate.module) =>
        {
            let dir = parent(&candidate.module.path);
            Ok(find_in(tree, dir)?.or_else(|| Some(candidate.into_plan("."))))
        }
        Some(candidate) => Ok(Some(candidate.into_plan("."))),
        None if settings.files.is_none() && settings.allows(Form::Server) => find_nested(tree),
        None => Ok(None),
    }
}

pub(super) fn has_evident_app(tree: &FileTree) -> bool {
    candidates(tree, &own_modules(tree), &|_| true).iter().any(|candidate| candidate.is_evident)
}

/// Subdirectories count only in what is evidently a Python project.
fn own_modules(tree: &FileTree) -> Vec<Module> {
    if project::is_project(tree) || tree.has("app/main.py") {
        return modules::read(tree, ".");
    }
    tree.find(1, &[], |path| path.ends_with(".py")).iter().filter_map(|path| Module::read(tree, path)).collect()
}

/// The app of a project in a directory such as `backend`.
fn find_nested(tree: &FileTree) -> Detection {
    const MAX_PROJECTS: usize = 20;
    let mut found: Option<(String, BuildPlan)> = None;
    for dir in project::nested_directories(tree).into_iter().take(MAX_PROJECTS) {
        if found.as_ref().is_some_and(|(outer, _)| dir.starts_with(&format!("{outer}/"))) {
            continue;
        }
        let Some(plan) = find_in(tree, &dir)? else { continue };
        if let Some((other, _)) = found {
            refuse!("both `{other}` and `{dir}` have a Python app; deploy one of these folders");
        }
        found = Some((dir, plan));
    }
    Ok(found.map(|(_, plan)| plan))
}

fn find_in(tree: &FileTree, dir: &str) -> Detection {
    let subtree = tree.subtree(dir);
    let modules = modules::read(&subtree, ".");
    let found = candidates(&subtree, &modules, &|form| form != Form::Lambda);
    Ok(best(&subtree, &modules, found)?.map(|candidate| candidate.into_plan(dir)))
}

fn has_other_app(tree: &FileTree, settings: &PlanSettings) -> bool {
    let mut others = providers::APPS.iter().filter(|provider| provider.name() != NAME && !provider.is_fallback(tree));
    let is_found = |detection: Detection| matches!(detection, Ok(Some(_)));
    settings.family() != Some(NAME)
        && others.any(|it| is_found(it.find(tree, settings)) || is_found(it.find_site(tree, settings)))
}

fn candidates<'a>(tree: &FileTree, modules: &'a [Module], allows: &dyn Fn(Form) -> bool) -> Vec<Candidate<'a>> {
    let usual_depth = if tree.has_any(&project::MARKERS) || tree.has("app/main.py") { 2 } else { 0 };
    let mut found = Vec::new();
    for module in modules {
        let mut apps = module.apps();
        // The router of Django Channels wraps the app that Django makes.
        apps.sort_by_key(|app| (!app.is_evident(), app.package != "channels"));
        let app = apps.into_iter().find(|app| allows(app.row.form()));
        let app = app.map(|app| Candidate::of_app(tree, modules, module, &app));
        let candidate = app.or_else(|| Candidate::of_handler(module).filter(|_| allows(Form::Lambda)));
        let is_in_usual_place = module.path.matches('/').count() <= usual_depth;
        found.extend(candidate.map(|it| Candidate { is_evident: it.is_evident && is_in_usual_place, ..it }));
    }
    if found.is_empty() {
        found.extend(Candidate::of_hint(tree, modules).filter(|candidate| allows(candidate.form)));
    }
    found
}

fn best<'a>(
    tree: &FileTree,
    modules: &[Module],
    mut found: Vec<Candidate<'a>>,
) -> Result<Option<Candidate<'a>>, PlanRefusal> {
    let hints = if found.len() > 1 { hints(tree) } else { String::new() };
    let rank = |candidate: &Candidate<'_>| {
        let (path, name) = (&candidate.module.path, candidate.module.name_in("."));
        let position = entry::name_rank(path);
        let place = (position.is_none(), path.matches('/').count(), position);
        let mentions = ["run ", "python ", "python3 ", "=", "\"", "app_file: "].map(|before| format!("{before}{path}"));
        let is_hinted = mentions.iter().chain([&format!("{name}:app")]).any(|text| hints.contains(text));
        let is_named = file_name(path) == "streamlit_app.py";
        let is_helper = file_name(path).starts_with("test") || parent(path).ends_with("pages");
        let is_imported = modules.iter().any(|other| other.imports(&name));
        let has_page = candidate.module.text.contains("set_page_config(");
        // An evident app is chosen by its place. The other signs only break its ties.
        let evident = (!candidate.is_evident, candidate.is_evident.then_some(place));
        let signs = (candidate.form == Form::Server, is_helper, !is_named, !is_hinted, path.contains('/'));
        (evident, signs, place, is_imported, !has_page)
    };
    found.sort_by_cached_key(rank);
    found.dedup_by(|one, other| one.target == other.target);
    match found.as_slice() {
        [first, second, ..] if rank(first) == rank(second) => {
            let flag = if first.form == Form::Server { "--command" } else { "--entry" };
            refuse!("both `{}` and `{}` are apps; choose one with {flag}", first.target, second.target)
        }
        _ => Ok(found.into_iter().next()),
    }
}

fn hints(tree: &FileTree) -> String {
    HINT_FILES.into_iter().filter_map(|file| tree.read(file)).collect::<Vec<_>>().join("\n")
}

impl<'a> Candidate<'a> {
    fn of_app(tree: &FileTree, modules: &'a [Module], module: &'a Module, app: &FoundApp) -> Self {
        let article = if app.framework.starts_with(['a', 'A']) { "an" } else { "a" };
        let reason = format!("{} has {article} {} app", module.path, app.framework);
        let (module, target) = match app.row.start {
            PythonStart::Command(command) => (module, command.replace("FILE", &shell::quote_path(&module.path))),
            PythonStart::Object(_) => entry::of(tree, modules, module, app),
        };
        Self { module, form: app.row.form(), target, reason, is_evident: app.is_evident() }
    }

    fn of_handler(module: &'a Module) -> Option<Self> {
        let name = &pattern!(r"(?m)^(?:async )?def ((?:lambda_)?handler)\([^,)]+,").captures(&module.text)?[1];
        let (target, reason) = (format!("{}.{name}", module.name_in(".")), format!("{} defines `{name}`", module.path));
        Some(Self { module, form: Form::Lambda, target, reason, is_evident: true })
    }

    /// An app of an unknown framework, which a Dockerfile or the like gives to a known server.
    fn of_hint(tree: &FileTree, modules: &'a [Module]) -> Option<Self> {
        let hints = hints(tree);
        let mut commands =
            pattern!(r"\b(?:gunicorn|uvicorn|hypercorn|daphne)\b.*?\b([A-Za-z_][\w.]*):([A-Za-z_]\w*(?:\(\))?).*")
                .captures_iter(&hints);
        commands.find_map(|found| {
            let module = modules.iter().find(|module| module.name_in(".") == found[1])?;
            let is_wsgi = found[0].starts_with("gunicorn") && !found[0].contains("uvicorn");
            let target =
                format!("{}:{}{}", &found[1], &found[2], if found[0].contains("--factory") { "()" } else { "" });
            let reason = format!("the project's own instructions start `{target}`");
            Some(Self {
                module,
                form: if is_wsgi { Form::Wsgi } else { Form::Asgi },
                target,
                reason,
                is_evident: false,
            })
        })
    }

    /// An app opens its files relative to `dir`, and only a command can start there.
    fn into_plan(self, dir: &str) -> BuildPlan {
        let plan = match (dir, self.form) {
            (".", Form::Server) => BuildPlan::server(NAME, &self.target, &self.reason),
            (".", form) => BuildPlan::loading(form, NAME, &self.target, &self.reason),
            _ => BuildPlan::server(NAME, &self.command_in(dir), format!("in {dir}, {}", self.reason)),
        };
        BuildPlan { needed: vec![join(dir, &self.module.path)], ..plan }
    }

    fn command_in(&self, dir: &str) -> String {
        let (folder, entry) =
            self.target.rsplit_once('/').filter(|_| self.form != Form::Server).unwrap_or((".", &self.target));
        let server = match (self.form, entry.strip_suffix("()")) {
            (Form::Wsgi, _) => format!(
                "gunicorn --bind 127.0.0.1:$PORT --threads 32 --timeout 0 --keep-alive 600 {}",
                shell::quote(entry)
            ),
            (Form::Asgi, Some(factory)) => {
                format!("uvicorn --port $PORT --timeout-keep-alive 600 --factory {}", shell::quote(factory))
            }
            (Form::Asgi, None) => format!("uvicorn --port $PORT --timeout-keep-alive 600 {}", shell::quote(entry)),
            _ => entry.to_owned(),
        };
        format!("cd {} && exec {server}", shell::quote_path(&join(dir, folder)))
    }
}

/// The value of `FLASK_APP`.
pub(super) fn flask_entry(tree: &FileTree) -> Option<String> {
    let modules = modules::read(tree, ".");
    Some(best(tree, &modules, candidates(tree, &modules, &|form| form == Form::Wsgi)).ok()??.target)
}

pub(super) fn from_entry(tree: &FileTree, settings: &PlanSettings, entry: &str) -> Detection {
    if entry.ends_with(".py") {
        refuse!("the entry `{entry}` is a file; write --entry like main:app, or start a script with --command");
    }
    let is_handler = settings.form.map_or(!entry.contains(':'), |form| form == Form::Lambda);
    let Some((name, object)) = (if is_handler { entry.rsplit_once('.') } else { entry.split_once(':') }) else {
        return Ok(None);
    };
    let path = name.replace('.', "/");
    let module = [format!("{path}.py"), format!("{path}/__init__.py")].iter().find_map(|file| Module::read(tree, file));
    let form = match (settings.form, &module) {
        (Some(Form::Fetch | Form::Server | Form::Static), _) => return Ok(None),
        (None, _) if pattern!(r"\.[cm]?[jt]sx?$").is_match(entry) => return Ok(None),
        _ if is_handler => Form::Lambda,
        (_, None) => refuse!("the folder has no module `{name}`; write --entry like main:app"),
        (Some(form), _) => form,
        (None, Some(module)) => form_of(tree, module, object)
            .ok_or_else(|| format!("`{entry}` is of no known framework; add --form asgi or --form wsgi"))?,
    };
    Ok(module.map(|module| BuildPlan {
        needed: vec![module.path],
        ..BuildPlan::loading(form, NAME, entry, "an entry is given")
    }))
}

/// The form of an object that `module` makes, itself or with another module's factory.
fn form_of(tree: &FileTree, module: &Module, object: &str) -> Option<Form> {
    let is_result =
        |app: &FoundApp| app.factory.as_ref().is_some_and(|it| module.result_of(&it.name).as_deref() == Some(object));
    let own = module.apps().into_iter().find(|app| app.object.as_deref() == Some(object));
    Some(own.or_else(|| modules::read(tree, ".").iter().flat_map(Module::apps).find(is_result))?.row.form())
}

pub(super) fn add_stickiness(project: &Project<'_>, settings: &PlanSettings, plan: &mut BuildPlan) {
    let is_started =
        |module: &&Module| plan.needed.contains(&module.path) || project.start.contains(file_name(&module.path));
    let stateful = project.modules.iter().filter(is_started).flat_map(Module::apps).find(|app| app.row.is_sticky);
    let uses_socket_io =
        project.modules.iter().any(|module| module.imports("socketio") || module.imports("flask_socketio"));
    let name = stateful.map(|app| app.framework).or(uses_socket_io.then_some("Socket.IO"));
    if let Some(name) = name.filter(|_| !settings.no_sticky) {
        plan.app_mut().sticky = true;
        plan.reasons.push(format!("{name} keeps sessions in memory"));
    }
}
