//! Finds the module of a Maven project that runs, and plans its build.

use protocol::toolchain::Tool;

use super::pom::{POM, Pom, Reactor};
use crate::{
    BuildPlan, BuildStep, FileTree, IfUnmet, PlanRefusal, PlanSettings, StepOperation, ToolchainNeed, VersionRange,
    paths::{file_name, has_extension, join, normalized},
    shell, version_files,
};

const CACHED_REPOSITORY: &str = "$WHISP_CACHE/maven";
/// Outside the project, because plugins such as Checkstyle and RAT examine every file in it.
const REPOSITORY: &str = "$HOME/maven";
const WRAPPER: &str = ".mvn/wrapper/maven-wrapper.properties";
const JAR: &str = "whisp-app.jar";
const SOURCE_DEPTH: usize = 12;
const MAIN_CLASS: [&str; 5] =
    ["/mainClass", "/Main-Class", "/start-class", "/exec.mainClass", "/properties/main.class"];

/// A module that can be started.
pub(super) struct Application<'a> {
    pub pom: &'a Pom,
    layout: Layout,
}

enum Layout {
    /// A plugin packs the dependencies into one jar.
    SingleJar,
    Quarkus,
    /// The main class runs beside copies of the dependencies.
    Classes(String),
}

impl<'a> Application<'a> {
    /// `entry` is a module's directory or a main class.
    pub fn find(tree: &FileTree, reactor: &'a Reactor, entry: Option<&str>) -> Result<Self, PlanRefusal> {
        let module = entry.map(normalized).filter(|entry| reactor.0.iter().any(|pom| pom.dir == *entry));
        let class = entry.filter(|_| module.is_none());
        let mut found = Vec::new();
        for pom in reactor.0.iter().filter(|pom| module.as_ref().is_none_or(|dir| *dir == pom.dir)) {
            found.extend(layouts(tree, reactor, pom, class).into_iter().map(|layout| Self { pom, layout }));
        }
        if found.iter().any(|it| !matches!(it.layout, Layout::Classes(_))) {
            found.retain(|it| !matches!(it.layout, Layout::Classes(_)));
        }
        match (found.as_slice(), entry) {
            ([_], _) => Ok(found.remove(0)),
            ([], Some(entry)) => {
                refuse!("`{entry}` is neither a main class nor a Maven module with one; correct --entry")
            }
            ([], None) if reactor.has("/project/packaging", "war") => {
                refuse!("{POM} builds a war, which needs a servlet container; start one with --command, or use --image")
            }
            ([], None) => refuse!("the Maven project has no main class; name its server with --command"),
            ([one, other, ..], _) => {
                refuse!("both `{}` and `{}` can be started; choose one with --entry", one.entry(), other.entry())
            }
        }
    }

    fn entry(&self) -> &str {
        match &self.layout {
            Layout::Classes(class) => class,
            Layout::SingleJar | Layout::Quarkus => &self.pom.dir,
        }
    }

    /// The arguments of `java` that start it.
    pub fn arguments(&self) -> String {
        let target = join(&self.pom.dir, "target");
        match &self.layout {
            Layout::SingleJar => format!("-jar {}", shell::quote_path(&join(&target, JAR))),
            Layout::Quarkus => format!("-jar {}", shell::quote_path(&join(&target, "quarkus-app/quarkus-run.jar"))),
            Layout::Classes(class) => {
                format!(
                    "-cp {} {}",
                    shell::quote(&format!("{target}/classes:{target}/dependency/*")),
                    shell::quote(class)
                )
            }
        }
    }
}

/// The ways to start the module of `pom`.
fn layouts(tree: &FileTree, reactor: &Reactor, pom: &Pom, class: Option<&str>) -> Vec<Layout> {
    if pom.has("/project/packaging", "pom") {
        return Vec::new();
    }
    let classes = main_classes(&tree.subtree(&join(&pom.dir, "src"))).into_iter();
    if let Some(class) = class {
        return classes.filter(|other| other == class).map(Layout::Classes).collect();
    }
    if pom.has_plugin("quarkus-maven-plugin") {
        let properties = tree.read(&join(&pom.dir, "src/main/resources/application.properties")).unwrap_or_default();
        let is_single =
            pom.has(".type", "uber-jar") || pattern!(r"(?m)^quarkus\.package.*uber-jar").is_match(&properties);
        return vec![if is_single { Layout::SingleJar } else { Layout::Quarkus }];
    }
    let declared = reactor.value(pom, &MAIN_CLASS);
    let repackages =
        reactor.has("/parent/artifactId", "spring-boot-starter-parent") || reactor.has("/goal", "repackage");
    let shades = pom.has("/goal", "shade") && reactor.value(pom, &["/transformer/mainClass", "/Main-Class"]).is_some();
    match declared {
        _ if shades || repackages && pom.has_plugin("spring-boot-maven-plugin") => vec![Layout::SingleJar],
        Some(class) => vec![Layout::Classes(class.to_owned())],
        None => classes.map(Layout::Classes).collect(),
    }
}

