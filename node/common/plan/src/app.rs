//! The entry points for apps. Each chooses an app, applies the user's settings, and lets a provider add the steps.

use protocol::app::{App, Form, StaticFiles};

use crate::{
    BuildPlan, BuildStep, FileTree, PlanRefusal, PlanSettings, StepOperation, other_platforms,
    paths::{join, normalized},
    processes, procfile, programs,
    providers::{self, java},
    selection, sessions,
    settings::NATIVE,
    shell, site, version_files, without_web,
};

/// The app in a folder.
///
/// # Errors
/// What was looked for, is ambiguous or cannot work, and the next step.
pub fn plan_app(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    crate::recipe::settle(tree, settings, plan_without_recipe)
}

fn plan_without_recipe(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    let mut plan = selection::choose(tree, settings)?;
    procfile::name_unused_lines(tree, &mut plan);
    other_platforms::name_unread_files(tree, &mut plan);
    site::apply_staticfile(tree, &mut plan);
    let mut plan = complete(tree, settings, apply(settings, plan)?)?;
    sessions::add_stickiness(tree, settings, &mut plan);
    Ok(plan)
}

/// A server in an image.
///
/// # Errors
/// If `image` is malformed, or a setting would have no effect.
pub fn plan_image(image: &str, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    if image.is_empty() || image.contains(char::is_whitespace) || image.contains("://") {
        refuse!("--image must have the form [REGISTRY/]NAME[:TAG]");
    }
    if !settings.allows(Form::Server) || settings.kind.is_some() || settings.build.is_some() {
        refuse!("an image is a finished server, so it takes no --kind, --build or other --form");
    }
    if !settings.programs.is_empty() {
        refuse!("an image brings its own programs; remove `programs`");
    }
    let mut plan = apply(settings, BuildPlan::new(App::new(Form::Server), NATIVE, "an image is given"))?;
    plan.needed.extend(plan.static_files().map(|files| files.dir.clone()));
    processes::add_given(settings, &mut plan)?;
    Ok(plan)
}

/// The app in a zip file. Settings that describe a whole app are taken as they are, without detection.
///
/// # Errors
/// Those of [`plan_app`].
pub fn plan_archive(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    let form = settings.implied_form();
    let language = selection::given_language(settings)?.or(form.and_then(selection::language_of_form));
    let has_start = settings.decides_command() || settings.entry.is_some();
    let mut plan = match form.zip(language) {
        Some((Form::Static, language)) => BuildPlan::site(language, ".", "that form is given"),
        Some((form, language)) if has_start => BuildPlan::new(App::new(form), language, "that form is given"),
        _ => return plan_app(tree, settings),
    };
    procfile::name_unused_lines(tree, &mut plan);
    complete(tree, settings, apply(settings, plan)?)
}

/// The executable or jar `name` of `tree`, which is uploaded alone.
///
/// # Errors
/// If a setting needs a folder, or the jar cannot be run.
pub fn plan_single_file(tree: &FileTree, name: &str, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    let tree = &tree.only_files([name]);
    let (noun, mut plan) = match tree.is_elf(name) {
        true => {
            ("an executable", BuildPlan::server(NATIVE, &shell::run_file(name), format!("{name} is an executable")))
        }
        false => ("a jar", java::jar_server(tree, name)?),
    };
    let has_other_language = selection::given_language(settings)?.is_some_and(|language| language != plan.language);
    if !settings.allows(Form::Server) || settings.files.is_some() || has_other_language {
        refuse!("`{name}` is {noun}; for --static, --kind or another --form, deploy a folder");
    }
    if settings.command.is_some() {
        plan.app_mut().command.clone_from(&settings.command);
    }
    complete(tree, settings, apply(settings, plan)?)
}

/// The plan of the app that an action's annotation describes. Detection is repeated, but the annotation decides.
pub(crate) fn plan_stored(tree: &FileTree, settings: &PlanSettings, stored: &App) -> Result<BuildPlan, PlanRefusal> {
    let family = settings.stored_family.as_deref().or(settings.family());
    // No step depends on the port, which `whisp dev` removes.
    if !settings.is_derived
        && let Ok(plan) = plan_app(tree, settings)
        && plan.app.clone().is_some_and(|app| App { port: stored.port, ..app } == *stored)
        && family.is_none_or(|family| family == plan.language || family == NATIVE && is_compiled(&plan.language))
    {
        return Ok(BuildPlan { app: Some(stored.clone()), ..plan });
    }
    let command = stored.command.as_deref().unwrap_or_default();
    let given = settings.family().filter(|_| !settings.is_derived);
    let language = match (family, given) {
        (Some(NATIVE), Some(given)) => given,
        (Some(NATIVE), None) => {
            selection::language_of(tree, command).ok().filter(|it| is_compiled(it)).unwrap_or(NATIVE)
        }
        (Some(family), _) => family,
        (None, _) => {
            selection::language_of_form(stored.form).map_or_else(|| selection::language_of(tree, command), Ok)?
        }
    };
    let plan = complete(tree, settings, BuildPlan::new(stored.clone(), language, "the action says so"))?;
    Ok(BuildPlan { app: Some(stored.clone()), ..plan })
}

