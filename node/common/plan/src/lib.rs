//! Decides how a project is installed, built and started. It reads files, runs nothing and uses no network, so the
//! client and the node get the same [`BuildPlan`] from the same [`FileTree`] and [`PlanSettings`].
//!
//! `app` and `action` have the entry points. `selection` chooses among the `providers`, one for each language, which
//! implement the traits in `provider`.

/// A regular expression that is compiled once.
macro_rules! pattern {
    ($text:expr) => {{
        static PATTERN: std::sync::LazyLock<regex::Regex> =
            std::sync::LazyLock::new(|| regex::Regex::new($text).expect("the pattern is valid"));
        &*PATTERN
    }};
}

/// Returns a [`PlanRefusal`] with a formatted message.
macro_rules! refuse {
    ($($message:tt)*) => {
        return Err($crate::PlanRefusal::from(format!($($message)*)))
    };
}

mod action;
mod app;
mod frameworks;
mod function_layout;
pub mod large_code;
pub mod model;
mod other_languages;
mod other_platforms;
pub mod paths;
mod ports;
mod processes;
mod procfile;
pub mod programs;
mod provider;
mod providers;
pub mod quoted_names;
pub mod recipe;
mod schedulers;
pub mod secret_files;
mod selection;
mod server_signs;
mod sessions;
pub mod settings;
pub mod shell;
mod site;
pub mod site_login;
pub mod sqlite;
pub mod stock;
#[cfg(test)]
mod tests;
mod tree;
pub mod uploaded_image;
pub mod version;
mod version_files;
mod without_web;

pub use self::{
    action::{BuildNeed, action_need, can_build, missing_at_start, plan_action, source_file_name},
    app::{plan_app, plan_archive, plan_image, plan_single_file},
    function_layout::FunctionLayout,
    model::{
        BuildPlan, BuildStep, DeclaredProcess, IfUnmet, InstallPhase, LocalBuild, PlanRefusal, RefusalKind,
        StepOperation, ToolchainNeed,
    },
    other_languages::is_unbuilt_language_warning,
    ports::{may_use_port_variable, named_port},
    procfile::procfile_declares,
    providers::actions::{COMPILED_LAUNCHER, LAUNCHER_DIR, builds_executable, first_error, reports_failed_download},
    providers::{javascript::survey as javascript, python::survey as python},
    schedulers::work_between_requests,
    server_signs::check_detected_site,
    settings::PlanSettings,
    tree::FileTree,
    version::VersionRange,
};

/// The plan of an app or an action on a node, whose `settings` come from [`PlanSettings::of`].
///
/// # Errors
/// The cause, and what works instead.
pub fn plan(tree: &FileTree, settings: &PlanSettings) -> Result<BuildPlan, PlanRefusal> {
    match &settings.app {
        Some(stored) => app::plan_stored(tree, settings, stored),
        None => plan_action(tree, settings),
    }
}
