//! Python apps and actions.
//!
//! `detection` finds the app among the `modules`. `dependencies` reads what the `project` lists, through one module for
//! each package manager, and `interpreter` chooses the version. `environment` turns both into the steps that fill a
//! virtual environment, above which the `hooks` run. `survey` answers the client's questions about a project.

mod compatibility;
mod database;
mod dependencies;
mod detection;
mod django;
mod entry;
mod environment;
mod hooks;
mod interpreter;
mod lockfile;
mod modules;
mod pip;
mod pipenv;
mod poetry;
mod project;
mod pyproject;
mod stale_list;
mod steps;
pub mod survey;
#[cfg(test)]
mod tests;
mod unlisted;
mod uv;

use protocol::{app::Form, toolchain::Tool};

use self::{dependencies::Dependencies, project::Project};
use crate::{
    BuildNeed, BuildPlan, BuildStep, FileTree, FunctionLayout, PlanRefusal, PlanSettings,
    model::DeclaredRuntime,
    paths::has_extension,
    provider::{ActionProvider, Detection, Provider},
    shell,
};

const NAME: &str = "python";
/// Tools whose `run` command starts a program in the project's environment.
const RUNNERS: [&str; 4] = ["uv", "poetry", "pipenv", "pdm"];

pub(crate) struct Python;

impl Provider for Python {
    fn name(&self) -> &'static str {
        NAME
    }

    fn project_files(&self) -> &'static [&'static str] {
        &project::MARKERS
    }

    fn runs(&self, program: &str) -> bool {
        let is_tool = RUNNERS.contains(&program) || unlisted::package_of(program).is_some();
        is_tool || program.starts_with("python") || has_extension(program, &["py"])
    }

    fn sought(&self) -> &'static [(Form, &'static str)] {
        &[
            (Form::Lambda, "a Lambda handler"),
            (Form::Asgi, "a FastAPI or Starlette app"),
            (Form::Wsgi, "a Flask or Django app"),
            (Form::Server, "a Streamlit or Gradio script"),
        ]
    }

    fn is_fallback(&self, tree: &FileTree) -> bool {
        !tree.has_any(&project::MARKERS) && !detection::has_evident_app(tree)
    }

    fn find_entry(&self, tree: &FileTree, settings: &PlanSettings, entry: &str) -> Detection {
        detection::from_entry(tree, settings, entry)
    }

    fn find(&self, tree: &FileTree, settings: &PlanSettings) -> Detection {
        detection::find(tree, settings)
    }

    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        let is_site = plan.form() == Some(Form::Static);
        if is_site && settings.build.is_none() {
            return Ok(());
        }
        let project = Project::of_app(tree, plan)?;
        let dependencies = plan_environment(&project, settings, plan)?;
        // Older clients have decided these things themselves.
        if !is_site && !settings.is_derived {
            detection::add_stickiness(&project, settings, plan);
            plan.warnings.extend(unserved_front_end(&project).filter(|_| settings.files.is_none()));
            database::prepare(&project, &dependencies, settings, plan);
        }
        if !is_site {
            django::prepare(&project, settings, plan);
        }
        hooks::finish(&project, settings, plan);
        if is_site {
            environment::remove(plan);
        } else if !settings.is_derived && !settings.host_skips_build {
            environment::link_usual_name(&project, settings, plan);
        }
        Ok(())
    }

    fn sqlite_sign(&self, tree: &FileTree) -> Option<String> {
        database::sqlite_sign(&modules::read(tree, "."))
    }
}

impl ActionProvider for Python {
    fn family(&self) -> &'static str {
        NAME
    }

    fn source_file_name(&self) -> Option<&'static str> {
        None
    }

    fn need(&self, tree: &FileTree, _settings: &PlanSettings) -> BuildNeed {
        let has_nothing_to_install = Project::of_action(tree).is_ok_and(|project| {
            project.has_packages_at_top() || Dependencies::read(&project).is_ok_and(|listed| listed.is_empty())
        });
        // The build reports a file that cannot be read.
        if has_nothing_to_install { BuildNeed::Nothing } else { BuildNeed::Dependencies }
    }

    fn plan(&self, tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
        let (project, mut plan) = (Project::of_action(tree)?, BuildPlan::action(NAME));
        plan_environment(&project, settings, &mut plan)?;
        hooks::finish(&project, settings, &mut plan);
        let unlisted = FunctionLayout::read(tree)?.unwrap_or_default().unlisted_imports;
        plan.build.extend(unlisted.iter().map(|(module, position)| check_import(module, position)));
        Ok(plan)
    }

    fn declared_runtime(&self, tree: &FileTree) -> Option<DeclaredRuntime> {
        interpreter::declared(&Project::of_action(tree).ok()?)
    }

    /// As in OpenWhisk, only a requirements.txt counts.
    fn missing_at_start(&self, tree: &FileTree, settings: &PlanSettings) -> Option<BuildPlan> {
        let (project, mut plan) = (Project::unread_action(tree), BuildPlan::action(NAME));
        let dependencies = pip::as_written(&project).filter(|_| !project.brings_environment())?;
        environment::fill(&project, &dependencies, settings, &mut plan);
        plan.toolchains.retain(|need| need.tool != Tool::Uv);
        plan.toolchains.push(interpreter::of_kind());
        Some(plan)
    }
}

/// The step that warns unless the installed packages have `module`, which the code imports at `position`.
fn check_import(module: &str, position: &str) -> BuildStep {
    let script = "import importlib.util, sys; sys.exit(not importlib.util.find_spec(sys.argv[1]))";
    let command = format!("python -I -c {} {}", shell::quote(script), shell::quote(module));
    let warning = format!("{position}: {}", survey::unresolved_import(module));
    BuildStep::run(steps::or_warn(&command, &warning), "no listed package has the name of this import")
}

/// A warning of a site beside the app that none of the app's modules refers to.
fn unserved_front_end(project: &Project<'_>) -> Option<String> {
    let is_site = |tree: FileTree| tree.has("package.json") && tree.has_any(&["index.html", "public/index.html"]);
    let dir = project.tree.children(".").into_iter().find(|dir| is_site(project.tree.subtree(dir)))?;
    let signs = ["/dist", "/build", "index.html", "StaticFiles(", &format!("{dir}\""), &format!("{dir}'")];
    let is_served = project.modules.iter().any(|module| signs.iter().any(|sign| module.mentions(sign)));
    (!is_served).then(|| {
        format!(
            "the app does not seem to serve `{dir}`; name that site's output with --static, or deploy it separately"
        )
    })
}

fn plan_environment(
    project: &Project<'_>,
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) -> Result<Dependencies, PlanRefusal> {
    let mut dependencies = Dependencies::read(project)?;
    plan.warnings.extend(project.warning.clone());
    plan.warnings.append(&mut dependencies.warnings);
    let interpreter = interpreter::choose(project, &dependencies, settings, plan);
    plan.toolchains.push(interpreter);
    environment::fill(project, &dependencies, settings, plan);
    Ok(dependencies)
}