fn is_compiled(language: &str) -> bool {
    providers::named(language).is_some_and(|provider| provider.is_compiled())
}

/// Overrides what was detected with `settings`, and validates the outcome.
fn apply(settings: &PlanSettings, mut plan: BuildPlan) -> Result<BuildPlan, PlanRefusal> {
    settings.check()?;
    if settings.no_web || plan.is_without_web() {
        without_web::check(settings)?;
        plan.app = Some(App::without_web());
    }
    let entry = settings.entry.clone().filter(|_| !is_compiled(&plan.language));
    let app = plan.app_mut();
    app.command = app.command.take().or(settings.command.clone());
    app.entry = app.entry.take().or(entry);
    app.port = settings.port.or(app.port);
    app.probe.clone_from(&settings.probe);
    app.sticky |= settings.sticky;
    if let Some(dir) = &settings.files {
        let fallback = app.files.take().and_then(|files| files.fallback);
        app.files = Some(StaticFiles { dir: normalized(dir), fallback });
    }
    match (&mut app.files, &settings.spa) {
        (Some(files), spa) if spa.is_some() || settings.no_spa => files.fallback = spa.as_deref().map(normalized),
        (None, Some(_)) => refuse!("--spa needs static files; name their directory with --static"),
        _ => {}
    }
    app.check()?;
    Ok(plan)
}

fn complete(tree: &FileTree, settings: &PlanSettings, mut plan: BuildPlan) -> Result<BuildPlan, PlanRefusal> {
    processes::declare(tree, settings, &mut plan)?;
    let mut has_front_end = false;
    if let Some(provider) = providers::named(&plan.language) {
        for other in providers::APPS.iter().filter(|other| other.name() != provider.name()) {
            other.add_front_end(tree, settings, &mut plan)?;
        }
        has_front_end = !plan.build.is_empty();
        match plan.is_without_web() {
            true => without_web::complete(provider, tree, settings, &mut plan)?,
            false => provider.complete(tree, settings, &mut plan)?,
        }
        version_files::require_text(tree, &plan)?;
        version_files::name_unused(tree, &mut plan);
        if provider.is_compiled() {
            processes::name_missing_tools(&mut plan);
        }
        if plan.form() != Some(Form::Static) {
            plan.warnings.extend(provider.sqlite_sign(tree).as_deref().map(crate::sqlite::warning));
        }
    } else if let Some(command) = &settings.build {
        if settings.host_skips_build {
            refuse!("--build runs beside Node.js or Python; add --kind nodejs or --kind python, or build here first");
        }
        plan.add_build_command(command, "--build is given");
    }
    programs::add(tree, settings, &mut plan)?;
    plan.app_mut().check()?;
    if plan.build_command.is_none() {
        add_needed_files(tree, &mut plan, has_front_end);
    }
    if plan.needs_build() {
        add_static_steps(&mut plan);
    }
    plan.needed.sort();
    plan.needed.dedup();
    Ok(plan)
}

/// Without a build command, what the app names must be in the upload.
fn add_needed_files(tree: &FileTree, plan: &mut BuildPlan, has_front_end: bool) {
    let words: Vec<String> = plan.commands().flat_map(shell::words).collect();
    let paths = words.iter().map(|word| normalized(word));
    let is_output = |path: &str| plan.excluded.iter().any(|dir| std::path::Path::new(path).starts_with(dir));
    plan.needed.extend(paths.filter(|path| !path.contains("..") && tree.has(path) && !is_output(path)));
    if let Some(StaticFiles { dir, fallback }) = plan.static_files().cloned()
        && (tree.exists(&dir) || !has_front_end)
    {
        plan.needed.extend(fallback.map(|file| join(&dir, &file)));
        plan.needed.push(dir);
    }
}

fn add_static_steps(plan: &mut BuildPlan) {
    let Some(dir) = plan.static_files().map(|files| normalized(&files.dir)).filter(|dir| dir != ".") else { return };
    let message =
        format!("the build did not create the directory '{dir}'; set the app's static directory to its output");
    plan.build.push(BuildStep::new(StepOperation::Expect { path: dir.clone(), message }, "the nodes serve it"));
    if plan.form() == Some(Form::Static) {
        plan.build.push(BuildStep::new(StepOperation::KeepOnly { paths: vec![dir] }, "a site needs nothing else"));
    }
}
