//! Swift: a function in `main.swift`, alone, with further files, or in a package.

use protocol::toolchain::Tool;

use super::{ActionBuild, ActionLanguage, EXECUTABLE};
use crate::{
    PlanRefusal,
    paths::{file_name, has_extension, join, parent},
    shell::quote_path,
};

const ENTRY: &str = "main.swift";
const PACKAGE: &str = "Package.swift";
/// The oldest compiler for the launcher. It compiles the source of all kinds.
const OLDEST: &str = "5.10";
const SOURCE_DEPTH: usize = 8;

pub(crate) const SWIFT: ActionLanguage = ActionLanguage {
    tool: Tool::Swift,
    source_file: ENTRY,
    top_entries: &["Sources"],
    top_extensions: &["swift"],
    takes_executables: true,
    add_steps,
};

fn add_steps(build: &mut ActionBuild<'_>) -> Result<(), PlanRefusal> {
    let main = build.main(pattern!(r"^\w+(\.\w+)*$"))?;
    let mut sources = build.tree.find(SOURCE_DEPTH, &["Tests"], |path| has_extension(path, &["swift"]));
    sources.retain(|path| path != PACKAGE);
    let entry = find_entry(&sources);
    let Some(dir) = entry.or(sources.first()).map(|path| parent(path).to_owned()) else {
        refuse!("the archive has neither .swift files nor an executable named `{EXECUTABLE}`");
    };
    if entry.is_none() {
        sources.push(join(&dir, ENTRY));
    }
    build.require_tool(Tool::Swift, OLDEST, "the action is written in Swift");

    let mut added = vec![("WhispLauncher.swift", include_str!("../../../../../launchers/actions/WhispLauncher.swift"))];
    // The client links libcurl, which slows every start.
    let uses_client = pattern!(r"\bWhisk\s*\.(invoke|trigger|create|decode|baseUrl|apiKey)|\bURLSession\b");
    if sources.iter().filter_map(|path| build.tree.read(path)).any(|text| uses_client.is_match(&text)) {
        added.push(("WhispClient.swift", include_str!("../../../../../launchers/actions/WhispClient.swift")));
    }
    for (name, text) in added {
        let path = join(&dir, name);
        build.write_launcher(&path, text);
        sources.push(path);
    }
    build.mark_launcher(&main);
    // Actions for OpenWhisk rely on its launcher's import. Appending keeps the line numbers of errors.
    let entry = quote_path(&join(&dir, ENTRY));
    let append = format!(r"printf '\nimport Foundation\nawait WhispLauncher.serve({main})\n' >> {entry}");
    build.run(append, "only main.swift can start the launcher");

    if build.tree.has(PACKAGE) {
        compile_package(build, &dir);
    } else {
        let files: Vec<String> = sources.iter().map(|path| quote_path(path)).collect();
        let compile = format!("swiftc -O -wmo -module-name Action -o {EXECUTABLE} {}", files.join(" "));
        build.run(compile, "the action is written in Swift");
    }
    Ok(())
}

fn find_entry(sources: &[String]) -> Option<&String> {
    let of_action = sources.iter().find(|path| *path == "Sources/Action/main.swift");
    of_action.or_else(|| sources.iter().find(|path| file_name(path) == ENTRY))
}

/// The product is `Action`, as in OpenWhisk, or has the name of the directory of `main.swift`, or is the only one.
fn compile_package(build: &mut ActionBuild<'_>, entry_dir: &str) {
    build.run(r#"swift build -c release --scratch-path "$HOME/swift""#, "the action has a Package.swift");
    let collect = format!(
        r#"products="$HOME/swift/release"
for name in Action {} "$(find "$products/" -maxdepth 1 -type f -executable ! -name '*.so' -printf %f)"; do
  [ -f "$products/$name" ] || continue
  find "$products/" -maxdepth 1 \( -name '*.resources' -o -name '*.so' \) -exec cp -r -t . {{}} + || exit
  exec cp "$products/$name" {EXECUTABLE}
done
echo 'Package.swift must have an executable product named Action' >&2
exit 1"#,
        quote_path(file_name(entry_dir))
    );
    build.run(collect, "containers need the program and its resources");
}
