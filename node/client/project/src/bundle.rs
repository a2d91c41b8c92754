//! Turns a folder, a file or an image into a plan and an archive. It makes no request and compiles nothing.
//!
//! | Module | Job |
//! | --- | --- |
//! | `settings`, `processes`, `tags` | What the user says about the app |
//! | `upload`, `workspace` | Which files go into the archive |
//! | `manifests` | The files that a deployment uses otherwise, which a site withholds |
//! | `own_image` | Apps from a Dockerfile or an image archive |
//! | `site_rules` | Checks a site's rules |
//! | `describe` | Prints a plan |

pub(crate) mod describe;
mod manifests;
mod own_image;
pub(crate) mod processes;
pub(crate) mod settings;
mod site_rules;
pub(crate) mod tags;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod upload;
mod workspace;

use std::path::{Path, PathBuf};

use protocol::app::{
    ANNOTATION, App, Form, NATIVE_IMAGE,
    ingress::AppAccess,
    processes::{ANNOTATION as PROCESSES_ANNOTATION, AppProcesses},
};
use serde_json::{Map, Value, json};
use whisp_client::{
    build::{self, BUILD_ANNOTATION, BuildRequest, PLAN_ANNOTATION},
    image::{CHOICE_ANNOTATION, FILES_ANNOTATION, ImageSource},
    source::{self, native, variable_files::VariableFiles},
};
use whisp_plan::{
    BuildNeed, BuildPlan, FileTree, LocalBuild, PlanRefusal, PlanSettings,
    paths::{INDEX, has_extension, join, normalized},
    recipe::{Declarations, Omission, is_data_loss},
    settings::NO_BUILD,
    shell, sqlite,
};

pub(crate) use self::manifests::{FileUse, ManifestReader, UsedFiles};
use self::{
    processes::ProcessFlags,
    settings::Settings,
    upload::{Upload, UploadScope},
    workspace::{AppImports, PackedApp},
};

/// Records that the app's owner accepts losing what it keeps in files. Only clients read it.
pub(crate) const TEMPORARY_DATA: &str = "whisp-temporary-data";

/// What the user has given.
#[derive(Clone)]
pub(crate) struct AppSource {
    /// An image needs it only for static files.
    pub path: PathBuf,
    pub image: Option<String>,
    /// Where `image` comes from, unless a registry has it.
    pub own_image: Option<ImageSource>,
    pub settings: PlanSettings,
    pub process_flags: ProcessFlags,
    /// Whether the owner accepts losing what the app keeps in files.
    pub temporary_data: bool,
    /// Of the version that is replaced, if its settings are kept.
    pub previous_processes: AppProcesses,
    /// Of the app's variables.
    pub values: Vec<String>,
    /// What the same deployment reads for other purposes.
    pub used_files: UsedFiles,
    pub manifests: ManifestReader,
}

#[derive(Clone)]
pub(crate) struct Bundle {
    pub source: AppSource,
    pub plan: BuildPlan,
    /// The files that it was planned on.
    pub tree: FileTree,
    /// The plan's.
    pub app: App,
    pub processes: AppProcesses,
    /// May be `family:default`.
    pub kind: String,
    pub image: Option<String>,
    /// The large files of `image`, once it is uploaded.
    pub image_files: Option<Value>,
    /// The volumes that `image` declares, once it is uploaded.
    pub image_volumes: Vec<String>,
    /// A zip in base64.
    pub code: Option<String>,
    pub needs_build: bool,
    /// The build command, which is also stored as an annotation.
    pub build: Option<String>,
    /// What the node plans with. `None` if it does not plan.
    pub sent_settings: Option<PlanSettings>,
    /// The files in the zip, unless the user made it.
    pub files: Vec<String>,
    /// The paths that its imports were found at or looked for at.
    pub imported: Vec<PathBuf>,
    /// The names that `.gitignore` left out, as text.
    pub ignored: String,
    /// The refusal for a public app, if its files ask for a login.
    pub login: Option<String>,
    pub variable_files: VariableFiles,
    pub omissions: Vec<Omission>,
    /// Whether the app's variables turn cgo off.
    pub is_cgo_declined: bool,
    pub warnings: Vec<String>,
}

/// Whether `directory` holds an app that needs no settings, or else why not.
pub(crate) fn recognize(directory: &Path, manifests: ManifestReader) -> Result<(), PlanRefusal> {
    AppSource::new(directory, &Settings::default(), Vec::new(), Vec::new(), manifests).draft().map(drop)
}

