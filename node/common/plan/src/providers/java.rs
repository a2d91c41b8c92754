//! Java: a Maven project, or a finished jar.

mod jar;
mod maven;
mod pom;

use protocol::{
    app::{App, Form},
    toolchain::Tool,
};

use self::{
    jar::Jar,
    maven::Application,
    pom::{POM, Reactor},
};
use crate::{
    BuildPlan, FileTree, IfUnmet, PlanRefusal, PlanSettings, ToolchainNeed, VersionRange,
    frameworks::{self, Serving},
    other_languages,
    paths::{has_extension, normalized, parent, resolve},
    provider::{Detection, Provider},
    shell,
    version_files::{self, DeclaredVersion},
};

const NAME: &str = "java";
const ARCHIVES: [&str; 2] = ["jar", "war"];
/// Newer compilers break older plugins, so a project gets at most the first of these that can compile it.
const LONG_TERM_RELEASES: [u16; 3] = [17, 21, 25];
/// Where a `pom.xml` names its Java release, in order of precedence.
const RELEASE: [&str; 7] = [
    "/configuration/release",
    "/maven.compiler.release",
    "/configuration/target",
    "/maven.compiler.target",
    "/maven.compiler.source",
    "/java.version",
    "/jdk.version",
];

pub(crate) struct Java;

impl Provider for Java {
    fn name(&self) -> &'static str {
        NAME
    }

    fn project_files(&self) -> &'static [&'static str] {
        &[POM]
    }

    fn runs(&self, program: &str) -> bool {
        matches!(program, "java" | "mvn" | "mvnw")
    }

    fn sought(&self) -> &'static [(Form, &'static str)] {
        &[(Form::Server, "a pom.xml or a jar")]
    }

    fn is_compiled(&self) -> bool {
        true
    }

    fn builds(&self, tree: &FileTree, command: &str) -> bool {
        tree.has(POM) && command.contains("target/")
    }

    fn is_fallback(&self, _: &FileTree) -> bool {
        true
    }

    fn find_entry(&self, tree: &FileTree, _: &PlanSettings, entry: &str) -> Detection {
        let is_class = pattern!(r"^(?:\w+\.)*[A-Z]\w*$").is_match(entry);
        let is_java = tree.has(POM) && (is_class || tree.subtree(entry).has(POM));
        Ok(is_java.then(|| BuildPlan::new(App::new(Form::Server), NAME, "a Maven module or a main class is given")))
    }

    fn find(&self, tree: &FileTree, _: &PlanSettings) -> Detection {
        if tree.has(POM) {
            return Ok(Some(BuildPlan::new(App::new(Form::Server), NAME, format!("the folder has a {POM}"))));
        }
        let mut runnable = archives(tree).filter(|path| Jar::read(tree, path).is_some());
        match (runnable.next(), runnable.next()) {
            (Some(one), Some(other)) => {
                refuse!("both `{one}` and `{other}` can be started; choose with --command 'java -jar NAME'")
            }
            (only, _) => only.or_else(|| archives(tree).next()).map(|path| jar_server(tree, &path)).transpose(),
        }
    }

    fn complete(&self, tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
        let command = plan.command().unwrap_or_default().to_owned();
        if pattern!(r"^(?:\./)?mvnw?$").is_match(shell::program(&command)) {
            refuse!("containers have no Maven; start the app with `java`, or give no command and let Whisp choose one");
        }
        let words = shell::words(&command);
        let jar = words.iter().skip_while(|word| *word != "-jar").find(|word| has_extension(word, &ARCHIVES));
        let jar = jar.map(|path| normalized(path));
        let is_asked_for = settings.family() == Some(NAME) || settings.build.is_some();
        let is_finished =
            jar.as_ref().is_some_and(|jar| tree.has(jar)) || settings.host_skips_build && !command.is_empty();
        let release = match tree.has(POM) && (is_asked_for || !is_finished) {
            true => complete_maven(tree, settings, plan)?,
            false => complete_finished(tree, settings, jar.as_deref(), plan)?,
        };
        if settings.host_skips_build && plan.needs_build() {
            refuse!("the host cannot build Java; build a jar and deploy that");
        }
        if settings.host_skips_build {
            plan.warnings.push("the host does not build, so the app runs on whichever Java the nodes have".to_owned());
            return Ok(());
        }
        let parse = |text: &str| Some(VersionRange::Prefix(feature_release(text)?.to_string()));
        let pinned = version_files::pinned(settings, declared_version(tree), parse, &mut plan.warnings)?;
        let if_unmet = IfUnmet::of_compiler(pinned.as_ref());
        let (range, reason) = pinned.or(release).unwrap_or((VersionRange::Any, "it runs the app".to_owned()));
        // A command that names a JVM of the host needs no other.
        let if_unmet = if shell::program(&command).starts_with('/') { IfUnmet::Skip } else { if_unmet };
        let at_runtime = plan.form() == Some(Form::Server);
        plan.toolchains.push(ToolchainNeed { tool: Tool::Java, range, at_runtime, if_unmet, reason });
        Ok(())
    }

    fn sqlite_sign(&self, tree: &FileTree) -> Option<String> {
        if Reactor::read(tree).ok()?.has("/project/dependencies/dependency/artifactId", "sqlite-jdbc") {
            return Some(format!("{POM} lists sqlite-jdbc"));
        }
        let jar = archives(tree).find(|path| Jar::read(tree, path).is_some_and(|jar| jar.has_sqlite))?;
        Some(format!("{jar} contains sqlite-jdbc"))
    }
}

