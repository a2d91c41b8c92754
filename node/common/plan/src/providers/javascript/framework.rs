//! Finds a package's row in the table of frameworks, and applies the package's configuration to it.

use protocol::app::{Form, StaticFiles};
use regex::Regex;

use super::{
    LANGUAGE,
    detect::{Candidate, CandidateSearch, may_infer_server},
    project::{Package, Project, pairs},
    scripts::{self, ProgramCall},
    source::{find_module, path_setting, with_imports, without_comments},
    steps::{RegistryTool, in_directory},
};
use crate::{
    BuildPlan, BuildStep, PlanSettings,
    frameworks::{
        self, Serving,
        javascript::{BuildOutput, Condition, NITRO_SERVER, WebBuild},
    },
    paths::{INDEX, join, parent, resolve},
    shell::{self, quote_path},
};

const OUTPUT_OPTIONS: [&str; 6] = ["--outDir", "--out-dir", "--dist-dir", "--output", "--output-dir", "--dest"];

pub(super) struct UsedFramework {
    name: &'static str,
    pub build: &'static WebBuild,
    /// The script that runs the framework's build, and that call.
    script: Option<(String, ProgramCall)>,
    /// The directory that the framework works in.
    root: String,
    configuration_files: Vec<String>,
    /// The text of those files, without comments.
    configuration: String,
}

pub(super) fn recognize(project: &Project, package: &Package) -> Option<UsedFramework> {
    let rows = frameworks::of(LANGUAGE).filter(|row| package.uses(row.package));
    let matching: Vec<UsedFramework> = rows
        .filter_map(|row| match &row.serving {
            Serving::Built(build) => UsedFramework::read(project, package, row.name, build),
            _ => None,
        })
        .collect();
    // Projects keep the packages of frameworks that they have left.
    let built = matching.iter().position(|found| found.script.as_ref().is_some_and(|(name, _)| name == "build"));
    let found = matching.into_iter().nth(built.unwrap_or(0))?;
    // The top of a workspace lists packages for its members.
    let is_shared =
        package.dir == "." && !project.members.is_empty() && found.script.is_none() && found.configuration.is_empty();
    (!is_shared).then_some(found)
}