impl AppSource {
    pub fn new(
        path: &Path,
        settings: &Settings,
        build_secrets: Vec<String>,
        values: Vec<String>,
        manifests: ManifestReader,
    ) -> Self {
        Self {
            path: path.to_owned(),
            image: settings.image.clone(),
            own_image: None,
            settings: settings.for_plan(build_secrets),
            process_flags: settings.processes.clone(),
            temporary_data: settings.temporary_data,
            previous_processes: AppProcesses::default(),
            values,
            used_files: Vec::new(),
            manifests,
        }
    }

    /// # Errors
    /// The cause and the next step.
    pub fn bundle(&self) -> Result<Bundle, String> {
        self.process_flags.check_names()?;
        let bundle = self.bundle_with(&|_, _| Ok(()))?;
        bundle.processes.check(&bundle.app)?;
        Ok(bundle)
    }

    /// `add_files` may add to the upload of a folder.
    pub fn bundle_with(
        &self,
        add_files: &dyn Fn(&BuildPlan, &mut Upload) -> Result<(), String>,
    ) -> Result<Bundle, String> {
        let folder = FileTree::folder(&self.path);
        if self.image.is_some() && self.settings.files.is_none() {
            let mut bundle = Bundle::new(self, self.draft()?, &folder);
            if self.is_from_path() {
                let filter = source::filter::Filter::of(&self.path).map_err(|error| error.to_string())?;
                bundle.find_omissions(&folder, &|name| filter.excludes_by_name(name));
            }
            return Ok(bundle);
        }
        if !self.path.is_dir() {
            return self.bundle_file();
        }
        let draft = self.draft()?;
        let mut upload = self.select(&draft)?;
        add_files(&draft, &mut upload)?;
        let mut imports =
            if self.image.is_none() { AppImports::resolve(&self.path, &draft)? } else { AppImports::default() };
        let code = upload.zip()?;
        upload.check_needed(&draft.needed)?;
        // The entry at the top of such an upload is not the one that was given.
        let mut in_project = self.clone();
        (in_project.settings.entry, in_project.settings.kind) =
            (None, self.settings.kind.clone().or(Some(draft.language.clone())));
        let mut bundle = match imports.pack(&upload, &draft, &in_project.settings)? {
            Some(PackedApp { code, tree, plan }) => {
                Bundle { code: Some(code), ..Bundle::new(&in_project, plan, &tree) }
            }
            None if draft.needs_build() => self.plan_as_node(draft, &upload.tree())?,
            None => Bundle::new(self, draft, &folder),
        };
        bundle.code.get_or_insert(code);
        bundle.warnings.extend(imports.warnings);
        bundle.imported = imports.watched;
        bundle.login = site_rules::login_in_folder(&bundle.app, &self.path, upload.directories())?;
        bundle.files = upload.files.into_keys().collect();
        bundle.ignored = upload::some(upload.ignored);
        bundle.warnings.extend(upload.warnings);
        bundle.warnings.extend(bundle.lost_volumes());
        let regular_files = folder.only_files(bundle.files.iter().filter(|name| !self.path.join(name).is_symlink()));
        let filter = source::filter::Filter::of(&self.path).map_err(|error| error.to_string())?;
        let is_excluded = |name: &str| filter.excludes_by_name(name);
        bundle.find_omissions(&folder, &is_excluded);
        bundle.warnings.extend(site_rules::check(&folder, &regular_files, &bundle.plan, is_excluded)?);
        if self.image.is_none() {
            bundle.variable_files = VariableFiles::of_app(&self.path, &bundle.plan, &bundle.files);
        }
        if let Some(command) = bundle.plan.command().filter(|_| self.image.is_none()) {
            bundle.check_program(&folder, command)?;
        }
        for process in bundle.plan.processes.iter().filter(|_| self.image.is_none()) {
            let problem = bundle.check_program(&folder, &process.command).err();
            bundle.warnings.extend(problem);
        }
        if let Some(site) = bundle.plan.static_files().filter(|_| bundle.is_detected_site()) {
            let files = [bundle.files.as_slice(), upload.server_source.as_slice()].concat();
            whisp_plan::check_detected_site(&folder, &site.dir, &files)?;
        }
        Ok(bundle)
    }

