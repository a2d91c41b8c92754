//! Packages that an app needs although the project does not list them.

use protocol::app::Form;

use super::{
    compatibility,
    dependencies::{Dependencies, name_of},
    django,
    modules::Module,
    project::Project,
};
use crate::{BuildPlan, PlanSettings, paths::file_name, programs::EnvironmentFile, shell};

/// Programs that start apps, with their packages.
const PROGRAMS: [(&str, &str); 11] = [
    ("gunicorn", "gunicorn"),
    ("uvicorn", "uvicorn"),
    ("hypercorn", "hypercorn"),
    ("daphne", "daphne"),
    ("granian", "granian"),
    ("waitress-serve", "waitress"),
    ("flask", "flask"),
    ("fastapi", "fastapi-cli"),
    ("streamlit", "streamlit"),
    ("chainlit", "chainlit"),
    ("django-admin", "django"),
];

/// Well-known modules, with their packages. Installing any other import by its name could fetch a stranger's package.
const IMPORTS: [(&str, &str); 26] = [
    ("PIL", "pillow"),
    ("bs4", "beautifulsoup4"),
    ("corsheaders", "django-cors-headers"),
    ("dash_bootstrap_components", "dash-bootstrap-components"),
    ("dj_database_url", "dj-database-url"),
    ("django_filters", "django-filter"),
    ("dotenv", "python-dotenv"),
    ("fastapi.templating", "jinja2"),
    ("flask_bcrypt", "flask-bcrypt"),
    ("flask_cors", "flask-cors"),
    ("flask_login", "flask-login"),
    ("flask_mail", "flask-mail"),
    ("flask_migrate", "flask-migrate"),
    ("flask_restful", "flask-restful"),
    ("flask_socketio", "flask-socketio"),
    ("flask_sqlalchemy", "flask-sqlalchemy"),
    ("flask_wtf", "flask-wtf"),
    ("httpx", "httpx"),
    ("matplotlib", "matplotlib"),
    ("numpy", "numpy"),
    ("pandas", "pandas"),
    ("plotly", "plotly"),
    ("requests", "requests"),
    ("rest_framework", "djangorestframework"),
    ("sqlalchemy", "sqlalchemy"),
    ("yaml", "pyyaml"),
];

pub(super) fn package_of(program: &str) -> Option<&'static str> {
    PROGRAMS.into_iter().find(|(name, _)| *name == program).map(|(_, package)| package)
}

/// Requirements, which a step installs unless the listed packages have brought them.
pub(super) fn packages(
    project: &Project<'_>,
    listed: &Dependencies,
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) -> Vec<String> {
    let mut packages: Vec<String> = match plan.form() {
        Some(Form::Asgi) => vec!["uvicorn".to_owned(), "websockets".to_owned()],
        Some(Form::Wsgi) => vec!["gunicorn".to_owned()],
        _ => Vec::new(),
    };
    let is_bundled = project.brings_environment() || project.has_packages_at_top();
    if !settings.is_derived && !is_bundled && !matches!(plan.form(), None | Some(Form::Static)) {
        packages.extend(started_by(&project.commands));
        packages.extend(from_source(project, listed, plan));
    }
    if compatibility::needs_pkg_resources(&listed.versions) {
        packages.push(compatibility::SETUPTOOLS.to_owned());
    }
    packages.retain(|package| name_of(package).is_some_and(|name| !project.has(&format!("{name}/__init__.py"))));
    packages.sort();
    packages.dedup();
    packages
}

fn started_by(command: &str) -> Vec<String> {
    let direct = pattern!(r"\b(?:uv|poetry|pipenv|pdm) run(?: +--\S+)* |\bpython[0-9.]* -m ").replace_all(command, "");
    let mut packages: Vec<&str> = shell::programs(&direct).into_iter().filter_map(package_of).collect();
    packages.extend(command.contains("uvicorn.workers.").then_some("uvicorn"));
    packages.extend(packages.contains(&"uvicorn").then_some("websockets"));
    let options = pattern!(r"\buv run .*")
        .find_iter(command)
        .flat_map(|line| pattern!(r"--with[ =](\w\S*)").captures_iter(line.as_str()));
    packages.extend(options.filter_map(|found| found.get(1)).map(|found| found.as_str()));
    packages.into_iter().map(str::to_owned).collect()
}

/// The framework and the well-known imports of a project without a manifest, as Django's generator leaves it.
fn from_source(project: &Project<'_>, listed: &Dependencies, plan: &mut BuildPlan) -> Vec<String> {
    let mut frameworks = project.modules.iter().flat_map(Module::apps).map(|app| app.package);
    if let Some(file) = &listed.file {
        // Their hosts, Hugging Face and Streamlit Cloud, install these two themselves. A setup.py may fail.
        let is_implied = |package: &&str| match *package {
            "gradio" | "streamlit" => {
                project.modules.iter().any(|it| project.start.contains(file_name(&it.path)) && it.imports(package))
            }
            _ => file_name(file).starts_with("setup."),
        };
        return frameworks.filter(is_implied).map(str::to_owned).collect();
    }
    let Some(framework) = frameworks.next() else { return Vec::new() };
    let version = django::generator_version(project).filter(|_| framework == "django");
    let mut packages = vec![version.map_or_else(|| framework.to_owned(), |version| format!("django~={version}"))];
    let is_used =
        |name: &str| project.modules.iter().any(|module| module.imports(name) || module.installs_django_app(name));
    packages.extend(IMPORTS.into_iter().filter(|(name, _)| is_used(name)).map(|(_, package)| package.to_owned()));
    packages
        .extend(project.modules.iter().any(|module| module.text.contains("ImageField(")).then(|| "pillow".to_owned()));
    if EnvironmentFile::read(project.tree).pip.is_empty() {
        plan.warnings.push(format!(
            "there is no requirements.txt, so only `{}` is installed; `pip freeze` writes one",
            packages.join(" ")
        ));
    }
    plan.generated_requirements = Some(packages.join("\n") + "\n");
    packages
}