impl UsedFramework {
    /// `None` unless the package meets the row's condition.
    fn read(project: &Project, package: &Package, name: &'static str, build: &'static WebBuild) -> Option<Self> {
        let tree = &project.tree;
        let program = shell::program(build.command);
        let is_build =
            |call: &ProgramCall| call.program == program && call.dir == package.dir && !call.is_development_server();
        let others = pairs(&package.manifest["scripts"])
            .map(|(name, _)| name)
            .filter(|name| pattern!(r"^(?:docs:build|build[:-](?:docs|prod\w*|web))$").is_match(name));
        let script = ["build"].into_iter().chain(others).find_map(|name| {
            let call = scripts::calls_of(project, package, name).into_iter().find(is_build)?;
            Some((name.to_owned(), call))
        });
        let takes_root = matches!(program, "vite" | "vitepress" | "vuepress");
        let operand = script.as_ref().and_then(|(_, call)| call.arguments.get(1)).filter(|_| takes_root);
        let root =
            operand.map(|dir| package.path(dir)).filter(|dir| tree.is_dir(dir)).unwrap_or_else(|| package.dir.clone());
        let given =
            script.as_ref().and_then(|(_, call)| find_module(tree, &package.path(call.option(&["--config", "-c"])?)));
        let usual = || build.configuration.iter().filter_map(|stem| find_module(tree, &join(&root, stem))).collect();
        let configuration_files: Vec<String> = given.map_or_else(usual, |file| with_imports(tree, file));
        let configuration: String =
            configuration_files.iter().filter_map(|file| tree.read(file)).map(|text| without_comments(&text)).collect();
        let is_met = match build.condition {
            Condition::Always => true,
            Condition::Configured(pattern) => Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(&configuration)),
            Condition::Uses(names) => names.iter().any(|name| package.uses(name)),
            Condition::BuildRuns(word) => {
                let calls = scripts::calls_of(project, package, "build");
                calls.iter().any(|call| matches!(call.program.as_str(), "next" | "nuxt" | "nuxi") && call.has(word))
            }
            Condition::HasFile(files) => tree.subtree(&root).has_any(files),
        };
        is_met.then_some(Self { name, build, script, root, configuration_files, configuration })
    }

    pub fn is_site(&self) -> bool {
        matches!(self.build.output, BuildOutput::Site { .. })
    }

    pub fn candidate(&self, project: &Project, package: &Package, settings: &PlanSettings) -> CandidateSearch {
        let reason =
            format!("{} builds a {} with {}", package.file, if self.is_site() { "site" } else { "server" }, self.name);
        // Without a build script, a finished page may use the tool only as its local server.
        let mut pages =
            [INDEX, "dist/index.html"].into_iter().filter_map(|file| project.tree.read(&package.path(file)));
        let is_finished = pages.any(|page| !pattern!(r#"^---|\.(?:[jt]sx|ts|scss)["']|["']/src/"#).is_match(&page));
        if self.is_site() && self.script.is_none() && package.script("build").is_none() && is_finished {
            return Ok(None);
        }
        let is_nuxt_2 = package.major_of("nuxt").is_some_and(|major| major < 3);
        let mut found = match self.build.output {
            BuildOutput::Site { .. } if is_nuxt_2 => self.site(package, settings, "dist", None, reason)?,
            BuildOutput::Site { dir, fallback } => self.site(package, settings, dir, fallback, reason)?,
            BuildOutput::Server(_) if is_nuxt_2 => Candidate::server(&package.dir, "nuxt start", reason),
            BuildOutput::Server(command) if self.name == "SvelteKit" => self.sveltekit(package, command, reason),
            BuildOutput::Server(command) => Candidate {
                is_self_contained: command == NITRO_SERVER
                    && !project.uses("prisma")
                    && package.script("start").is_none(),
                ..Candidate::server(&package.dir, command, reason)
            },
            BuildOutput::Handler { entry, dir } => {
                let mut plan = BuildPlan::loading(Form::Fetch, LANGUAGE, &package.path(entry), reason);
                plan.app_mut().files = Some(StaticFiles { dir: package.path(dir), fallback: None });
                Candidate::new(&package.dir, plan)
            }
            BuildOutput::Unsupported(remedy) if settings.form.is_none() && may_infer_server(project, settings) => {
                refuse!(
                    "{} is a sign of a server; {remedy}, or name a directory that may be public with --static",
                    self.configuration_files.join(", ")
                )
            }
            BuildOutput::Unsupported(_) => return Ok(None),
        };
        let script = self.script.as_ref().map(|(name, _)| name.as_str()).or(package.script("build").map(|_| "build"));
        let command = script.map_or_else(|| self.build.command.to_owned(), |name| project.manager.run(package, name));
        let command = Some(in_directory(&package.dir, &command));
        if script.is_some_and(|name| name != "build") {
            found.further_build = command;
        } else {
            found.default_build = command;
        }
        Ok(Some(found))
    }

    fn site(
        &self,
        package: &Package,
        settings: &PlanSettings,
        default_dir: &str,
        fallback: Option<&str>,
        reason: String,
    ) -> Result<Candidate, String> {
        let dir = settings.files.clone().or_else(|| self.site_dir(package, default_dir));
        let dir = dir.ok_or_else(|| {
            format!("{} writes the site outside the folder; deploy the folder that holds both", self.name)
        })?;
        let configured = path_setting(&self.configuration, "fallback").filter(|_| self.name == "SvelteKit");
        let mut found = Candidate::new(&package.dir, BuildPlan::site(LANGUAGE, &dir, reason));
        if let Some(files) = &mut found.plan.app_mut().files {
            files.fallback = configured.map(|setting| setting.path).or(fallback.map(str::to_owned));
        }
        if let Some(base) = self.base(package).filter(|_| settings.build.is_none()) {
            serve_below(&mut found, &base);
        }
        Ok(found)
    }

    /// `None` if it is outside the tree.
    fn site_dir(&self, package: &Package, default: &str) -> Option<String> {
        let root = path_setting(&self.configuration, "root").filter(|_| self.name == "Vite" && self.build.is_auxiliary);
        let root = root.map_or(Some(self.root.clone()), |setting| resolve(&self.root, &setting.path))?;
        let assigned =
            pattern!(r#"\bBUILD_PATH=["']?([\w./-]+)"#).captures(package.script("build").unwrap_or_default());
        let given = self
            .script
            .as_ref()
            .and_then(|(_, call)| call.option(&OUTPUT_OPTIONS))
            .or(assigned.as_ref().map(|found| &found[1]));
        match (given, self.build.dir_setting.and_then(|name| path_setting(&self.configuration, name))) {
            (Some(dir), _) => resolve(&root, dir),
            (None, Some(setting)) if setting.is_resolved => {
                resolve(parent(self.configuration_files.first()?), &setting.path)
            }
            (None, Some(setting)) => resolve(&root, &setting.path),
            (None, None) => resolve(&root, default),
        }
    }

    /// The URL or the path that the site is built for.
    fn base(&self, package: &Package) -> Option<String> {
        let given = self.script.as_ref().and_then(|(_, call)| call.option(&["--base", "--public-url"]));
        let homepage = package.manifest["homepage"].as_str().filter(|_| self.name == "Create React App");
        let configured = || Some(path_setting(&self.configuration, self.build.base_setting?)?.path);
        given.or(homepage).map(str::to_owned).or_else(configured)
    }

    /// An adapter for another platform is replaced with the one for Node.js, which has the same interface.
    fn sveltekit(&self, package: &Package, command: &str, reason: String) -> Candidate {
        let moved = path_setting(&self.configuration, "out")
            .map(|out| format!("node {}", quote_path(&join(&out.path, "index.js"))));
        let mut found = Candidate::server(&package.dir, moved.as_deref().unwrap_or(command), reason);
        let adapter = pattern!(r"@sveltejs/adapter-[a-z-]+").find(&self.configuration).map(|found| found.as_str());
        let Some(adapter) = adapter.filter(|_| !self.configuration.contains("adapter-node")) else { return found };
        let version = match package.major_of("@sveltejs/kit") {
            Some(..=1) => "1",
            // Later versions need a recent SvelteKit 2.
            Some(2) => "5.2.12",
            _ => "latest",
        };
        let tool = RegistryTool::new("adapter", "@sveltejs/adapter-node", version);
        let scope = quote_path(&package.path("node_modules/@sveltejs"));
        let link = quote_path(&package.path(&format!("node_modules/{adapter}")));
        let reason = format!("@sveltejs/adapter-node replaces {adapter}");
        let replace = format!(r#"rm -rf {link} && mkdir -p {scope} && ln -s "$PWD/{}" {link}"#, tool.package_dir());
        found.before_build.push(BuildStep::run(replace, &reason));
        found.after_build.push(BuildStep::run(format!("rm {link}"), "only the build uses the adapter"));
        found.plan.reasons.push(reason);
        found.tool = Some(tool);
        found
    }
}

/// Also serves a site below the path of `base`, where its pages look for their assets. GitHub Pages needs such a base.
pub(super) fn serve_below(site: &mut Candidate, base: &str) {
    let Some(found) = pattern!(r"^(?:https?://[^/]+)?((?:/\w[\w.-]*)+)/?(?:#.*)?$").captures(base) else { return };
    let Some(files) = site.plan.static_files().filter(|files| files.dir != ".") else { return };
    let path = &found[1];
    let command = format!(r#"cp -R . "$HOME/site" && mkdir -p .{path} && cp -R "$HOME/site/." .{path}"#);
    site.after_build.push(BuildStep::run_in(&files.dir, command, format!("the site is built for the path {path}/")));
    site.plan.warnings.push(format!(
        "the site is built for the path {path}/, so it is also served there; its routes may work only there"
    ));
}
