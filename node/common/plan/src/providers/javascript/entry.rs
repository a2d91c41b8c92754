//! Finds the file that starts a server or exports a handler.

use protocol::app::Form;

use super::{
    COMPILED_EXTENSIONS, EXTENSIONS, LANGUAGE,
    detect::{Candidate, may_infer_server},
    manager::ManagerKind,
    project::{MANIFESTS, Package, Project},
    scripts,
    source::{stem, without_comments},
    start, typescript,
};
use crate::{BuildPlan, FileTree, PlanSettings, paths::has_extension, shell::quote_path};

const ENTRY_NAMES: [&str; 7] = ["index", "server", "app", "main", "worker", "handler", "lambda"];
/// Scripts that name the server's file in a project without `start`.
const SERVER_SCRIPTS: [&str; 6] = ["serve", "server", "dev", "start:dev", "devStart", "devstart"];

/// The handler that `--entry` names.
pub(super) fn given(tree: &FileTree, settings: &PlanSettings, entry: &str) -> Option<BuildPlan> {
    let form =
        settings.implied_form().unwrap_or(if has_extension(entry, EXTENSIONS) { Form::Fetch } else { Form::Lambda });
    let file = match form {
        _ if entry.contains(':') || entry.ends_with(".py") => return None,
        Form::Fetch => Some(entry.to_owned()).filter(|file| tree.has(file)),
        Form::Lambda => {
            let (module, _) = entry.rsplit_once('.').filter(|(module, _)| !module.is_empty())?;
            EXTENSIONS.iter().map(|extension| format!("{module}.{extension}")).find(|file| tree.has(file))
        }
        _ => return None,
    };
    // A build may write the file.
    let plan = (file.is_some() || tree.has_any(&MANIFESTS))
        .then(|| BuildPlan::loading(form, LANGUAGE, entry, "an entry is given"))?;
    Some(BuildPlan { needed: Vec::from_iter(file), ..plan })
}

/// The app in the package's `main`, or in a file with a usual name. If the package `has_pages`, a file may be a script
/// for the browser, and so needs clearer signs.
pub(super) fn find(
    project: &Project,
    package: &Package,
    settings: &PlanSettings,
    has_pages: bool,
) -> Option<Candidate> {
    let handler = pattern!(
        r"(?m)^\s*(?:(?:module\.)?exports\.|export\s+(?:const|let|var|(?:async\s+)?function)\s+|(?:export|module\.exports\s*=)\s*\{\s*)(handler|lambdaHandler)\b"
    );
    usual_files(project, package, &["", "src/"]).find_map(|(file, text)| {
        let loading = |form, entry: &str, reason: String| {
            let plan = BuildPlan { needed: vec![file.clone()], ..BuildPlan::loading(form, LANGUAGE, entry, reason) };
            Some(Candidate::new(&package.dir, plan))
        };
        if let Some(found) = handler.captures(&text).filter(|_| settings.allows(Form::Lambda)) {
            return loading(
                Form::Lambda,
                &format!("{}.{}", stem(&file), &found[1]),
                format!("{file} exports `{}`", &found[1]),
            );
        }
        let handles =
            pattern!(r"\bnew\s+\w*(?:Hono|Elysia|H3)\b|\bfetch\s*:|export\s+default\s*\{\s*(?:async\s+)?fetch\b")
                .is_match(&text)
                || !has_pages && pattern!(r"\bfetch\b|Router\(").is_match(&text) && !exports_server(&text);
        let is_fetch = handles && pattern!(r"(?m)^\s*export\s+default\b").is_match(&text);
        // Bun serves a default export itself.
        let is_server = listens(&text) && (imports_server(&text) || !has_pages) || is_fetch && needs_bun(&text);
        if is_server && settings.allows(Form::Server) {
            return Some(server(project, package, &file));
        }
        loading(Form::Fetch, &file, format!("{file} exports a fetch handler"))
            .filter(|_| is_fetch && settings.allows(Form::Fetch))
    })
}

