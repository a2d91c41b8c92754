//! Python: ASGI and WSGI objects, Django projects and Lambda handlers.

use protocol::app::Form;

use super::{Choice, pattern};
use crate::app::{
    folder::{Folder, file_name},
    settings::{Language, Settings},
};

const DJANGO: &str = "manage.py";
/// The files that list dependencies, and Django's.
pub(in crate::app) const MARKERS: [&str; 6] =
    ["requirements.txt", "pyproject.toml", "uv.lock", "poetry.lock", "Pipfile.lock", DJANGO];
/// Of several modules with an app, the first of these wins.
const ENTRY_NAMES: [&str; 8] =
    ["wsgi.py", "asgi.py", "main.py", "app.py", "application.py", "server.py", "lambda_function.py", "__init__.py"];

/// What makes an app, the package that has it, and the app's form.
const FRAMEWORKS: [(&str, &str, Form); 8] = [
    ("FastAPI", "fastapi", Form::Asgi),
    ("Starlette", "starlette", Form::Asgi),
    ("Litestar", "litestar", Form::Asgi),
    ("Quart", "quart", Form::Asgi),
    ("get_asgi_application", "django", Form::Asgi),
    ("Flask", "flask", Form::Wsgi),
    ("Bottle", "bottle", Form::Wsgi),
    ("get_wsgi_application", "django", Form::Wsgi),
];

pub(super) fn find(folder: &Folder, allows: &dyn Fn(Form) -> bool) -> Result<Option<Choice>, String> {
    let mut found: Vec<Choice> =
        sources(folder).iter().filter_map(|(file, text)| from_source(file, text, allows)).collect();
    let rank = |choice: &Choice| {
        let file = &choice.needed[0];
        let position = ENTRY_NAMES.iter().position(|name| *name == file_name(file));
        (position.is_none(), file.matches('/').count(), position)
    };
    found.sort_by_key(rank);
    match found.as_slice() {
        [first, second, ..] if rank(first) == rank(second) => {
            let [one, other] = [first, second].map(|choice| choice.app.entry.as_deref().unwrap_or_default());
            Err(format!("both `{one}` and `{other}` are apps; choose one with --entry"))
        }
        _ => Ok(found.into_iter().next()),
    }
}

/// Subdirectories count only in what is evidently a Python project.
fn sources(folder: &Folder) -> Vec<(String, String)> {
    if MARKERS.iter().any(|file| folder.has(file)) || folder.has("app/main.py") {
        return folder.sources(&["py"]);
    }
    let files = folder.children("").into_iter().filter(|name| name.ends_with(".py"));
    files.filter_map(|file| Some((file.clone(), folder.read(&file)?))).collect()
}

fn from_source(file: &str, text: &str, allows: &dyn Fn(Form) -> bool) -> Option<Choice> {
    let module = file.strip_suffix(".py")?.trim_end_matches("/__init__").replace('/', ".");
    let object = objects(text).find(|(.., form)| allows(*form));
    let handler = pattern!(r"(?m)^(?:async )?def ((?:lambda_)?handler)\([^,)]+,").captures(text);
    let (form, entry, reason) = match (object, handler) {
        (Some((name, maker, form)), _) => {
            let framework = if maker.starts_with("get_") { "Django" } else { maker };
            (form, format!("{module}:{name}"), format!("{file} has a {framework} app"))
        }
        (None, Some(found)) if allows(Form::Lambda) => {
            (Form::Lambda, format!("{module}.{}", &found[1]), format!("{file} defines `{}`", &found[1]))
        }
        _ => return None,
    };
    Some(Choice { needed: vec![file.to_owned()], ..Choice::loading(form, Language::Python, &entry, reason) })
}

/// The apps in a module, each with what makes it. One that only a factory makes is named by its call.
fn objects(text: &str) -> impl Iterator<Item = (String, &'static str, Form)> {
    let calls = pattern!(r"(?m)^([ \t]*)(\w+)\s*(?::[^=\n]+)?=\s*(?:\w+\.)?(\w+)\(").captures_iter(text);
    let factory = pattern!(r"(?m)^def ((?:create|make)_app)\(").captures(text).map(|found| found[1].to_owned());
    calls.filter_map(move |found| {
        let (maker, _, form) = FRAMEWORKS.into_iter().find(|(maker, ..)| *maker == &found[3])?;
        if found[1].is_empty() {
            return Some((found[2].to_owned(), maker, form));
        }
        let factory = factory.as_deref()?;
        let made = pattern!(r"(?m)^(\w+)\s*=\s*(?:create|make)_app\(").captures(text);
        Some((made.map_or_else(|| format!("{factory}()"), |made| made[1].to_owned()), maker, form))
    })
}

/// The file of a module such as `shop.main`.
pub(super) fn file_of(folder: &Folder, module: &str) -> Option<String> {
    let path = module.replace('.', "/");
    [format!("{path}.py"), format!("{path}/__init__.py")]
        .into_iter()
        .find(|file| !file.starts_with('/') && folder.has(file))
}

/// Whether `module:object` is ASGI or WSGI.
pub(super) fn form_of(folder: &Folder, entry: &str) -> Result<Form, String> {
    let (module, name) = entry.split_once(':').unwrap_or((entry, ""));
    let file =
        file_of(folder, module).ok_or_else(|| format!("the folder has no module `{module}`; correct --entry"))?;
    let text = folder.read(&file).unwrap_or_default();
    let form = objects(&text).find(|(object, ..)| object == name).map(|(.., form)| form);
    form.ok_or_else(|| format!("`{entry}` is of no known framework; add --form asgi or --form wsgi"))
}

/// Adds stickiness, and the framework if the folder lists no dependencies, as Django's generator leaves it.
pub(super) fn complete(folder: &Folder, settings: &Settings, choice: &mut Choice) {
    if choice.app.form == Form::Static {
        return;
    }
    let sources = sources(folder);
    let uses_sessions =
        |(_, text): &(String, String)| pattern!(r"(?m)^(?:import|from) (?:flask_)?socketio\b").is_match(text);
    if !settings.no_sticky && sources.iter().any(uses_sessions) {
        choice.app.sticky = true;
        choice.reasons.push("Socket.IO keeps sessions in memory".to_owned());
    }
    if MARKERS.iter().any(|file| *file != DJANGO && folder.has(file)) {
        return;
    }
    let maker = sources.iter().find_map(|(_, text)| objects(text).next()).map(|(_, maker, _)| maker);
    let Some((_, package, _)) = FRAMEWORKS.into_iter().find(|(other, ..)| Some(*other) == maker) else { return };
    let generated = |(_, text): &(String, String)| {
        Some(format!("~={}.0", &pattern!(r"startproject' using Django ([0-9]+\.[0-9]+)").captures(text)?[1]))
    };
    let requirement = format!("{package}{}", sources.iter().find_map(generated).unwrap_or_default());
    choice
        .warnings
        .push(format!("there is no requirements.txt, so only `{requirement}` is installed; `pip freeze` writes one"));
    choice.requirements = Some(requirement + "\n");
}
