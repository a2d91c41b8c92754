//! Go: a function of the package `main`, or a whole program that speaks the ActionLoop protocol itself.

mod signature;

use protocol::toolchain::Tool;

use super::{ActionBuild, ActionLanguage, EXECUTABLE};
use crate::{
    BuildStep, PlanRefusal,
    providers::go::{
        cgo,
        modules::{MODULE, Modules, WORKSPACE},
        programs::{is_excluded, is_source},
        sources,
    },
    version::components,
};

const BUILD_ENV: [(&str, &str); 2] = [("GOTOOLCHAIN", "local"), ("GOCACHE", "$WHISP_CACHE/go")];

pub(crate) const GO: ActionLanguage = ActionLanguage {
    tool: Tool::Go,
    source_file: "main.go",
    top_entries: &[MODULE],
    top_extensions: &["go"],
    takes_executables: true,
    add_steps,
};

fn add_steps(build: &mut ActionBuild<'_>) -> Result<(), PlanRefusal> {
    let function = find_function(build)?;
    let modules = Modules::read(&build.tree)?;
    require_go(build, &modules);
    cgo::configure(&build.tree, &modules, &sources(&build.tree), &mut build.plan);
    build.plan.build_env.extend(BUILD_ENV.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let precompile = "go build -trimpath bufio context encoding/json runtime/debug";
    build.plan.install.steps.push(BuildStep::run(precompile, "later builds reuse the compiled standard library"));
    if let Some(function) = function {
        let launcher = include_str!("../../../../../launchers/actions/launcher.go");
        build.write_launcher("whisp_launcher.go", format!("{launcher}\nfunc main() {{ whispServe({function}) }}\n"));
        build.mark_launcher(&function);
    }
    if !build.tree.has(MODULE) {
        build.run("go mod init action 2>/dev/null", "the action has no go.mod");
    }
    // `-mod=mod` completes go.sum, which OpenWhisk does not require either.
    let modules = if build.tree.has_any(&["vendor/modules.txt", WORKSPACE]) { "" } else { " -mod=mod" };
    let compile = format!("go build{modules} -trimpath -buildvcs=false -ldflags='-s -w' -o {EXECUTABLE} .");
    build.run(compile, "the action is written in Go");
    Ok(())
}

fn require_go(build: &mut ActionBuild<'_>, modules: &Modules) {
    let of_kind = build.settings.kind_version().unwrap_or("1.20");
    match modules.version.as_ref().filter(|(version, _)| components(version) > components(of_kind)) {
        Some((version, file)) => build.require_tool(Tool::Go, version, format!("{file} names {version}")),
        None => build.require_tool(Tool::Go, of_kind, "the action is written in Go"),
    }
}

/// The function that the launcher calls, or `None` for a program with its own `main`.
fn find_function(build: &ActionBuild<'_>) -> Result<Option<String>, PlanRefusal> {
    let main = build.main(pattern!(r"^[A-Za-z_]\w*$"))?;
    let paths = build.tree.find(1, &[], is_source);
    if paths.is_empty() {
        refuse!("the archive has neither .go files nor an executable named `{EXECUTABLE}` at its top");
    }
    let sources = paths.iter().filter_map(|path| build.tree.read(path)).filter(|text| !is_excluded(text));
    let code = sources.map(|text| super::without_comments_and_strings(&text)).collect::<Vec<_>>().join("\n");
    let declared: Vec<String> = signature::declarations(&code).map(|(name, _)| name.to_owned()).collect();
    if declared.iter().any(|name| name == "main") {
        if main != "main" {
            refuse!("--main has no effect on a program with its own `func main()`; remove one of them");
        }
        return Ok(None);
    }
    let (first, rest) = main.split_at(1);
    let exported = first.to_uppercase() + rest;
    // OpenWhisk turns `sayHello` into `Sayhello`.
    let candidates = [first.to_uppercase() + &rest.to_lowercase(), exported.clone(), main];
    // If there is none, the compiler says so.
    let function = candidates.into_iter().find(|name| declared.contains(name)).unwrap_or(exported);
    signature::check(&code, &function)?;
    Ok(Some(function))
}
