//! Turns a folder, a file or an image into what a host stores. It makes no request.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use protocol::app::{ANNOTATION, App, Form, NATIVE_IMAGE};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use whisp_client::{
    build::BUILD_ANNOTATION,
    output,
    source::{self, Archive},
};

use super::{
    detect::{self, Choice, GoTarget},
    folder::{Folder, has_extension, normalized},
    settings::{Language, Settings},
    upload::{self, Upload},
};

/// The shell's empty command. Without any, a host runs the `build` script of `package.json`.
pub(crate) const NO_BUILD: &str = ":";

pub(crate) struct Bundle {
    pub app: App,
    /// May be `family:default`.
    pub kind: String,
    pub image: Option<String>,
    /// A zip in base64.
    pub code: Option<String>,
    /// Whether the host has something to install or build.
    pub needs_build: bool,
    pub build: Option<String>,
    /// Whether it is a static site although the user has not said so. It must then have no sign of a server.
    pub is_detected_site: bool,
    /// Why the app has this form. It continues "because ...".
    pub reason: String,
    /// The files in the zip, unless the user made it.
    pub files: Vec<String>,
    /// The names that `.gitignore` left out, as text.
    pub ignored: String,
    pub warnings: Vec<String>,
}

/// Prepares the app in `source`, which an image needs only for static files.
///
/// # Errors
/// The cause and the next step.
pub(crate) fn prepare(source: &Path, settings: &Settings) -> Result<Bundle, String> {
    if let Some(image) = settings.image.as_deref().filter(|_| settings.files.is_none()) {
        return Ok(Bundle::new(&detect::image(image, settings)?, settings));
    }
    let bundle =
        if source.is_dir() { from_folder(&Folder(source.to_owned()), settings)? } else { from_file(source, settings)? };
    if bundle.build.is_some() && bundle.image.is_some() {
        return Err(
            "--build runs beside Node.js or Python; add --kind nodejs or --kind python, or build here first".to_owned()
        );
    }
    Ok(bundle)
}

/// Whether `directory` holds an app that needs no settings, or else why not.
pub(crate) fn recognize(directory: &Path) -> Result<(), String> {
    detect::detect(&Folder(directory.to_owned()), &Settings::default()).map(drop)
}

fn from_folder(folder: &Folder, settings: &Settings) -> Result<Bundle, String> {
    let choice = match &settings.image {
        Some(image) => detect::image(image, settings)?,
        None => detect::detect(folder, settings)?,
    };
    let mut bundle = Bundle::new(&choice, settings);
    let has_only_files = settings.image.is_some() || choice.app.form == Form::Static && choice.build.is_none();
    let only = choice.app.files.as_ref().map(|files| files.dir.as_str()).filter(|dir| has_only_files && *dir != ".");
    let Upload { mut archive, mut files, warnings, ignored } = upload::select(folder, &choice.needed, only)?;
    if let Some(command) = choice.app.command.as_deref().filter(|_| !has_only_files) {
        check_program(folder, detect::program(command))?;
    }

    let scratch = TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let made = scratch.path().join("made");
    let name = match (&choice.go, &choice.requirements) {
        (Some(target), _) => compile(folder, target, &made).map(|()| Some(target.executable.as_str()))?,
        (_, Some(text)) => {
            fs::write(&made, text).map_err(|error| format!("cannot write a temporary file: {error}"))?;
            Some("requirements.txt")
        }
        _ => None,
    };
    if let Some(name) = name {
        archive.add(&made, name).map_err(|error| error.to_string())?;
        files.retain(|(file, _)| file != name);
        files.push((name.to_owned(), made.metadata().map_or(0, |metadata| metadata.len())));
    }
    bundle.code = Some(archive.finish().map_err(|error| with_largest(error.to_string(), &files))?.text);
    bundle.files = files.into_iter().map(|(name, _)| name).collect();
    if let Some(site) = choice.app.files.as_ref().filter(|_| bundle.is_detected_site) {
        detect::server_signs::check(folder, &site.dir, &bundle.files)?;
    }
    bundle.ignored = upload::some(ignored);
    bundle.warnings.extend(warnings);

    let has = |file: &str| bundle.files.iter().any(|name| name == file);
    let has_typescript = choice.needed.iter().any(|file| has_extension(file, &["ts", "mts", "cts", "tsx"]));
    bundle.needs_build = choice.build.is_some()
        || !has_only_files
            && match choice.language {
                Language::NodeJs => has("package.json") || has_typescript,
                // The host adds a server to these two forms.
                Language::Python => {
                    matches!(choice.app.form, Form::Asgi | Form::Wsgi) || detect::PYTHON_FILES.into_iter().any(has)
                }
                Language::Go | Language::Native => false,
            };
    if bundle.needs_build && choice.skips_script {
        bundle.build.get_or_insert_with(|| NO_BUILD.to_owned());
    }
    Ok(bundle)
}

fn from_file(path: &Path, settings: &Settings) -> Result<Bundle, String> {
    let folder = Folder(path.parent().unwrap_or(path).to_owned());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if folder.is_elf(&name) && settings.image.is_none() {
        let (mut bundle, mut archive) =
            (Bundle::new(&detect::executable(&name, settings)?, settings), Archive::default());
        check_program(&folder, &format!("./{name}"))?;
        let code = archive.add(path, &name).and_then(|()| archive.finish());
        bundle.code = Some(code.map_err(|error| error.to_string())?.text);
        bundle.files.push(name.into_owned());
        return Ok(bundle);
    }
    if !path.exists() {
        return Err(format!("there is no folder or file `{}`; check the path", path.display()));
    }
    let code = source::load(path).map_err(|error| error.to_string())?;
    // Base64 of the signature `PK\x03\x04`.
    if !code.binary || !code.text.starts_with("UEsDB") {
        return Err(format!(
            "`{name}` is neither a folder, a Linux executable nor a zip file; name its folder instead"
        ));
    }
    let choice =
        settings.image.as_ref().map_or_else(|| detect::archive(settings), |image| detect::image(image, settings))?;
    let mut bundle = Bundle::new(&choice, settings);
    bundle.code = Some(code.text);
    bundle.needs_build = choice.language != Language::Native;
    if bundle.needs_build && settings.no_build {
        bundle.build = Some(NO_BUILD.to_owned());
    }
    Ok(bundle)
}