    /// The plan of the whole folder. It names the ignored files that the app needs, such as a site that was built here.
    fn draft(&self) -> Result<BuildPlan, PlanRefusal> {
        if let Some(image) = &self.own_image {
            return Ok(own_image::plan(image, &self.settings)?);
        }
        if let Some(image) = &self.image {
            return whisp_plan::plan_image(image, &self.settings);
        }
        let folder = FileTree::folder(&self.path);
        whisp_plan::plan_app(&folder, &self.settings).or_else(|refusal| {
            // The cause may be a file that is not uploaded.
            let Ok(upload) = upload::select(&self.path, &UploadScope::default(), self.manifests) else {
                return Err(refusal);
            };
            let has_ignored_site = upload.ignored.iter().any(|name| folder.has(&join(name, INDEX)));
            let plan = whisp_plan::plan_app(&upload.tree(), &self.settings).ok();
            plan.filter(|plan| !(has_ignored_site && is_finished_site(plan))).ok_or(refusal)
        })
    }

    fn select(&self, plan: &BuildPlan) -> Result<Upload, String> {
        let is_only_served = self.image.is_some() || is_finished_site(plan);
        // A site's build may copy any file into its output.
        let is_built = plan.form() == Some(Form::Static) && !is_only_served;
        let served = if is_built { Some(".") } else { plan.static_files().map(|files| files.dir.as_str()) };
        let commands = plan.commands().chain(plan.build_command.as_deref()).map(str::to_owned);
        let values: Vec<String> = self.values.iter().cloned().chain(commands).collect();
        let (needed, excluded, used_files) = (&plan.needed, &plan.excluded, &self.used_files);
        upload::select(
            &self.path,
            &UploadScope { needed, excluded, served, is_only_served, is_built, values: &values, used_files },
            self.manifests,
        )
    }

    /// Plans on the `uploaded` files, as the node will.
    fn plan_as_node(&self, mut draft: BuildPlan, uploaded: &FileTree) -> Result<Bundle, String> {
        let is_same = |plan: &BuildPlan| {
            plan.app == draft.app
                && plan.processes == draft.processes
                && plan.language == draft.language
                && plan.local_build == draft.local_build
        };
        if let Some(plan) = whisp_plan::plan_app(uploaded, &self.settings).ok().filter(is_same) {
            return Ok(Bundle::new(self, plan, uploaded));
        }
        // An ignored file, such as wrangler.toml, has said how the app starts. The node learns that from the annotations.
        let mut source = self.clone();
        source.settings.kind.get_or_insert(draft.language.clone());
        if !uploaded.has("Procfile") {
            let declared = processes::planned(&draft);
            (source.settings.release, source.settings.workers) = (declared.release, declared.workers);
        }
        let settings = PlanSettings { app: draft.app.clone(), ..source.settings.clone() };
        match (whisp_plan::plan(uploaded, &settings), draft.local_build.take()) {
            (Ok(plan), _) => Ok(Bundle::new(&source, BuildPlan { reasons: draft.reasons, ..plan }, uploaded)),
            (Err(_), Some(target)) => {
                let required_because = Some("a part of its source is not uploaded".to_owned());
                let local_build = Some(LocalBuild { required_because, ..target });
                let BuildPlan { language, app, reasons, processes, warnings, .. } = draft;
                let plan =
                    BuildPlan { language, app, reasons, processes, warnings, local_build, ..BuildPlan::default() };
                Ok(Bundle::new(self, plan, uploaded))
            }
            (Err(refusal), None) => Err(format!("without the ignored files, {refusal}")),
        }
    }

    fn bundle_file(&self) -> Result<Bundle, String> {
        let path = &self.path;
        if !path.exists() {
            return Err(format!("there is no folder or file `{}`; check the path", path.display()));
        }
        let directory = Path::new(".").join(path.parent().unwrap_or(path));
        let (beside, name) = (FileTree::folder(&directory), path.file_name().unwrap_or_default().to_string_lossy());
        // With another kind, a jar is unpacked like any zip file.
        let is_jar = has_extension(&name, &["jar"]) && self.settings.family().is_none_or(|family| family == "java");
        if self.image.is_none() && (is_jar || beside.is_elf(&name)) {
            let plan = whisp_plan::plan_single_file(&beside, &name, &self.settings)?;
            let bundle = Bundle::new(self, plan, &beside.only_files([&*name]));
            let mut upload = Upload::default();
            upload.add_file(path, &name)?;
            return Ok(Bundle { code: Some(upload.zip()?), files: vec![name.into_owned()], ..bundle });
        }
        let code = source::load(path).map_err(|error| error.to_string())?;
        let Some(tree) = build::zip_tree(&code.text) else {
            return Err(format!(
                "`{name}` is neither a folder, a Linux executable, a jar nor a zip file; name its folder instead"
            ));
        };
        let plan = if self.image.is_some() { self.draft()? } else { whisp_plan::plan_archive(&tree, &self.settings)? };
        let mut bundle = Bundle { code: Some(code.text), ..Bundle::new(self, plan, &tree) };
        let ignore_file = tree.read(source::IGNORE_FILE).unwrap_or_default();
        let is_excluded = |name: &str| ignore_file.lines().any(|line| line.trim() == name);
        bundle.find_omissions(&tree, &is_excluded);
        bundle.warnings.extend(site_rules::check(&tree, &tree, &bundle.plan, is_excluded)?);
        bundle.login = site_rules::login_in_archive(&bundle.app, &tree);
        bundle.plan.static_files().map_or(Ok(()), |site| upload::check_archive(&tree, &site.dir, self.manifests))?;
        Ok(bundle)
    }
}

