//! Django: static files, migrations, and the settings that keep a deployed project from answering.

use protocol::app::{Form, StaticFiles};

use super::{database, hooks, modules::Module, project::Project};
use crate::{
    BuildPlan, BuildStep, PlanSettings,
    paths::{file_name, parent},
    shell,
};

/// The app's static directory, into which the build copies the collected files below their `STATIC_URL`.
const PUBLIC: &str = "whisp-static";

/// Flask projects have a manage.py too.
pub(super) fn manage_script<'a>(project: &'a Project<'_>) -> Option<&'a Module> {
    project.modules.iter().find(|module| file_name(&module.path) == "manage.py" && module.text.contains("django"))
}

/// The first release of the series that generated the settings.
pub(super) fn generator_version(project: &Project<'_>) -> Option<String> {
    let comment = pattern!(r"startproject' using Django ([0-9]+\.[0-9]+)");
    project.modules.iter().find_map(|module| Some(format!("{}.0", &comment.captures(&module.text)?[1])))
}

pub(super) fn prepare(project: &Project<'_>, settings: &PlanSettings, plan: &mut BuildPlan) {
    let Some(manage) = manage_script(project) else { return };
    let step = |operation: &str, failure: &str, reason: &str| {
        let command = format!("python $WHISP_LAUNCHERS/django_build.py manage.py {operation}");
        BuildStep::run_in(
            parent(&manage.path),
            shell::or_fail(&command, &format!("{failure}; {}", database::REMEDY)),
            reason,
        )
    };
    let mentions = |text: &str| project.modules.iter().any(|module| module.mentions(text));
    let is_enabled = hooks::are_enabled(project, settings);

    if is_enabled && database::sqlite_sign(&project.modules).is_some() {
        plan.build.push(step("sqlite", database::NO_TABLES, "an SQLite database is a file of the version"));
    }
    // Django serves static files only in its development server. A node takes the client's word on who does.
    let collects = is_enabled && mentions("django.contrib.staticfiles");
    let serves_itself = ["WhiteNoise", "django_heroku", "django_on_heroku", "ServeStatic"].into_iter().any(mentions);
    let is_decided = settings.app.as_ref().is_some_and(|stored| stored.files.is_none());
    if collects && !serves_itself && !is_decided && !settings.host_skips_build && plan.static_files().is_none() {
        plan.app_mut().files = Some(StaticFiles { dir: PUBLIC.to_owned(), fallback: None });
    }
    let is_public = plan.static_files().is_some_and(|files| files.dir == PUBLIC);
    if collects || is_public {
        let operation = if is_public { format!("static {PUBLIC}") } else { "static".to_owned() };
        plan.build.push(step(&operation, "collectstatic failed", "Django collects its static files for production"));
        plan.build_command = Some(format!("python {} collectstatic", shell::quote(&manage.path)));
    }

    let migrates = project.commands.contains("migrate") || hooks::scripts(project, settings).contains("migrate");
    if !migrates
        && ["postgres", "mysql", "DATABASE_URL", "dj_database_url", "env.db", "_heroku"].into_iter().any(mentions)
    {
        plan.warnings.push(database::migration_warning(&format!("python {} migrate", shell::quote(&manage.path))));
    }
    if plan.form() == Some(Form::Wsgi) && mentions("ProtocolTypeRouter") {
        plan.warnings.push("the WebSockets of Django Channels need --form asgi".to_owned());
    }
    plan.warnings.extend(hosts_warning(project));
}

fn hosts_warning(project: &Project<'_>) -> Option<String> {
    let mut setting = project
        .modules
        .iter()
        .filter(|module| module.text.contains("ALLOWED_HOSTS") || module.text.contains("_heroku"));
    let module = setting.next().filter(|_| setting.next().is_none())?;
    let is_only_use = module.text.matches("ALLOWED_HOSTS").count() == 1 && !module.text.contains("_heroku");
    let constant = pattern!(r#"(?m)^ALLOWED_HOSTS\s*=\s*\[(?:\s*["'][^"'*]*["']\s*,?)*\s*\]\s*$"#);
    (is_only_use && constant.is_match(&module.text))
        .then(|| format!("Django answers 400 unless ALLOWED_HOSTS in {} allows the app's host name", module.path))
}
