//! Node.js: servers, fetch handlers, Lambda handlers and the sites that a package builds.

use std::path::Path;

use protocol::app::{Form, StaticFiles};
use serde_json::Value;

use super::{Choice, only_port, pattern};
use crate::{
    app::{
        folder::{Folder, has_extension, normalized},
        settings::{INDEX, Language, Settings},
    },
    init::shell_word,
};

pub(super) const PACKAGE: &str = "package.json";
/// Node.js runs the first three as they are.
pub(super) const EXTENSIONS: &[&str] = &["js", "mjs", "cjs", "ts", "mts", "cts", "tsx", "jsx"];
const ENTRY_NAMES: [&str; 7] = ["index", "server", "app", "main", "worker", "handler", "lambda"];
const WRANGLER_FILES: [&str; 3] = ["wrangler.jsonc", "wrangler.json", "wrangler.toml"];
const BUILD: &str = "npm run build";
/// Where `@hono/node-server` listens by default.
const HONO_PORT: u16 = 3000;

/// Site generators: the package, its program, where it writes, and whether its sites are single-page apps.
const GENERATORS: [(&str, &str, &str, bool); 5] = [
    ("astro", "astro", "dist", false),
    ("@11ty/eleventy", "eleventy", "_site", false),
    ("react-scripts", "react-scripts", "build", true),
    ("parcel", "parcel", "dist", true),
    ("vite", "vite", "dist", true),
];

/// A `package.json`.
pub(super) struct Package(Value);

impl Package {
    pub fn read(folder: &Folder) -> Result<Option<Self>, String> {
        let Some(text) = folder.configuration(PACKAGE)? else { return Ok(None) };
        match serde_json::from_str::<Value>(&text) {
            Ok(members) if members.is_object() => Ok(Some(Self(members))),
            Ok(_) => Err(format!("{PACKAGE} must hold an object")),
            Err(error) => Err(format!("{PACKAGE} is not valid JSON: {error}")),
        }
    }

    pub fn has_build(&self) -> bool {
        self.script("build").is_some()
    }

    fn script(&self, name: &str) -> Option<&str> {
        self.0["scripts"][name].as_str().map(str::trim).filter(|script| !script.is_empty())
    }

    fn uses(&self, dependency: &str) -> bool {
        ["dependencies", "devDependencies"].iter().any(|section| !self.0[section][dependency].is_null())
    }

    /// The `start` script, unless it runs a tool's development server.
    fn start(&self) -> Option<&str> {
        let tools = GENERATORS.map(|(_, program, ..)| program);
        let is_tool = |program: &str| program == "wrangler" || tools.contains(&program);
        self.script("start").filter(|script| !is_tool(super::program(script)))
    }
}

pub(super) fn find(folder: &Folder, package: Option<&Package>, allows: &dyn Fn(Form) -> bool) -> Option<Choice> {
    if let Some(worker) = worker(folder).filter(|_| allows(Form::Fetch)) {
        return Some(worker);
    }
    if let Some(package) = package {
        let is_site = site(folder, package).is_some();
        let start = package.start().filter(|_| !(is_site && package.uses("next")));
        if let Some(script) = start.filter(|_| allows(Form::Server)) {
            // Without npm the server starts sooner, and gets signals itself.
            let needs_npm = package.script("prestart").is_some() || script.contains("npm_") || script.contains('$');
            let command = if needs_npm { "npm start" } else { script };
            return Some(Choice::server(Language::NodeJs, command, format!("{PACKAGE} has a `start` script")));
        }
        // Its scripts are for the browser.
        if is_site && allows(Form::Static) {
            return None;
        }
    }
    let named = ["", "src/"].into_iter().flat_map(|directory| {
        ENTRY_NAMES.iter().flat_map(move |name| EXTENSIONS.iter().map(move |it| format!("{directory}{name}.{it}")))
    });
    let main = package.and_then(|package| package.0["main"].as_str()).map(normalized);
    let has_page = folder.has(INDEX);
    main.into_iter().chain(named).find_map(|file| {
        let mut choice = from_source(&file, &folder.read(&file)?, has_page, allows)?;
        if choice.app.form == Form::Server && !has_extension(&file, &EXTENSIONS[..3]) {
            compile_server(&mut choice, &file, package);
        }
        Some(Choice { needed: vec![file], ..choice })
    })
}

