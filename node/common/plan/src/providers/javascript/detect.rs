//! Chooses the app of a project: a Worker, the `start` script, a framework's output, an entry file or a workspace member.

use protocol::app::Form;

use super::{
    LANGUAGE, entry, framework,
    project::{Package, Project},
    scripts::{self, ProgramCall},
    start,
    steps::{RegistryTool, in_directory},
    targets, wrangler,
};
use crate::{
    BuildPlan, BuildStep, PlanRefusal, PlanSettings,
    paths::{INDEX, file_name, join},
    providers,
    shell::quote,
};

/// An app, and what it needs besides the project's installation.
pub(super) struct Candidate {
    /// Has only the app, its reasons, its warnings and its needed files.
    pub plan: BuildPlan,
    /// The directory of its package.
    pub dir: String,
    /// The build command, if the top has no `build` script.
    pub default_build: Option<String>,
    /// A build command that follows the `build` script.
    pub further_build: Option<String>,
    /// The TypeScript file that the server's command runs in compiled form.
    pub compiled_server: Option<String>,
    pub tool: Option<RegistryTool>,
    pub before_build: Vec<BuildStep>,
    pub after_build: Vec<BuildStep>,
    /// Whether the build's output runs without `node_modules`.
    pub is_self_contained: bool,
}

pub(super) type CandidateSearch = Result<Option<Candidate>, PlanRefusal>;

impl Candidate {
    pub fn new(dir: &str, plan: BuildPlan) -> Self {
        Self {
            plan,
            dir: dir.to_owned(),
            default_build: None,
            further_build: None,
            compiled_server: None,
            tool: None,
            before_build: Vec::new(),
            after_build: Vec::new(),
            is_self_contained: false,
        }
    }

    pub fn server(dir: &str, command: &str, reason: impl Into<String>) -> Self {
        Self::new(dir, BuildPlan::server(LANGUAGE, &in_directory(dir, command), reason))
    }

    pub fn is_site(&self) -> bool {
        self.plan.form() == Some(Form::Static)
    }
}

pub(super) fn app(project: &Project, settings: &PlanSettings) -> CandidateSearch {
    // The Worker of these frameworks is the input or the output of a build for Cloudflare.
    let has_own_server =
        ["next", "nuxt", "@sveltejs/kit", "@tanstack/react-start"].iter().any(|name| project.root.uses(name));
    if settings.allows(Form::Fetch)
        && !has_own_server
        && let Some(plan) = wrangler::worker(&project.tree)?
    {
        return Ok(Some(Candidate::new(".", plan)));
    }
    match in_package(project, &project.root, settings)? {
        None if may_infer_server(project, settings) => in_members(project, settings),
        found => Ok(found),
    }
}

/// Whether a server that the project does not declare may be chosen. Beside another language's project, JavaScript is
/// usually its front end, and `--static` alone asks for a site.
pub(super) fn may_infer_server(project: &Project, settings: &PlanSettings) -> bool {
    let mut others = providers::APPS.iter().filter(|provider| provider.name() != LANGUAGE);
    let is_alone =
        settings.family() == Some(LANGUAGE) || !others.any(|other| project.tree.has_any(other.project_files()));
    is_alone && (settings.files.is_none() || !settings.allows(Form::Static))
}

fn in_package(project: &Project, package: &Package, settings: &PlanSettings) -> CandidateSearch {
    if package.script("start").is_none() || !settings.allows(Form::Server) {
        return without_start(project, package, settings);
    }
    let calls = scripts::calls_of(project, package, "start");
    if let Some(development) = calls.iter().find(|call| call.is_development_server()) {
        return instead_of_development(project, package, settings, development, &calls);
    }
    // Templates keep such a script when a project turns to static output.
    let serves_build = |call: &ProgramCall| match call.program.as_str() {
        "next" | "react-router-serve" | "remix-serve" | "eleventy" => true,
        "serve" | "http-server" => package.uses("next") || !package.uses(&call.program),
        _ => false,
    };
    if calls.iter().any(serves_build)
        && let Some(site) = built(project, package, settings)?.filter(Candidate::is_site)
    {
        return Ok(Some(site));
    }
    Ok(Some(start::from_script(project, package, settings, "start")))
}

