//! Chooses an app's language and form.
//!
//! Settings come first, then the Procfile, the providers' servers and handlers, a static site, an executable, and last
//! the providers that are fallbacks.

mod subfolders;

use protocol::app::{App, Form};

use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings, RefusalKind, other_languages,
    paths::{INDEX, file_name, has_extension, normalized},
    procfile,
    provider::{Detection, Provider},
    providers::{self, APPS},
    recipe, server_signs,
    settings::NATIVE,
    shell, site, without_web,
};

pub(crate) fn choose(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    let language = given_language(settings)?;
    if let Some(plan) = from_entry(tree, settings, language)? {
        return Ok(plan);
    }
    let mut plan = match from_command(tree, settings, language)? {
        Some(plan) => plan,
        None if without_web::is_possible(tree, settings) => detect_beside_workers(tree, settings, language)?,
        None => detect(tree, settings, language)?,
    };
    if language.is_none() {
        name_uncompiled(tree, settings, &mut plan);
    }
    Ok(plan)
}

/// The language that `--kind` names.
pub(crate) fn given_language(settings: &PlanSettings) -> Result<Option<&'static str>, PlanRefusal> {
    let Some(kind) = settings.kind.as_deref() else { return Ok(None) };
    match settings.family().and_then(providers::named) {
        Some(provider) => Ok(Some(provider.name())),
        None if kind == NATIVE => Ok(Some(NATIVE)),
        None => {
            let names: Vec<&str> = APPS.iter().rev().map(|provider| provider.name()).collect();
            refuse!("an app cannot have the kind `{kind}`; use {}, {NATIVE} or --image", names.join(", "))
        }
    }
}

/// The language of a form that only one has.
pub(crate) fn language_of_form(form: Form) -> Option<&'static str> {
    match form {
        Form::Fetch => Some("nodejs"),
        Form::Asgi | Form::Wsgi => Some("python"),
        Form::Static => Some(NATIVE),
        Form::Server | Form::Lambda => None,
    }
}

/// The providers that `--kind` leaves.
fn candidates(language: Option<&str>) -> impl Iterator<Item = &'static dyn Provider> {
    APPS.iter().copied().filter(move |provider| language.is_none_or(|language| language == provider.name()))
}

