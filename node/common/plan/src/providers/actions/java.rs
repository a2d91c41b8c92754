//! Java: a static method that takes and returns Gson's types, in a jar, in source files or in a Maven project.

use protocol::toolchain::Tool;

use super::{ActionBuild, ActionLanguage, LAUNCHER_DIR, without_comments_and_strings};
use crate::{
    BuildStep, PlanRefusal, StepOperation, VersionRange,
    paths::{file_name, has_extension},
    shell::quote,
};

const SINGLE_FILE: &str = "Main.java";
const POM: &str = "pom.xml";
const SOURCE_DEPTH: usize = 16;
/// What `launchers/actions/gson.xml` makes Maven download.
const GSON: &str = "com/google/code/gson/gson/2.10.1/gson-2.10.1.jar";
const GSON_SHA256: &str = "4241c14a7727c34feea6507ec801318a3d4a90f070e4525681079fb94ee4c593";
const GSON_FAILURE: &str = "error: the build cannot download Gson, which the action lacks; include Gson in the action, \
                            or check the node setting containers.maven_repository_url";
/// The JVM cannot see the container's limit, and needs memory beside its heap. Java 8 does not know `--add-opens`, with
/// which the launcher sets variables.
const JVM_OPTIONS: &str = "-Xmx$((__WHISP_MEMORY_MB * 3 / 4 - 32))m -Xms8m -XX:+UseSerialGC -XX:-UsePerfData \
                           -XX:+IgnoreUnrecognizedVMOptions --add-opens=java.base/java.util=ALL-UNNAMED \
                           -Dfile.encoding=UTF-8";
const ARCHIVE_REASON: &str = "the action starts sooner from a class archive";
const JAVAC: &str = "javac -J-XX:TieredStopAtLevel=1 -encoding UTF-8";

pub(crate) const JAVA: ActionLanguage = ActionLanguage {
    tool: Tool::Java,
    source_file: SINGLE_FILE,
    top_entries: &[POM, "META-INF", "src"],
    top_extensions: &[],
    takes_executables: false,
    add_steps,
};