fn main_classes(sources: &FileTree) -> Vec<String> {
    let files = sources.find(SOURCE_DEPTH, &["resources", "webapp"], |path| {
        has_extension(path, &["java", "kt"]) && !path.starts_with("test/")
    });
    let class = |file: &String| {
        let text = sources.read(file)?;
        pattern!(r"(?m)^[^/*\n]*\bvoid\s+main\s*\(|^fun main\(").find(&text)?;
        let package = pattern!(r"(?m)^\s*package\s+([\w.]+)").captures(&text).map(|found| format!("{}.", &found[1]));
        Some(package.unwrap_or_default() + &file_name(file).replace(".java", "").replace(".kt", "Kt"))
    };
    files.iter().filter_map(class).collect()
}

/// Adds Maven and its steps. `application` is absent if the user's own command starts the app.
pub(super) fn add_build(
    tree: &FileTree,
    settings: &PlanSettings,
    reactor: &Reactor,
    application: Option<&Application<'_>>,
    plan: &mut BuildPlan,
) {
    plan.toolchains.push(toolchain(tree));
    plan.excluded.extend(reactor.0.iter().map(|pom| join(&pom.dir, "target")));
    let mut mvn = format!("mvn -B -Dmaven.repo.local={REPOSITORY}");
    if let Some(application) = application.filter(|application| application.pom.dir != ".") {
        mvn += &format!(" -pl {} -am", shell::quote_path(&application.pom.dir));
    }
    let copy = "dependency:copy-dependencies -DincludeScope=runtime";
    let copies = plan.commands().any(|command| command.contains("target/dependency/*"));
    if let Some(command) = &settings.build {
        plan.add_build_command(command, "--build is given");
        plan.build
            .extend(copies.then(|| BuildStep::run(format!("{mvn} -ntp {copy}"), "the app needs its dependencies")));
    } else {
        add_installation(tree, reactor, &mvn, plan);
        let goals = if copies { format!("package {copy}") } else { "package".to_owned() };
        // Without `-U`, Maven would keep the failed downloads and the snapshots of a cached installation.
        plan.build
            .push(BuildStep::run(format!("{mvn} -ntp -U -DskipTests {goals}"), format!("the folder has a {POM}")));
    }
    if let Some(Application { pom, layout: Layout::SingleJar }) = application {
        let target = join(&pom.dir, "target");
        let message = format!("the build did not create the directory '{target}'; name its jar in --command");
        plan.build.push(BuildStep::new(StepOperation::Expect { path: target.clone(), message }, "it holds the jar"));
        let command = format!(r#"mv "$(ls -S *.[jw]ar | head -n 1)" {JAR}"#);
        plan.build.push(BuildStep::run_in(&target, command, "the largest archive has the dependencies"));
    }
}

/// Fills the local repository. What cannot be resolved without the source is left to the build, which reports any failure.
fn add_installation(tree: &FileTree, reactor: &Reactor, mvn: &str, plan: &mut BuildPlan) {
    plan.install.inputs.extend(reactor.0.iter().map(|pom| join(&pom.dir, POM)));
    plan.install.inputs.extend(tree.is_dir(".mvn").then(|| ".mvn".to_owned()));
    let command = format!("{mvn} -q dependency:go-offline >/dev/null || echo 'The build downloads the rest.'");
    plan.install.steps.push(BuildStep::run(command, "it downloads the dependencies"));
    let keep = format!("mkdir -p {REPOSITORY} && mv {REPOSITORY} {CACHED_REPOSITORY}");
    plan.install.steps.push(BuildStep::run(keep, "later builds reuse the downloads"));
    let restore = format!("mv {CACHED_REPOSITORY} {REPOSITORY}");
    plan.build.push(BuildStep::run(restore, "plugins must not take the downloads for the project's files"));
}

/// The wrapper itself is not run, because it would download Maven without the node's mirror.
fn toolchain(tree: &FileTree) -> ToolchainNeed {
    let pinned = version_files::declared(tree, Tool::Maven)
        .and_then(|it| Some((VersionRange::prefix(&it.text)?, format!("{} names {}", it.file, it.text))));
    let wrapped = || {
        let text = tree.read(WRAPPER)?;
        let found = pattern!(r"(?m)^distributionUrl.*apache-maven-(([0-9]+\.[0-9]+)[0-9.]*)").captures(&text)?;
        Some((VersionRange::npm(&format!("^{}", &found[2]))?, format!("the Maven wrapper names {}", &found[1])))
    };
    let (range, reason) = pinned.or_else(wrapped).unwrap_or((VersionRange::Any, format!("the folder has a {POM}")));
    ToolchainNeed { tool: Tool::Maven, range, at_runtime: false, if_unmet: IfUnmet::Warn, reason }
}
