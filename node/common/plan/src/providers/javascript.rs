//! JavaScript and TypeScript, as apps and as Node.js actions.
//!
//! `project` reads the packages, `manager` chooses what installs them, and `scripts` finds what a command runs.
//! `detect` chooses the app, from `start`, `entry`, `framework`, `targets` and `wrangler`. `app` and `action` assemble
//! the plan, from `node_version`, `install`, `runtime_packages` and `typescript`. `survey` answers the client's questions about a
//! project.

mod action;
mod app;
mod detect;
mod entry;
mod framework;
mod front_end;
mod install;
mod lockfile;
mod manager;
mod members;
mod node_version;
mod port;
mod project;
mod runtime_packages;
mod scripts;
mod source;
mod start;
mod steps;
pub mod survey;
mod targets;
#[cfg(test)]
mod tests;
mod typescript;
mod variable_files;
pub(crate) mod wrangler;

use protocol::app::Form;

use self::project::{MANIFESTS, Project};
use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings,
    paths::has_extension,
    provider::{Detection, Provider},
};

const LANGUAGE: &str = "nodejs";
pub(crate) const EXTENSIONS: &[&str] = &["js", "mjs", "cjs", "ts", "mts", "cts", "tsx", "jsx"];
/// Node.js runs these as they are.
const PLAIN_EXTENSIONS: &[&str] = EXTENSIONS.split_at(3).0;
const COMPILED_EXTENSIONS: &[&str] = EXTENSIONS.split_at(3).1;

const SQLITE_PACKAGES: [&str; 7] =
    ["better-sqlite3", "sqlite3", "sqlite", "connect-sqlite3", "libsql", "@mikro-orm/sqlite", "@payloadcms/db-sqlite"];

pub(crate) struct JavaScript;

impl Provider for JavaScript {
    fn name(&self) -> &'static str {
        LANGUAGE
    }

    fn project_files(&self) -> &'static [&'static str] {
        &MANIFESTS
    }

    fn runs(&self, program: &str) -> bool {
        matches!(program, "node" | "npm" | "npx" | "pnpm" | "yarn" | "bun" | "bunx" | "next" | "tsx")
            || has_extension(program, EXTENSIONS)
    }

    fn sought(&self) -> &'static [(Form, &'static str)] {
        &[
            (Form::Server, "a `start` script in package.json"),
            (Form::Fetch, "an index.js or src/index.ts with a default export"),
            (Form::Lambda, "a Lambda handler"),
        ]
    }

    fn find_entry(&self, tree: &FileTree, settings: &PlanSettings, entry: &str) -> Detection {
        Ok(entry::given(tree, settings, entry))
    }

    fn find(&self, tree: &FileTree, settings: &PlanSettings) -> Detection {
        let found = detect::app(&Project::read(tree)?, settings)?;
        Ok(found.filter(|found| !found.is_site()).map(|found| found.plan))
    }

    fn find_site(&self, tree: &FileTree, settings: &PlanSettings) -> Detection {
        let project = Project::read(tree)?;
        if let Some(found) = detect::app(&project, settings)?.filter(detect::Candidate::is_site) {
            return Ok(Some(found.plan));
        }
        if !tree.has_any(&MANIFESTS) || settings.build_or(project.root.script("build").map(str::to_owned)).is_none() {
            return Ok(None);
        }
        match &settings.files {
            Some(dir) => Ok(Some(BuildPlan::site(LANGUAGE, dir, "its directory is given"))),
            None => refuse!(
                "the folder has a build but no server; name the directory that the build writes with --static, or the \
                 server with --command"
            ),
        }
    }

    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        app::complete(&Project::read(tree)?, settings, plan)
    }

    fn add_front_end(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        if let Err(refusal) = front_end::add(tree, settings, plan) {
            plan.warnings.push(format!("the front end is not built, because {refusal}"));
            plan.deviations
                .push(format!("the front end cannot be built: {refusal}; --no-build deploys its files as they are"));
        }
        Ok(())
    }

    fn sqlite_sign(&self, tree: &FileTree) -> Option<String> {
        let project = Project::read(tree).ok()?;
        for package in project.packages() {
            if let Some(name) = SQLITE_PACKAGES.iter().find(|name| package.needs(name)) {
                return Some(format!("{} lists {name}", package.file));
            }
        }
        let sign =
            pattern!(r#"["'](?:node|bun):sqlite["']|\bprovider\s*=\s*"sqlite"|["']file:[\w./-]+\.(?:db|sqlite3?)["']"#);
        let sources = tree.sources(&[EXTENSIONS, &["prisma"]].concat());
        let (file, _) = sources.iter().find(|(_, text)| sign.is_match(text))?;
        Some(format!("{file} names a SQLite database"))
    }
}