fn is_finished_site(plan: &BuildPlan) -> bool {
    plan.form() == Some(Form::Static) && !plan.needs_build()
}

/// The path and the first bytes of the program that `command` starts, if it is a file of `tree`.
pub(crate) fn own_program(tree: &FileTree, command: &str) -> Option<(String, Vec<u8>)> {
    let program = Some(shell::program(command)).filter(|program| program.contains('/'))?;
    Some((normalized(program), tree.head(program, native::HEAD_BYTES)?))
}

impl Bundle {
    fn new(source: &AppSource, mut plan: BuildPlan, tree: &FileTree) -> Self {
        let (kind, image) = match (plan.language.as_str(), &source.settings.kind) {
            ("nodejs" | "python", Some(kind)) if kind.contains(':') => (kind.clone(), None),
            (language @ ("nodejs" | "python"), _) => (format!("{language}:default"), None),
            _ => ("blackbox".to_owned(), Some(source.image.as_deref().unwrap_or(NATIVE_IMAGE).to_owned())),
        };
        let needs_build = plan.needs_build();
        // Without a command, a host that gets no plan runs the `build` script.
        let package = || serde_json::from_str::<Value>(&tree.read("package.json")?).ok();
        let has_script =
            needs_build && plan.language == "nodejs" && package().is_some_and(|it| it["scripts"]["build"].is_string());
        let idle_work = if source.is_from_path() { whisp_plan::work_between_requests(tree, &plan) } else { None };
        let processes = source.process_flags.resolve(&plan, &source.previous_processes, idle_work.is_some());
        plan.reasons.extend(idle_work.filter(|_| processes.always_on));
        Self {
            source: source.clone(),
            app: plan.app.clone().expect("the plan of an app has one"),
            processes,
            kind,
            image,
            tree: tree.clone(),
            image_files: None,
            image_volumes: Vec::new(),
            code: None,
            needs_build,
            build: plan.build_command.clone().or_else(|| has_script.then(|| NO_BUILD.to_owned())),
            sent_settings: needs_build.then(|| PlanSettings { host_skips_build: false, ..source.settings.clone() }),
            files: Vec::new(),
            imported: Vec::new(),
            ignored: String::new(),
            login: None,
            variable_files: VariableFiles::default(),
            omissions: Vec::new(),
            is_cgo_declined: false,
            warnings: plan.warnings.clone(),
            plan,
        }
    }

    fn find_omissions(&mut self, project: &FileTree, is_excluded: &dyn Fn(&str) -> bool) {
        let declarations = Declarations { project, plan: &self.plan, settings: &self.source.settings, is_excluded };
        self.omissions = match &self.source.image {
            None => declarations.omissions(),
            Some(_) if self.source.is_from_path() => declarations.omissions_of_image(),
            Some(_) => Vec::new(),
        };
    }

    /// Fails if `command` starts a file of the folder that the container could not run.
    fn check_program(&self, folder: &FileTree, command: &str) -> Result<(), String> {
        let Some((name, head)) = own_program(folder, command) else { return Ok(()) };
        match native::foreign_system(&head) {
            // The build may replace it.
            Some(_) if self.needs_build || self.plan.local_build.is_some() => Ok(()),
            Some(system) => Err(format!("`{name}` was built for {system}; build it for Linux")),
            None if source::is_executable(&self.source.path, &name, &head) => Ok(()),
            None => Err(format!("`{name}` is not executable; start it with a line such as `#!/bin/sh`")),
        }
    }

    /// Whether it is a static site although the user has not said so. It must then have no sign of a server.
    pub fn is_detected_site(&self) -> bool {
        self.plan.is_detected_site(&self.source.settings)
    }