fn add_steps(build: &mut ActionBuild<'_>) -> Result<(), PlanRefusal> {
    let (class, method) = entry_point(build)?;
    let class_file = format!("{}.class", class.replace('.', "/"));
    require_java(build, &class_file)?;

    let mut classpath = vec![format!("{LAUNCHER_DIR}/classes"), format!("{LAUNCHER_DIR}/*")];
    let [launcher, archiver] = ["WhispLauncher", "WhispClassArchive"].map(|name| format!("{LAUNCHER_DIR}/{name}.java"));
    build.write_launcher(&launcher, include_str!("../../../../../launchers/actions/WhispLauncher.java"));
    build.write(&archiver, include_str!("../../../../../launchers/actions/WhispClassArchive.java"), ARCHIVE_REASON);
    let mut sources = format!("{launcher} {archiver}");
    let is_compiled = build.tree.has(&class_file) || build.tree.has("META-INF/MANIFEST.MF");
    if build.tree.has(POM) && !is_compiled {
        build.require_tool(Tool::Maven, "3", "the action has a pom.xml");
        // The scope includes `provided`, which projects for OpenWhisk give to Gson.
        build.run("mvn -B -q compile dependency:copy-dependencies -DincludeScope=test", "the action has a pom.xml");
        classpath.extend(["target/classes", "target/dependency/*"].map(str::to_owned));
    } else {
        if is_compiled {
            repack_if_multi_release(build);
        } else {
            sources = format!("{sources} {}", list_sources(build));
        }
        let jars = build.tree.find(SOURCE_DEPTH, &[], |path| has_extension(path, &["jar"]));
        let has_gson = jars.iter().any(|jar| pattern!(r"^gson(-[0-9.]+)?\.jar$").is_match(file_name(jar)));
        if !has_gson && !build.tree.has("com/google/gson/JsonParser.class") {
            provide_gson(build);
        }
        classpath.extend([".", "src/main/resources"].map(str::to_owned));
        classpath.extend(jars);
    }

    let classpath_file = format!("{LAUNCHER_DIR}/classpath");
    build
        .run(expand_wildcards(&classpath, &classpath_file), "the order of the jars must not depend on the file system");
    let classpath = format!(r#""$(cat {classpath_file})""#);
    let compile =
        format!("mkdir -p {LAUNCHER_DIR}/classes && {JAVAC} -cp {classpath} -d {LAUNCHER_DIR}/classes {sources}");
    build.run(compile, "the action is written in Java");
    if build.settings.is_kind_exact {
        check_links(build, &classpath);
    }
    let launcher = format!("WhispLauncher {} {}", quote(&class), quote(&method));
    build.run(format!("java -cp {classpath} {launcher} --check"), "a wrong --main should fail the update");
    let archive = format!("java -XX:TieredStopAtLevel=1 -cp {classpath} WhispClassArchive {}", quote(&class));
    build.run(archive, ARCHIVE_REASON);
    // With an archive, that step has written a script which replaces the options.
    let settings = format!("{LAUNCHER_DIR}/start.sh");
    build.write_start_script(&format!(
        "IFS= read -r classpath <{classpath_file}\nset -- -cp \"$classpath\"\n\
         [ ! -f {settings} ] || [ \"$WHISP_COMPILE_CACHE\" = 0 ] || . ./{settings}\n\
         exec java {JVM_OPTIONS} \"$@\" {launcher}"
    ));
    Ok(())
}

/// The command that writes `classpath` to `file`, with the sorted jars of each `DIRECTORY/*`.
fn expand_wildcards(classpath: &[String], file: &str) -> String {
    let word = |entry: &String| if entry.ends_with("/*") { format!("{entry}.jar") } else { quote(entry) };
    let words: Vec<String> = classpath.iter().map(word).collect();
    format!(r"printf '%s\n' {} | grep -av '/[*][.]jar$' | paste -sd : >{file}", words.join(" "))
}

/// The class and the method of `Class#method`. Without `--main`, the only class that has an action's `main`.
fn entry_point(build: &ActionBuild<'_>) -> Result<(String, String), PlanRefusal> {
    let main = build.main(pattern!(r"^[\w$]+(\.[\w$]+)*(#[\w$]*)?$"))?;
    let (class, method) = main.split_once('#').unwrap_or((&main, ""));
    let method = if method.is_empty() { "main" } else { method }.to_owned();
    if class != "main" {
        return Ok((class.to_owned(), method));
    }
    let paths = build.tree.find(SOURCE_DEPTH, &["test"], |path| has_extension(path, &["java"]));
    let sources = paths.iter().filter_map(|path| build.tree.read(path)).map(|text| without_comments_and_strings(&text));
    let has_main = |code: &String| paths.len() == 1 || pattern!(r"\bJson\w+\s+main\s*\(").is_match(code);
    let classes: Vec<String> = sources.filter(has_main).filter_map(|code| qualified_class(&code)).collect();
    match classes.as_slice() {
        [class] => Ok((class.clone(), method)),
        [] => refuse!("name the action's class with --main, as in com.example.Hello or com.example.Hello#method"),
        _ => refuse!("several classes have a `main`; choose one with --main: {}", classes.join(", ")),
    }
}

/// The public top-level class, or else the first.
fn top_class(code: &str) -> Option<&str> {
    let tokens = pattern!(r"[{}]|\b(public\s+(?:\w+\s+)?)?(?:class|interface|enum|record)\s+([\w$]+)");
    let (mut depth, mut first) = (0, None);
    for token in tokens.captures_iter(code) {
        match token.get(2) {
            None => depth += if &token[0] == "{" { 1 } else { -1 },
            Some(name) if depth == 0 && token.get(1).is_some() => return Some(name.as_str()),
            Some(name) => first = first.or(Some(name.as_str())),
        }
    }
    first
}

fn qualified_class(code: &str) -> Option<String> {
    let package = pattern!(r"\bpackage\s+([\w.]+)\s*;").captures(code).map(|found| format!("{}.", &found[1]));
    Some(package.unwrap_or_default() + top_class(code)?)
}

fn require_java(build: &mut ActionBuild<'_>, class_file: &str) -> Result<(), PlanRefusal> {
    /// The major version of a class file, minus its Java release.
    const VERSION_OFFSET: u8 = 44;
    let of_kind = build.settings.kind_version().and_then(|version| version.parse().ok()).unwrap_or(8);
    let compiled_for = build.tree.head(class_file, 8).and_then(|head| head.get(7)?.checked_sub(VERSION_OFFSET));
    match compiled_for.filter(|release| *release > of_kind) {
        Some(release) if !build.settings.is_kind_exact => {
            build.require_tool(
                Tool::Java,
                &release.to_string(),
                format!("{class_file} was compiled for Java {release}"),
            );
        }
        Some(release) => refuse!("{class_file} was compiled for Java {release}"),
        None if build.settings.is_kind_exact => {
            build.require_range(Tool::Java, VersionRange::Prefix(of_kind.to_string()), "the kind names it");
        }
        None => build.require_tool(Tool::Java, &of_kind.to_string(), "the action is written in Java"),
    }
    Ok(())
}

/// `classpath` is quoted.
fn check_links(build: &mut ActionBuild<'_>, classpath: &str) {
    let reason = "compiled classes may need a newer Java than the kind's";
    let source = format!("{LAUNCHER_DIR}/WhispLinkCheck.java");
    build.write(&source, include_str!("../../../../../launchers/actions/WhispLinkCheck.java"), reason);
    build.run(format!(r#"mkdir "$HOME/check" && {JAVAC} -d "$HOME/check" {source} && rm {source}"#), reason);
    build.run(format!(r#"java -XX:+UseSerialGC -cp "$HOME/check":{classpath} WhispLinkCheck"#), reason);
}

/// Returns the argument that gives the action's source files to `javac`.
fn list_sources(build: &mut ActionBuild<'_>) -> String {
    if let Some(text) = build.tree.read(SINGLE_FILE).filter(|_| build.settings.is_single_file) {
        let name = format!("{}.java", top_class(&without_comments_and_strings(&text)).unwrap_or("Main"));
        build.write(&name, text, "a public class must be in a file of its name");
        return quote(&name);
    }
    if build.tree.has_any(&["build.gradle", "build.gradle.kts"]) {
        build.plan.warnings.push("Gradle is not run; if the action needs more than Gson, upload its jar".to_owned());
    }
    let find = r#"find . -name '*.java' ! -path '*/.*' ! -path './src/test/*' -printf '"%P"\n' > "$HOME/sources""#;
    build.run(find, "the archive has source files");
    r#""@$HOME/sources""#.to_owned()
}

fn repack_if_multi_release(build: &mut ActionBuild<'_>) {
    if build.tree.is_dir("META-INF/versions") {
        let repack = format!(r#"jar cfM "$HOME/action.jar" ./* && mv "$HOME/action.jar" {LAUNCHER_DIR}"#);
        build.run(repack, "the JVM reads META-INF/versions only in a jar");
    }
}

/// Maven has the node's mirror and certificate authorities.
fn provide_gson(build: &mut ActionBuild<'_>) {
    let reason = "Maven downloads Gson, which the action does not include";
    build.require_tool(Tool::Maven, "3", reason);
    let dir = crate::paths::join(&build.dir, LAUNCHER_DIR);
    let text = include_str!("../../../../../launchers/actions/gson.xml").to_owned();
    let download = format!(
        r#"mvn -B -q -Dmaven.repo.local="$HOME/repository" validate &&
cp "$HOME/repository/{GSON}" gson.jar &&
echo '{GSON_SHA256}  gson.jar' | sha256sum --check --quiet ||
{{ echo '{GSON_FAILURE}' >&2; exit 1; }}"#
    );
    build.plan.install.steps.extend([
        BuildStep::new(StepOperation::Write { path: format!("{dir}/{POM}"), text, executable: false }, reason),
        BuildStep::run_in(&dir, download, reason),
    ]);
}