/// The app of a package whose `start` script runs a `development` server among its `calls`.
fn instead_of_development(
    project: &Project,
    package: &Package,
    settings: &PlanSettings,
    development: &ProgramCall,
    calls: &[ProgramCall],
) -> CandidateSearch {
    let shown = format!("`{}`", format!("{} {}", development.program, development.subcommand()).trim_end());
    let served = project.package_in(&development.dir).unwrap_or_else(|| package.clone());
    // `--port` describes the server that the script starts.
    let may_replace = settings.port.is_none() || development.program == "nest";
    let mut found = None;
    if may_replace && !settings.no_build {
        found = start::production_script(project, package, settings);
    }
    if may_replace
        && found.is_none()
        && let Some(mut server) = calls.iter().find_map(|call| start::from_call(project, call))
    {
        server.plan.warnings.push(format!(
            "{shown} does not run; unless the server serves the built pages, name their directory with --static"
        ));
        found = Some(server);
    }
    if may_replace && found.is_none() {
        found = without_start(project, &served, settings)?;
    }
    if may_replace && found.is_none() && package.dir == "." {
        found = in_members(project, settings)?;
    }
    if let Some(mut found) = found {
        start::keep_preparation(package, development, &mut found);
        found.plan.reasons.push(format!("{shown} in the `start` script is for development"));
        return Ok(Some(found));
    }
    let is_bundled = package.script("build").is_some()
        || !development.program.ends_with("-server")
        || development.program.starts_with("webpack");
    let has_finished_site = settings.files.is_some() || !is_bundled && project.tree.has(INDEX);
    let never_serves =
        matches!(development.program.as_str(), "wrangler" | "vite" | "astro" | "parcel" | "eleventy" | "react-scripts");
    if may_replace && (never_serves || has_finished_site && allows_site(settings)) {
        return Ok(None);
    }
    Ok(Some(start::from_script(project, package, settings, "start")))
}

fn without_start(project: &Project, package: &Package, settings: &PlanSettings) -> CandidateSearch {
    let Some(output) = built(project, package, settings)? else {
        let is_site =
            framework::recognize(project, package).is_some_and(|found| found.is_site() && !found.build.is_auxiliary);
        if is_site && package.script("build").is_some() && settings.allows(Form::Static) {
            return Ok(None);
        }
        let found = entry::find(project, package, settings, project.tree.has(&package.path(INDEX)));
        return Ok(found
            .or_else(|| entry::infer(project, package, settings))
            .or_else(|| handwritten_site(project, package, settings)));
    };
    // The project may have written its own server around the framework.
    let is_auxiliary = framework::recognize(project, package).is_some_and(|found| found.build.is_auxiliary);
    let own = entry::find(project, package, settings, true).filter(|own| {
        let is_plain_server = own.plan.form() == Some(Form::Server) && own.compiled_server.is_none();
        let serves_files =
            own.plan.needed.iter().filter_map(|file| project.tree.read(file)).any(|text| text.contains(".static("));
        let wraps_output = if output.is_site() { serves_files && settings.files.is_none() } else { is_plain_server };
        is_auxiliary || package.script("build").is_none() && !package.uses("@nestjs/cli") || wraps_output
    });
    Ok(own.or(Some(output)))
}

/// What the package's framework builds, if the settings allow that form.
fn built(project: &Project, package: &Package, settings: &PlanSettings) -> CandidateSearch {
    if settings.no_build {
        return Ok(None);
    }
    let found = match (targets::find(project, package)?, framework::recognize(project, package)) {
        (None, Some(framework)) => framework.candidate(project, package, settings)?,
        (found, _) => found,
    };
    Ok(found.filter(|found| match found.plan.form() {
        // Without a `build` script, `--static` names files that are already built.
        Some(Form::Static)
            if package.script("build").is_none()
                && settings.files.as_ref().is_some_and(|dir| project.tree.is_dir(dir)) =>
        {
            false
        }
        Some(Form::Static) => allows_site(settings),
        form => {
            form.is_some_and(|form| settings.allows(form))
                && (package.script("start").is_some() || may_infer_server(project, settings))
        }
    }))
}

