//! What an action runs: its code or image, and its kind.

use std::path::{Path, PathBuf};

use whisp_client::{
    Error,
    build::BUILD_ANNOTATION,
    image::{ImageSource, UNBUILT_IMAGE},
    source::{self, Code, NATIVE_IMAGE, project},
};
use whisp_imports::{FunctionSource, Resolution};
use whisp_plan::settings::family;
use whisp_public_api::languages;

use super::{Purpose, Reader, fields::Fields, with_keys};
use crate::{
    bundle::FileUse,
    project::Action,
    yaml::{Entry, Node},
};

impl Reader<'_> {
    /// The action without its limits.
    pub(super) fn executable(&mut self, fields: &Fields<'_>, entry: &Entry) -> Action {
        let (function, runtime) = (fields.get("function").or(fields.get("location")), fields.get("runtime"));
        let mut action = Action {
            kind: String::new(),
            kind_at: runtime.or(function).map_or(&entry.at, |node| &node.at).clone(),
            code: self.literal(fields.get("code")).map(str::to_owned),
            image: self.image(fields),
            own_image: self.own_image(fields, function),
            main: self.string(fields.get("main")).filter(|main| !main.is_empty()),
            limits: Vec::new(),
            source: None,
            app: None,
        };
        if fields.dockerfile().is_some() {
            let folder = action.own_image.as_ref().and_then(ImageSource::build).map(|build| build.folder.clone());
            folder.iter().for_each(|folder| self.record_use(folder, FileUse::Function));
            return Action { kind: "blackbox".to_owned(), source: folder, ..action };
        }
        if let (Some(_), Some(code)) = (function, fields.get("code")) {
            self.error(&code.at, "an action has either `function` or `code`; remove one");
        }
        action.source = function.and_then(|node| self.source_path(node));
        let code = function.zip(action.source.as_ref()).and_then(|(node, path)| self.code(fields, node, path));
        let is_folder = action.source.as_ref().is_some_and(|path| path.is_dir());
        if let Some(node) = fields.get("include").or(fields.get("exclude"))
            && (function.is_none() || code.is_some() && !is_folder)
        {
            self.error(&node.at, "`include` and `exclude` need a folder as `function`");
        }

        let detected = code.as_ref().and_then(|code| code.kind);
        // `include` can supply the entry point.
        let whole_source = action.source.as_deref().filter(|_| fields.get("include").is_none());
        let python_advice = whole_source.and_then(source::advice::python_entry);
        if action.image.is_some() || fields.get("docker").is_some() {
            "blackbox".clone_into(&mut action.kind);
        } else if runtime.is_some() {
            action.kind = self.string(runtime).map(|text| kind(&text)).unwrap_or_default();
            let (declared, language) = (family(&action.kind), detected.map(family).unwrap_or_default());
            if !is_folder
                && declared != language
                && [declared, language].iter().all(|it| languages::of_kind(it).is_some())
            {
                let message = format!("the runtime `{declared}` cannot run a {language} file; correct or remove it");
                self.error(&action.kind_at, message);
            }
        } else if let Some(detected) = detected {
            detected.clone_into(&mut action.kind);
        } else if (code.is_some() || action.code.is_some()) && fields.is_understood() {
            let advice = python_advice.as_deref().unwrap_or("add a `runtime`");
            self.error(&entry.at, format!("the language of `{}` is unknown; {advice}", entry.key));
        }
        if let Some(advice) = python_advice.filter(|_| family(&action.kind) == "python") {
            self.warn(&entry.at, advice);
        }
        if function.is_none() && fields.get("code").is_none() && action.kind != "blackbox" && fields.is_understood() {
            self.error(&entry.at, format!("the action `{}` needs `function`, `code` or `docker`", entry.key));
        }
        action.code = code.map(|code| code.text).or(action.code);
        action
    }

    fn image(&mut self, fields: &Fields<'_>) -> Option<String> {
        if fields.has_own_image() {
            return Some(UNBUILT_IMAGE.to_owned());
        }
        let is_valid = |text: &str| !text.is_empty() && !text.contains(char::is_whitespace) && !text.contains("://");
        let image = self.parsed(fields.get("docker"), "an image, as `[REGISTRY/]NAME[:TAG]`", |text| {
            is_valid(text).then(|| text.to_owned())
        });
        if !self.flag(fields.get("native")) {
            return image;
        }
        if let Some(docker) = fields.get("docker") {
            self.error(&docker.at, "an action has either `docker` or `native`; remove one");
        }
        Some(NATIVE_IMAGE.to_owned())
    }

    pub(super) fn source_path(&mut self, node: &Node) -> Option<PathBuf> {
        if self.context.purpose == Purpose::Undeploy {
            return None;
        }
        let text = self.string(Some(node))?;
        if text.starts_with("http://") || text.starts_with("https://") {
            self.error(&node.at, "code cannot come from a URL; download the file into the project");
            return None;
        }
        let path: PathBuf = self.context.root.join(&text).components().collect();
        if !text.is_empty() {
            self.reading.paths.push(path.clone());
        }
        if text.is_empty() || !(path.is_file() || path.is_dir()) {
            self.error(&node.at, format!("there is no file or folder `{text}`; paths are relative to the manifest"));
            return None;
        }
        Some(path)
    }

    fn code(&mut self, fields: &Fields<'_>, node: &Node, path: &Path) -> Option<Code> {
        if self.context.purpose == Purpose::ListFiles {
            self.record_use(path, FileUse::Function);
            for item in Self::items(fields.get("include")) {
                self.inclusions(item).iter().for_each(|(path, _)| self.record_use(path, FileUse::Included));
            }
            return None;
        }
        let loaded = self.load(fields, node, path);
        let code = loaded.map_err(|error| self.error(&node.at, error.to_string())).ok()?;
        for target in &code.outside {
            self.warn(&node.at, format!("a link leads out of the folder, so `{}` is uploaded too", target.display()));
            self.reading.paths.push(target.clone());
        }
        code.warnings.iter().for_each(|warning| self.warn(&node.at, with_keys(warning)));
        if let Some(warning) = source::native::foreign_module_warning(&code) {
            self.warn(&node.at, warning);
        }
        Some(code)
    }

    /// The code at `path`, with what it imports from its project.
    fn load(&mut self, fields: &Fields<'_>, node: &Node, path: &Path) -> Result<Code, Error> {
        let Resolution { upload, mut warnings, watched } = self.resolve_imports(fields, path)?;
        self.reading.paths.extend(watched);
        let mut archive = project::own_files(path, upload.as_ref())?;
        if path.is_dir() {
            archive = self.folder(fields, path, archive);
        }
        let code = match upload {
            Some(upload) => project::pack(archive, upload, &mut warnings),
            None if path.is_dir() => archive.finish(),
            None => source::load(path),
        };
        warnings.into_iter().for_each(|warning| self.warn(&node.at, warning));
        code
    }

    fn resolve_imports(&mut self, fields: &Fields<'_>, path: &Path) -> Result<Resolution, Error> {
        // The caller reports what is wrong with these values.
        let (problems, warnings) = (self.reading.problems.len(), self.reading.project.warnings.len());
        let (runtime, main) = (self.string(fields.get("runtime")), self.string(fields.get("main")));
        self.reading.problems.truncate(problems);
        self.reading.project.warnings.truncate(warnings);
        let kind = runtime.map(|text| kind(&text)).or_else(|| source::expected_kind(path).map(str::to_owned));
        let has_image = fields.has_own_image() || fields.get("docker").or(fields.get("native")).is_some();
        let Some(kind) = kind.filter(|_| !has_image) else { return Ok(Resolution::default()) };
        let main = main.as_deref().filter(|main| !main.is_empty());
        let source = FunctionSource { path, kind: &kind, main, entry: None, base: self.context.root };
        // These expect the folder at the top, and may supply what the code imports.
        let is_self_contained = fields.get("include").is_some() || has_build_command(fields);
        project::resolve(&mut self.imports, source, is_self_contained)
    }
}

fn has_build_command(fields: &Fields<'_>) -> bool {
    let annotations = fields.get("annotations").map(Node::to_json).unwrap_or_default();
    annotations.get(BUILD_ANNOTATION).is_some()
}

/// As in wskdeploy, a family without a version stands for its default.
fn kind(runtime: &str) -> String {
    let runtime = runtime.trim().to_lowercase();
    if runtime.contains(':') { runtime } else { format!("{runtime}:default") }
}