/// The host compiles the TypeScript of handlers, but a server's command is opaque to it.
fn compile_server(choice: &mut Choice, file: &str, package: Option<&Package>) {
    let is_module = file.ends_with(".mts") || package.is_some_and(|package| package.0["type"] == "module");
    let (format, extension) = if is_module { ("esm", "mjs") } else { ("cjs", "cjs") };
    let output = shell_word(&Path::new(file).with_extension(format!("compiled.{extension}")));
    let options = format!("--bundle --platform=node --packages=external --sourcemap --format={format}");
    choice.build = Some(format!("npx --yes esbuild {} {options} --outfile={output}", shell_word(file.as_ref())));
    choice.app.command = Some(format!("node --enable-source-maps {output}"));
}

/// What the module `file` is. Beside a page, a default export may belong to a script for the browser.
fn from_source(file: &str, text: &str, has_page: bool, allows: &dyn Fn(Form) -> bool) -> Option<Choice> {
    let handler = pattern!(
        r"(?m)^\s*(?:(?:module\.)?exports\.|export\s+(?:const|let|var|(?:async\s+)?function)\s+|(?:export|module\.exports\s*=)\s*\{\s*)(handler|lambdaHandler)\b"
    );
    if let Some(found) = handler.captures(text).filter(|_| allows(Form::Lambda)) {
        let entry = format!("{}.{}", file.rsplit_once('.')?.0, &found[1]);
        return Some(Choice::loading(
            Form::Lambda,
            Language::NodeJs,
            &entry,
            format!("{file} exports `{}`", &found[1]),
        ));
    }
    let listens = pattern!(r"\.listen\(|\bserve\(").is_match(text);
    let is_server =
        pattern!(r#"createServer|["'](?:express|fastify|koa|socket\.io|@hono/node-server)["']"#).is_match(text);
    if listens && (is_server || !has_page) && allows(Form::Server) {
        let command = format!("node {}", shell_word(file.as_ref()));
        return Some(Choice::server(Language::NodeJs, &command, format!("{file} starts a server")));
    }
    let has_default = pattern!(r"(?m)^\s*export\s+default\b").is_match(text);
    let handles = pattern!(r"\bnew\s+\w*Hono\b|\bfetch\s*:|export\s+default\s*\{\s*(?:async\s+)?fetch\b")
        .is_match(text)
        || !has_page && pattern!(r"\bfetch\b|Router\(").is_match(text);
    (has_default && handles && allows(Form::Fetch))
        .then(|| Choice::loading(Form::Fetch, Language::NodeJs, file, format!("{file} exports a fetch handler")))
}

/// The module and the assets that a Wrangler configuration names.
fn worker(folder: &Folder) -> Option<Choice> {
    let (file, text) = WRANGLER_FILES.into_iter().find_map(|file| Some((file, folder.read(file)?)))?;
    let text = pattern!(r"(?m)^\s*(?://|#).*$").replace_all(&text, "");
    let entry = normalized(&pattern!(r#"\bmain"?\s*[:=]\s*["']([^"']+)"#).captures(&text)?[1]);
    let mut choice = Choice::loading(Form::Fetch, Language::NodeJs, &entry, format!("{file} names it"));
    choice.needed.extend(Some(entry).filter(|entry| folder.has(entry)));
    if let Some(found) = pattern!(r#"\bdirectory"?\s*[:=]\s*["']([^"']+)"#).captures(&text) {
        let fallback = text.contains("single-page-application").then(|| INDEX.to_owned());
        choice.app.files = Some(StaticFiles { dir: normalized(&found[1]), fallback });
    }
    if let Some(found) = pattern!(r"\b(vars|kv_namespaces|d1_databases|r2_buckets|durable_objects)\b").find(&text) {
        let warning =
            format!("`{}` in {file} is not read; the handler's `env` holds only what --env sets", found.as_str());
        choice.warnings.push(warning);
    }
    Some(choice)
}

/// The site that a known generator builds.
pub(super) fn site(folder: &Folder, package: &Package) -> Option<Choice> {
    if !package.has_build() {
        return None;
    }
    let configuration =
        |tool: &str| EXTENSIONS.iter().find_map(|it| folder.read(&format!("{tool}.config.{it}"))).unwrap_or_default();
    if package.uses("next") {
        let is_export = pattern!(r#"(?m)^[^/\n]*\boutput\s*:\s*["']export["']"#).is_match(&configuration("next"));
        return is_export.then(|| Choice::site(Language::NodeJs, "out", "Next.js exports a site"));
    }
    let (name, program, dir, is_single_page) = GENERATORS.into_iter().find(|(name, ..)| package.uses(name))?;
    // Frameworks with a server of their own build with Vite too, and have no page at the top.
    if name == "vite" && !folder.has(INDEX) {
        return None;
    }
    let configuration = configuration(program);
    let configured = pattern!(r#"(?m)^[^/\n]*\boutDir\s*:\s*["']([^"']+)"#).captures(&configuration);
    let dir = configured.as_ref().map_or(dir, |found| &found[1]);
    let mut choice = Choice::site(Language::NodeJs, dir, format!("{PACKAGE} builds a site with {name}"));
    if let Some(files) = choice.app.files.as_mut().filter(|_| is_single_page) {
        files.fallback = Some(INDEX.to_owned());
    }
    Some(choice)
}

/// Adds the build command, a fixed port and stickiness.
pub(super) fn complete(folder: &Folder, settings: &Settings, package: Option<&Package>, choice: &mut Choice) {
    let uses = |dependency| package.is_some_and(|package| package.uses(dependency));
    let is_handler = matches!(choice.app.form, Form::Fetch | Form::Lambda);
    let lacks_files = choice.app.files.as_ref().map(|files| &files.dir).or(settings.files.as_ref());
    let lacks_files = lacks_files.is_some_and(|dir| !folder.path(dir).is_dir() || uses("vite"));
    // A handler runs from its source, and its `build` script packages it for another platform.
    choice.skips_script = package.is_some_and(Package::has_build);
    if choice.skips_script && (!is_handler || choice.needed.is_empty() || lacks_files) {
        choice.build.get_or_insert_with(|| BUILD.to_owned());
    }
    if choice.app.form != Form::Server {
        return;
    }
    if uses("socket.io") && !settings.no_sticky {
        choice.app.sticky = true;
        choice.reasons.push("Socket.IO keeps sessions in memory".to_owned());
    }
    let command = choice.app.command.as_deref().unwrap_or_default();
    if settings.port.is_some() || command.contains("$PORT") || command.contains("${PORT") {
        return;
    }
    let given = pattern!(r"(?:\bPORT=|--port[= ]|\s-p )([0-9]{4,5})\b");
    if let Some(port) = only_port(&[("the command".to_owned(), command.to_owned())], &[given]) {
        return choice.listen_on(port);
    }
    let mut sources = folder.sources(EXTENSIONS);
    let named = command.split_whitespace().map(normalized).filter(|word| !word.starts_with(['/', '.']));
    sources.extend(named.filter_map(|name| Some((name.clone(), folder.read(&name)?))));
    let reads_port =
        pattern!(r#"(?:\benv|ENV|\))\s*(?:\.|\[["']|\.get\(["'])PORT\b|\{[^}]*\bPORT\b[^}]*\}\s*=\s*process\.env"#);
    if uses("next") || sources.iter().any(|(_, text)| reads_port.is_match(text)) {
        return;
    }
    sources.retain(|(_, text)| pattern!(r"\.listen\(|\bserve\(").is_match(text));
    let constants = [
        pattern!(r"\.listen\(\s*([0-9]{4,5})\b"),
        pattern!(r"(?:\.listen|\bserve)\(\s*\{[^}]*\bport\s*:\s*([0-9]{4,5})\b"),
        pattern!(r"\b(?:const|let|var)\s+(?:port|PORT)\s*(?::\s*number\s*)?=\s*([0-9]{4,5})\b"),
    ];
    let has_default_port = |(_, text): &&(String, String)| pattern!(r"\bserve\(\s*\w+\s*\)").is_match(text);
    let default = sources.iter().find(has_default_port).filter(|_| uses("@hono/node-server"));
    if let Some(port) = only_port(&sources, &constants).or(default.map(|(file, _)| (HONO_PORT, file.clone()))) {
        choice.listen_on(port);
    }
}