/// The server in the jar `path`.
pub(crate) fn jar_server(tree: &FileTree, path: &str) -> Result<BuildPlan, PlanRefusal> {
    let Some(jar) = Jar::read(tree, path) else {
        refuse!(
            "`{path}` is not a jar with a Main-Class; build one that `java -jar` runs, or deploy its folder with --command"
        )
    };
    let command = java_command(&[&jar.main_class], &format!("-jar {}", shell::quote_path(path)));
    Ok(BuildPlan::server(NAME, &command, format!("{path} has a main class")))
}

/// The releases of Java that can run the app, with the reason.
type Releases = Option<(VersionRange, String)>;

fn complete_maven(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<Releases, PlanRefusal> {
    let reactor = Reactor::read(tree)?;
    let found = Application::find(tree, &reactor, settings.entry.as_deref());
    let application = match plan.command() {
        _ if plan.form() != Some(Form::Server) => None,
        Some(_) if settings.entry.is_some() => Some(found?),
        Some(command) => found.ok().filter(|application| command.contains(&application.arguments())),
        None => {
            let application = found?;
            let groups: Vec<&str> = application.pom.all("/groupId").chain(reactor.0[0].all("/groupId")).collect();
            plan.app_mut().command = Some(java_command(&groups, &application.arguments()));
            Some(application)
        }
    };
    maven::add_build(tree, settings, &reactor, application.as_ref(), plan);
    let release = reactor.0.iter().filter_map(|pom| feature_release(reactor.value(pom, &RELEASE)?)).max();
    Ok(release.map(|least| {
        let most = LONG_TERM_RELEASES.into_iter().find(|release| *release >= least).unwrap_or(least);
        let range = match least == most {
            true => VersionRange::Prefix(least.to_string()),
            false => VersionRange::Npm(format!(">={least} <={most}")),
        };
        (range, format!("{POM} compiles for Java {least}"))
    }))
}

/// Completes an app that Maven does not build. `jar` is the one that its command runs.
fn complete_finished(
    tree: &FileTree,
    settings: &PlanSettings,
    jar: Option<&str>,
    plan: &mut BuildPlan,
) -> Result<Releases, PlanRefusal> {
    if settings.entry.is_some() {
        refuse!("--entry selects what Maven builds, but the command runs a finished program; leave one out");
    }
    if let Some(command) = &settings.build {
        plan.add_build_command(command, "--build is given");
        return Ok(None);
    }
    // An earlier command of a chain may write the jar, or change the directory.
    let is_alone = shell::programs(plan.command().unwrap_or_default()).len() == 1;
    let Some(path) = jar.filter(|path| !path.starts_with('/') && !path.contains('$')) else { return Ok(None) };
    let exists =
        if path.contains('*') { tree.is_dir(parent(path)) || parent(path).contains('*') } else { tree.has(path) };
    if !exists && is_alone {
        let advice =
            other_languages::advice(tree).unwrap_or_else(|| "build it first, or correct the command".to_owned().into());
        return Err(PlanRefusal { message: format!("the folder has no `{path}`: {advice}"), ..advice });
    }
    if tree.has(POM) {
        plan.warnings.push(format!("{path} is deployed as it is; to build it from {POM} instead, add --kind {NAME}"));
    }
    plan.needed.extend(Some(parent(path).to_owned()).filter(|dir| path.contains('*') && tree.is_dir(dir)));
    let Some(jar) = Jar::read(tree, path) else { return Ok(None) };
    plan.needed
        .extend(jar.class_path.iter().filter_map(|other| resolve(parent(path), other)).filter(|it| tree.has(it)));
    Ok(jar
        .release
        .map(|least| (VersionRange::Npm(format!(">={least}")), format!("{path} is compiled for Java {least}"))))
}

/// `names` are groups or classes, which may reveal a framework.
fn java_command(names: &[&str], arguments: &str) -> String {
    let framework = frameworks::of(NAME).find(|framework| names.iter().any(|name| name.starts_with(framework.package)));
    match framework.map(|framework| &framework.serving) {
        Some(Serving::PortProperty(property)) => format!("java -D{property}=$PORT $JAVA_OPTS {arguments}"),
        _ => format!("java $JAVA_OPTS {arguments}"),
    }
}

fn archives(tree: &FileTree) -> impl Iterator<Item = String> {
    tree.children(".").into_iter().filter(|path| has_extension(path, &ARCHIVES))
}

fn declared_version(tree: &FileTree) -> Option<DeclaredVersion> {
    let property = |(file, key): (&'static str, &str)| {
        let text = tree.read(file)?;
        let mut pairs = text.split(['\n', '\r']).filter_map(|line| line.split_once(['=', ':']));
        pairs
            .find(|(name, _)| name.trim() == key)
            .map(|(_, value)| DeclaredVersion { text: value.trim().to_owned(), file })
    };
    version_files::declared(tree, Tool::Java).or_else(|| version_files::single(tree, ".java-version")).or_else(|| {
        [("system.properties", "java.runtime.version"), (".sdkmanrc", "java")].into_iter().find_map(property)
    })
}

/// The 21 of `temurin-21.0.2`, and the 8 of `1.8`.
fn feature_release(text: &str) -> Option<u16> {
    pattern!(r"(?:^|-)(?:1\.)?([0-9]+)").captures(text)?[1].parse().ok()
}