/// A site whose page is finished, and whose build only writes the styles and scripts that the page loads.
fn handwritten_site(project: &Project, package: &Package, settings: &PlanSettings) -> Option<Candidate> {
    let is_detected =
        settings.files.is_none() && settings.build.is_none() && !settings.no_build && allows_site(settings);
    let calls = scripts::calls_of(project, package, "build");
    let compiles =
        calls.iter().any(ProgramCall::is_compiler) && !calls.iter().any(|call| !call.is_manager() && call.has("build"));
    let copies_pages =
        package.dependencies().any(|(name, _)| pattern!("html.*plugin|plugin.*html|copy").is_match(name));
    let dirs = ["dist", "public", "."].map(|dir| package.path(dir));
    let mut pages = dirs.iter().filter_map(|dir| Some((dir, project.tree.read(&join(dir, INDEX))?)));
    let (dir, page) = pages.next().filter(|_| is_detected && compiles && !copies_pages && pages.next().is_none())?;
    let is_finished =
        pattern!(r#"(?:src|href)=["'][\w./-]+\.(?:js|css)\b"#).is_match(&page) && !page.contains("node_modules/");
    let reason = format!("{} builds the assets of {}", package.file, join(dir, INDEX));
    (is_finished && may_infer_server(project, settings))
        .then(|| Candidate::new(&package.dir, BuildPlan::site(LANGUAGE, dir, reason)))
}

fn allows_site(settings: &PlanSettings) -> bool {
    settings.allows(Form::Static) && settings.port.is_none() && settings.probe.is_none() && !settings.sticky
}

/// The app among the members of a workspace: the only one, the only server, or the one in a directory `web`.
fn in_members(project: &Project, settings: &PlanSettings) -> CandidateSearch {
    let mut apps = Vec::new();
    for member in project.members.iter().filter(|member| !project.members.iter().any(|other| other.uses(member.name())))
    {
        apps.extend(in_package(project, member, settings)?.map(|found| (member, found)));
    }
    let dirs: Vec<&str> = apps.iter().map(|(member, _)| member.dir.as_str()).collect();
    let servers: Vec<usize> = (0..apps.len()).filter(|index| !apps[*index].1.is_site()).collect();
    let web = dirs.iter().position(|dir| file_name(dir) == "web");
    let listed = dirs.join(", ");
    let index = match (apps.len(), servers.as_slice(), web) {
        (0, ..) => return Ok(None),
        (1, ..) => 0,
        (_, &[index], _) | (_, _, Some(index)) => index,
        _ => refuse!(
            "the workspace has several apps ({listed}); choose one with --command 'cd {} && npm start' or --static DIR",
            dirs[0]
        ),
    };
    let (member, mut found) = apps.swap_remove(index);
    if !apps.is_empty() {
        found.plan.warnings.push(format!(
            "of the workspace's apps ({listed}), only {} is deployed; choose another with --command or --static",
            member.dir
        ));
    }
    found.default_build = member_build(project, member).or(found.default_build);
    Ok(Some(found))
}

/// The command that builds `member` after the members that it depends on.
pub(super) fn member_build(project: &Project, member: &Package) -> Option<String> {
    if project.tree.has("nx.json") && project.root.uses("nx") {
        return Some(format!("nx build {}", quote(member.manifest["nx"]["name"].as_str().unwrap_or(member.name()))));
    }
    let mut needed = vec![member];
    for other in project.members.iter().rev() {
        if needed.iter().any(|package| package.uses(other.name())) {
            needed.push(other);
        }
    }
    let built = needed.into_iter().rev().filter(|package| package.script("build").is_some());
    let commands: Vec<String> = built
        .map(|package| format!("({})", in_directory(&package.dir, &project.manager.run(package, "build"))))
        .collect();
    (!commands.is_empty()).then(|| commands.join(" && "))
}