/// A server that another script runs, that is in a subdirectory, or that is only exported.
pub(super) fn infer(project: &Project, package: &Package, settings: &PlanSettings) -> Option<Candidate> {
    if package.manifest.is_null() || !settings.allows(Form::Server) || !may_infer_server(project, settings) {
        return None;
    }
    let mut calls = SERVER_SCRIPTS.iter().flat_map(|name| scripts::calls_of(project, package, name));
    if let Some(found) = calls.find_map(|call| start::from_call(project, &call)) {
        return Some(found);
    }
    let files: Vec<_> = usual_files(project, package, &["", "src/", "server/", "backend/", "api/", "app/"]).collect();
    if let Some((file, _)) = files.iter().find(|(_, text)| listens(text) && imports_server(text)) {
        return Some(server(project, package, file));
    }
    let (file, text) =
        files.iter().find(|(file, text)| exports_server(text) && pattern!(r"^[\w./-]+$").is_match(file))?;
    // The export may be a factory, which the package's own program calls.
    if pattern!(r"(?:module\.exports\s*=|export\s+default)\s*(?:async\s+)?function\b").is_match(text) {
        return listening_program(project, package).map(|file| server(project, package, &file));
    }
    let compiled = has_extension(file, COMPILED_EXTENSIONS).then(|| file.clone());
    let module = compiled.as_ref().map_or_else(|| file.clone(), |file| typescript::server_output(package, file));
    let command = format!(
        r#"node -e "import('./{module}').then(({{ default: app }}) => (app.default ?? app).listen(process.env.PORT))""#
    );
    let plan = BuildPlan {
        needed: vec![file.clone()],
        ..BuildPlan::server(LANGUAGE, &command, format!("{file} exports a server"))
    };
    Some(Candidate { compiled_server: compiled, ..Candidate::new(&package.dir, plan) })
}

/// The file in the package's `bin` that starts a server.
fn listening_program(project: &Project, package: &Package) -> Option<String> {
    let bin = &package.manifest["bin"];
    let programs = bin.as_object().into_iter().flat_map(|named| named.values()).chain([bin]);
    let mut files = programs.filter_map(|path| Some(package.path(path.as_str()?.trim_start_matches("./"))));
    files.find(|file| project.tree.read(file).is_some_and(|text| listens(&text)))
}

/// The app that runs `file`.
pub(super) fn server(project: &Project, package: &Package, file: &str) -> Candidate {
    let relative = |path: &str| quote_path(path.strip_prefix(&format!("{}/", package.dir)).unwrap_or(path));
    let is_bun =
        project.manager.kind == ManagerKind::Bun || project.tree.read(file).is_some_and(|text| needs_bun(&text));
    let is_compiled = !is_bun && has_extension(file, COMPILED_EXTENSIONS);
    let command = match (is_bun, is_compiled) {
        (true, _) => format!("bun {}", relative(file)),
        (_, true) => format!("node --enable-source-maps {}", relative(&typescript::server_output(package, file))),
        _ => format!("node {}", relative(file)),
    };
    let mut found = Candidate::server(&package.dir, &command, format!("{file} starts a server"));
    found.plan.needed.push(file.to_owned());
    found.compiled_server = is_compiled.then(|| file.to_owned());
    found
}

/// The paths and texts of `main` and of the files with a usual name in the `directories`.
fn usual_files(project: &Project, package: &Package, directories: &[&str]) -> impl Iterator<Item = (String, String)> {
    let stems = directories.iter().flat_map(|directory| ENTRY_NAMES.map(|name| format!("{directory}{name}")));
    let named = stems.flat_map(|stem| EXTENSIONS.iter().map(move |extension| format!("{stem}.{extension}")));
    let main = package.manifest["main"].as_str().map(str::to_owned);
    let files = main.into_iter().chain(named).chain(["bin/www".to_owned()]).map(|name| package.path(&name));
    files.filter_map(|file| project.tree.read(&file).map(|text| (file, without_comments(&text))))
}

pub(super) fn listens(text: &str) -> bool {
    pattern!(r"\.listen\(|\bserve\(").is_match(text)
}

fn imports_server(text: &str) -> bool {
    pattern!(r#"createServer|\bBun\.serve|["'](?:express|fastify|koa|elysia|socket\.io|@hono/node-server)["']"#)
        .is_match(text)
}

fn exports_server(text: &str) -> bool {
    pattern!(r#"\bexpress(?:["']\))?\(\)|\bnew\s+Koa\b"#).is_match(text)
        && pattern!(r"(?:module\.exports\s*=|export\s+default)\s*\w").is_match(text)
}

fn needs_bun(text: &str) -> bool {
    pattern!(r#"\bBun\.serve\(|from\s*["'](?:bun(?::\w+)?|hono/bun|elysia)["']"#).is_match(text)
        && !text.contains("@elysiajs/node")
        && !text.contains("typeof Bun")
}