    /// Applies the app's `variables`. It removes the warnings that they make untrue, and the stickiness that came with those.
    pub fn with_variables(mut self, variables: &sqlite::Variables) -> Self {
        self.is_cgo_declined = variables.get("CGO_ENABLED").is_some_and(|value| value.as_deref() == Some("0"));
        let loses_data = |bundle: &Self| bundle.warnings.iter().any(|warning| is_data_loss(warning));
        let has_volumes = loses_data(&self);
        sqlite::remove_false_warning(&FileTree::folder(&self.source.path), variables, &mut self.warnings);
        let reason = self.plan.reasons.iter().position(|reason| reason == sqlite::STICKY_FOR_FILES);
        if let Some(reason) = reason.filter(|_| has_volumes && !loses_data(&self)) {
            self.plan.reasons.remove(reason);
            self.app.sticky = false;
            self.plan.app = Some(self.app.clone());
            // The node plans without the variables, and must arrive at the same app.
            self.sent_settings.iter_mut().chain([&mut self.source.settings]).for_each(|it| it.no_sticky = true);
        }
        self
    }

    /// Whether it answers requests.
    pub fn has_web(&self) -> bool {
        !self.app.no_web
    }

    /// Fails if a mistake in the Procfile could otherwise take down the site of the app with the `stored` annotations.
    pub fn check_keeps_web(&self, stored: &Map<String, Value>) -> Result<(), String> {
        let had_web = stored.get(ANNOTATION).is_some_and(|app| app["noWeb"] != true);
        if had_web && !self.has_web() && !self.source.settings.no_web {
            return Err(
                "the Procfile has no line `web: COMMAND`; add one, or stop serving requests with --no-web".to_owned()
            );
        }
        Ok(())
    }

    /// Fails if the app asks for a login, and would have none with this `access`.
    pub fn check_access(&self, access: AppAccess) -> Result<(), String> {
        self.login.clone().filter(|_| access == AppAccess::Public).map_or(Ok(()), Err)
    }

    /// Why the app has this form. It continues "because ...".
    pub fn reason(&self) -> String {
        self.plan.reasons.join(", and ")
    }

    /// Its form, and why.
    pub fn detected(&self) -> String {
        format!("{}, because {}", describe::app(self), self.reason())
    }

    /// Fails, or returns a warning, if a static site is given what only a container uses. A build reads variables.
    pub fn check_use(&self, has_limits: bool, has_variables: bool) -> Result<Option<String>, String> {
        let unused = match self.app.form {
            Form::Static if has_limits => "limits or min-warm",
            Form::Static if has_variables && !self.needs_build => "environment variables",
            _ => return Ok(None),
        };
        let message = format!("a static site runs no container, so it takes no {unused}");
        // Release 0.3 ran some of these projects with their development servers, and their flags must keep working.
        if self.needs_build && self.source.settings.form.is_none() { Ok(Some(message)) } else { Err(message) }
    }

    pub fn build_request(&self, no_cache: bool) -> BuildRequest {
        if !self.needs_build {
            return BuildRequest::new(BuildNeed::Nothing);
        }
        BuildRequest {
            no_cache,
            has_secrets: !self.source.settings.build_secrets.is_empty(),
            // The node repeats those of the plan, including any that were removed as untrue.
            shown_warnings: [self.warnings.as_slice(), &self.plan.warnings].concat(),
            ..BuildRequest::new(BuildNeed::Compilation)
        }
    }

    pub fn annotations(&self) -> Map<String, Value> {
        let build = self.build.as_ref().filter(|_| self.image.is_none()).map(|command| json!({ "command": command }));
        let settings = self.sent_settings.as_ref().map(|settings| json!(settings));
        let processes = processes::annotation(&self.processes);
        let dockerfile = self.source.own_image.as_ref().and_then(ImageSource::build);
        let all = [
            (ANNOTATION, Some(json!(self.app))),
            (BUILD_ANNOTATION, build),
            (PLAN_ANNOTATION, settings),
            (PROCESSES_ANNOTATION, processes),
            (CHOICE_ANNOTATION, dockerfile.map(|build| json!(build.choice))),
            (FILES_ANNOTATION, self.image_files.clone()),
            (TEMPORARY_DATA, self.source.temporary_data.then_some(Value::Bool(true))),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }

    /// The annotations that this version must not inherit from an earlier one.
    pub fn absent_annotations(&self) -> Vec<&'static str> {
        let present = self.annotations();
        [BUILD_ANNOTATION, PLAN_ANNOTATION, PROCESSES_ANNOTATION, CHOICE_ANNOTATION, TEMPORARY_DATA]
            .into_iter()
            .filter(|key| !present.contains_key(*key))
            .collect()
    }

    pub fn exec(&self) -> Value {
        let members = [("kind", Some(&self.kind)), ("image", self.image.as_ref()), ("code", self.code.as_ref())];
        members.into_iter().filter_map(|(member, text)| Some((member, text?.as_str()))).collect()
    }
}