/// Fails if `program` is a file of the folder that the container could not run.
fn check_program(folder: &Folder, program: &str) -> Result<(), String> {
    let is_own = program.contains('/') && !program.starts_with('/');
    match folder.path(program).metadata() {
        Ok(metadata) if is_own && metadata.is_file() && metadata.permissions().mode() & 0o111 == 0 => {
            Err(format!("`{}` is not executable; run `chmod +x` on it", normalized(program)))
        }
        _ => Ok(()),
    }
}

/// Builds a static executable, which is the same for the same source.
fn compile(folder: &Folder, target: &GoTarget, executable: &Path) -> Result<(), String> {
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o"]).arg(executable).arg(&target.package);
    let finished = go.current_dir(&folder.0).env("GOOS", "linux").env("CGO_ENABLED", "0").output();
    let finished =
        finished.map_err(|error| format!("cannot run `go`: {error}; install Go, or deploy a built executable"))?;
    if !finished.status.success() {
        output::stderr_line(&output::clean_lines(String::from_utf8_lossy(&finished.stderr).trim_end()));
        return Err(format!("`go build {}` failed with the output above; cgo is off", target.package));
    }
    match folder.is_elf(&executable.to_string_lossy()) {
        true => Ok(()),
        false => Err(format!("`{}` is not a main package; name one with --entry", target.package)),
    }
}

/// Adds to a `message` about the size of the archive where that size comes from.
fn with_largest(message: String, files: &[(String, u64)]) -> String {
    let mut sizes = std::collections::BTreeMap::<&str, u64>::new();
    for (name, size) in files {
        *sizes.entry(name.split('/').next().unwrap_or(name)).or_default() += size;
    }
    let mut sizes: Vec<(&str, u64)> = sizes.into_iter().filter(|(_, size)| *size >= 1 << 20).collect();
    sizes.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let largest: Vec<String> = sizes.iter().take(3).map(|(name, size)| format!("{name} {} MB", size >> 20)).collect();
    if largest.is_empty() { message } else { format!("{message} (largest: {})", largest.join(", ")) }
}

impl Bundle {
    fn new(choice: &Choice, settings: &Settings) -> Self {
        let (kind, image) = match (choice.language, &settings.kind) {
            (Language::Go | Language::Native, _) => {
                ("blackbox".to_owned(), Some(settings.image.as_deref().unwrap_or(NATIVE_IMAGE).to_owned()))
            }
            (_, Some(kind)) if kind.contains(':') => (kind.clone(), None),
            (language, _) => (format!("{}:default", language.as_str()), None),
        };
        Self {
            app: choice.app.clone(),
            kind,
            image,
            code: None,
            needs_build: false,
            build: choice.build.clone(),
            is_detected_site: choice.app.form == Form::Static && settings.form.is_none() && settings.files.is_none(),
            reason: choice.reasons.join(", and "),
            files: Vec::new(),
            ignored: String::new(),
            warnings: choice.warnings.clone(),
        }
    }

    /// Such as "a server (`node app.js`, sticky)".
    pub fn description(&self) -> String {
        let app = &self.app;
        let noun = match app.form {
            Form::Server => "a server",
            Form::Fetch => "a fetch handler",
            Form::Asgi => "an ASGI app",
            Form::Wsgi => "a WSGI app",
            Form::Lambda => "a Lambda handler",
            Form::Static => "a static site",
        };
        let details = [
            self.image.clone().filter(|image| image != NATIVE_IMAGE),
            app.command.as_ref().or(app.entry.as_ref()).map(|text| format!("`{text}`")),
            app.files.as_ref().map(|files| format!("files in `{}`", files.dir)),
            app.files.as_ref().and_then(|files| files.fallback.as_ref()).map(|_| "single-page".to_owned()),
            app.port.map(|port| format!("port {port}")),
            app.sticky.then(|| "sticky".to_owned()),
            self.build.as_ref().filter(|command| *command != NO_BUILD).map(|command| format!("built by `{command}`")),
        ];
        format!("{noun} ({})", details.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }

    /// Fails if a static site is given what only a container uses. A build reads variables.
    pub fn check_use(&self, has_limits: bool, has_variables: bool) -> Result<(), String> {
        let unused = match self.app.form {
            Form::Static if has_limits => "limits or min-warm",
            Form::Static if has_variables && !self.needs_build => "environment variables",
            _ => return Ok(()),
        };
        Err(format!("a static site runs no container, so it takes no {unused}"))
    }

    pub fn annotations(&self) -> Map<String, Value> {
        let build = self.build.as_ref().map(|command| (BUILD_ANNOTATION.to_owned(), json!({ "command": command })));
        [(ANNOTATION.to_owned(), json!(self.app))].into_iter().chain(build).collect()
    }

    pub fn exec(&self) -> Value {
        let members = [("kind", Some(&self.kind)), ("image", self.image.as_ref()), ("code", self.code.as_ref())];
        members.into_iter().filter_map(|(member, text)| Some((member, text?.as_str()))).collect()
    }
}