fn from_entry(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> Detection {
    let form = settings.implied_form();
    let Some(entry) = settings.entry.as_deref().map(normalized).filter(|_| form != Some(Form::Static)) else {
        return Ok(None);
    };
    let compilers = candidates(language).filter(|provider| provider.is_compiled() && settings.allows(Form::Server));
    let loaders = candidates(None).filter(|provider| !provider.is_compiled() && form != Some(Form::Server));
    for provider in compilers.chain(loaders) {
        let Some(plan) = provider.find_entry(tree, settings, &entry)? else { continue };
        if language.is_some_and(|language| language != provider.name()) {
            refuse!("the entry `{entry}` needs --kind {}", provider.name());
        }
        return Ok(Some(plan));
    }
    if form == Some(Form::Server) {
        return Ok(None);
    }
    refuse!(
        "the entry `{entry}` is not in the folder; write --entry like src/index.ts (fetch), main:app (ASGI, WSGI), \
         index.handler (Lambda) or ./cmd/api (Go)"
    )
}

fn from_command(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> Detection {
    let found = match &settings.command {
        _ if !settings.allows(Form::Server) => None,
        _ if settings.no_web => {
            return only_workers(tree, settings, language, "it is to have no web process").map(Some);
        }
        Some(command) => Some((command.clone(), "a command is given")),
        None => procfile::web_command(tree)?.map(|command| (command, "the Procfile has a `web` process")),
    };
    let Some((command, reason)) = found else { return Ok(None) };
    with_command(tree, settings, language, &command, reason).map(Some)
}

fn with_command(
    tree: &FileTree,
    settings: &PlanSettings,
    language: Option<&str>,
    command: &str,
    reason: &str,
) -> Result<BuildPlan, PlanRefusal> {
    if let Some(language) = language {
        return Ok(BuildPlan::server(language, command, reason));
    }
    let mut plan = BuildPlan::server(language_of(tree, command)?, command, reason);
    other_languages::check_command(tree, settings, &mut plan)?;
    Ok(plan)
}

fn only_workers(
    tree: &FileTree,
    settings: &PlanSettings,
    language: Option<&str>,
    reason: &str,
) -> Result<BuildPlan, PlanRefusal> {
    let command = without_web::main_command(tree, settings).unwrap_or_default();
    let mut plan = with_command(tree, settings, language, &command, reason)?;
    plan.app = Some(App::without_web());
    Ok(plan)
}

fn detect_beside_workers(
    tree: &FileTree,
    settings: &PlanSettings,
    language: Option<&str>,
) -> Result<BuildPlan, PlanRefusal> {
    let mut plan = detect(tree, settings, language)?;
    if without_web::is_worker(tree, settings, &plan) {
        return only_workers(tree, settings, language, without_web::DETECTED);
    }
    if plan.form() == Some(Form::Server) && !plan.is_without_web() {
        plan.warnings.push("the Procfile has no `web` line; if the app only runs workers, add --no-web".to_owned());
    }
    Ok(plan)
}

/// The language whose container can run `command`.
pub(crate) fn language_of(tree: &FileTree, command: &str) -> Result<&'static str, PlanRefusal> {
    let program = shell::program(command);
    let runner = |program: &str| candidates(None).find(|provider| provider.runs(file_name(program)));
    if tree.is_elf(program) && program.contains('/') {
        return Ok(NATIVE);
    }
    if let Some(provider) = runner(program).or_else(|| candidates(None).find(|it| it.builds(tree, command))) {
        return Ok(provider.name());
    }
    let present = candidates(None).filter(|it| tree.has_any(it.project_files()) && !it.is_fallback(tree));
    let mut present: Vec<&str> = present.map(|provider| provider.name()).collect();
    present.sort_unstable();
    match (present.as_slice(), shell::programs(command).into_iter().rev().find_map(runner)) {
        ([only], _) => Ok(only),
        (_, Some(provider)) => Ok(provider.name()),
        ([], None) => Ok(NATIVE),
        ([one, other, ..], None) => {
            match shell::programs(&scripts_of(tree, command)).into_iter().rev().find_map(runner) {
                Some(provider) => Ok(provider.name()),
                None => refuse!("the language of `{program}` is unclear; choose with --kind {one} or --kind {other}"),
            }
        }
    }
}

/// The lines of the project's shell scripts that `command` names, without comments.
fn scripts_of(tree: &FileTree, command: &str) -> String {
    let read = |path: &String| {
        tree.read(path).filter(|text| has_extension(path, &["sh"]) || pattern!(r"^#!.*sh\b").is_match(text))
    };
    let scripts: Vec<String> = shell::words(command).iter().filter_map(read).collect();
    pattern!(r"(?m)(?:^|[ \t])#.*|\\\r?\n").replace_all(&scripts.join("\n"), " ").into_owned()
}

fn detect(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> Result<BuildPlan, PlanRefusal> {
    let (fallbacks, preferred): (Vec<_>, Vec<_>) =
        candidates(language).partition(|provider| language.is_none() && provider.is_fallback(tree));
    if let Some(plan) = only_app(tree, settings, &preferred)? {
        return Ok(plan);
    }
    let finished = site_or_executable(tree, settings, language);
    let lacks_server = |plan: &BuildPlan| {
        let site = plan.static_files().filter(|_| plan.is_detected_site(settings));
        site.is_some_and(|site| server_signs::has_server(tree, &site.dir))
    };
    let is_settled = matches!(&finished, Ok(Some(plan)) if !lacks_server(plan));
    if !is_settled && let Some(plan) = only_app(tree, settings, &fallbacks)? {
        return Ok(plan);
    }
    if matches!(finished, Ok(None)) && without_web::is_possible(tree, settings) {
        return only_workers(tree, settings, language, without_web::DETECTED);
    }
    if tree.has(procfile::FILE) && settings.allows(Form::Server) {
        refuse!("the Procfile has no line `web: COMMAND`; add one, or give --command, --form or --no-web");
    }
    let refusal = match (finished, other_languages::advice(tree)) {
        (Ok(Some(plan)), _) => return Ok(plan),
        (Ok(None), Some(advice)) if language.is_none() => advice,
        (Ok(None), _) => {
            return Err(subfolders::name_projects(tree, &["Dockerfile", INDEX], not_found(tree, settings, language)));
        }
        (Err(refusal), Some(advice)) => {
            PlanRefusal { message: format!("{advice}. Apart from that, {refusal}"), ..advice }
        }
        (Err(refusal), None) => refusal,
    };
    Err(subfolders::name_projects(tree, &[], refusal))
}

fn only_app(tree: &FileTree, settings: &PlanSettings, providers: &[&dyn Provider]) -> Detection {
    let mut found = Vec::new();
    for provider in providers.iter().filter(|provider| !provider.is_compiled() || settings.allows(Form::Server)) {
        found.extend(provider.find(tree, settings)?);
    }
    found.sort_by(|one, other| one.language.cmp(&other.language));
    if let [first, second, ..] = found.as_slice() {
        let (one, other) = (&first.language, &second.language);
        let evidence = format!("{}, and {}", first.reasons[0], second.reasons[0]);
        refuse!("the folder holds two apps: {evidence}; choose with --kind {one} or --kind {other}");
    }
    Ok(found.pop())
}

fn site_or_executable(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> Detection {
    if settings.allows(Form::Static) {
        for provider in candidates(language) {
            if let Some(plan) = provider.find_site(tree, settings)? {
                return Ok(Some(plan));
            }
        }
        if let Some(plan) = site::find(tree, settings, language)? {
            return Ok(Some(plan));
        }
    }
    if !settings.allows(Form::Server) || language.is_some_and(|language| language != NATIVE) {
        return Ok(None);
    }
    let mut names = tree.children(".");
    names.retain(|name| !name.ends_with(".so") && !name.contains(".so.") && tree.is_elf(name));
    match names.as_slice() {
        [] => Ok(None),
        [name] => Ok(Some(BuildPlan::server(NATIVE, &shell::run_file(name), format!("{name} is the only executable")))),
        [one, other, ..] => refuse!("both `{one}` and `{other}` are executables; choose with --command ./NAME"),
    }
}

/// Warns of a program in the folder that the chosen app leaves as source.
fn name_uncompiled(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) {
    for provider in candidates(None).filter(|provider| provider.is_compiled() && provider.name() != plan.language) {
        if let Some(file) = provider.project_files().iter().find(|file| tree.has(file))
            && settings.allows(Form::Server)
            && matches!(provider.find(tree, settings), Ok(Some(_)))
        {
            let language = provider.name();
            plan.warnings.push(format!("the program of {file} is not compiled; to deploy that, add --kind {language}"));
        }
    }
}

fn not_found(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> PlanRefusal {
    let mut signs = vec![(Form::Server, "a Procfile")];
    signs.extend(candidates(language).flat_map(|provider| provider.sought()));
    if language.is_none_or(|language| language == NATIVE) {
        signs.extend([(Form::Static, "an index.html"), (Form::Server, "a Linux executable")]);
    }
    let mut sought = Vec::new();
    for (form, sign) in signs {
        if settings.allows(form) && !sought.contains(&sign) {
            sought.push(sign);
        }
    }
    if sought.is_empty() {
        return PlanRefusal::from("no app has both that --form and that --kind; leave one out".to_owned());
    }
    let next_step = match recipe::find_dockerfile(tree) {
        Some(file) => format!("build {file} with --dockerfile, name an image with --image, or give --command"),
        None => "name a server with --command, a handler with --entry, or a site with --static".to_owned(),
    };
    let finding = if tree.has("vercel.json") && tree.is_dir("api") {
        "but Vercel functions in `api`, which need a server that routes requests to them".to_owned()
    } else {
        format!("after looking for {}", sought.join(", "))
    };
    PlanRefusal { kind: RefusalKind::NoApp, message: format!("found no app, {finding}; {next_step}") }
}
