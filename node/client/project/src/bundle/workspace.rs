//! An app whose folder is a part of a larger project.

use std::path::{Path, PathBuf};

use protocol::app::Form;
use whisp_client::{build, source::project};
use whisp_imports::{FunctionSource, ProjectUpload, Resolver};
use whisp_plan::{BuildPlan, FileTree, FunctionLayout, PlanSettings};

use super::upload::Upload;

/// What an app takes from the project around its folder.
#[derive(Default)]
pub(super) struct AppImports {
    upload: Option<ProjectUpload>,
    pub warnings: Vec<String>,
    pub watched: Vec<PathBuf>,
}

/// The upload of a fetch app together with its imports.
pub(super) struct PackedApp {
    /// A zip in base64.
    pub code: String,
    pub tree: FileTree,
    pub plan: BuildPlan,
}

impl AppImports {
    /// Only a fetch app gets its imports, and only if nothing else expects its folder at the top.
    ///
    /// # Errors
    /// If a registry would stand in for a private member of the workspace.
    pub fn resolve(folder: &Path, draft: &BuildPlan) -> Result<Self, String> {
        let (mut resolver, mut imports) = (Resolver::default(), Self::default());
        let is_only_handler =
            draft.build_command.is_none() && draft.static_files().is_none() && draft.processes.is_empty();
        let entry = draft
            .app
            .as_ref()
            .filter(|app| app.form == Form::Fetch && is_only_handler)
            .and_then(|app| app.entry.as_deref());
        if entry.is_some() {
            let source = FunctionSource { path: folder, kind: "nodejs", main: Some("default"), entry, base: folder };
            let resolution = resolver.resolve(source)?;
            imports = Self {
                upload: resolution.upload,
                warnings: resolution.warnings,
                watched: Vec::from_iter(resolution.watched),
            };
        }
        if let Some(member) = imports.upload.is_none().then(|| resolver.member_outside(folder)).flatten() {
            let problem =
                format!("{}, and choose the app with --entry, --command or --static", project::lacks_member(&member));
            if member.is_private {
                return Err(problem);
            }
            imports.warnings.push(problem);
        }
        Ok(imports)
    }

    /// `None` if the app needs only its folder, whose files `own` has.
    pub fn pack(
        &mut self,
        own: &Upload,
        draft: &BuildPlan,
        settings: &PlanSettings,
    ) -> Result<Option<PackedApp>, String> {
        let Some(upload) = self.upload.take() else { return Ok(None) };
        let code = project::pack(own.archive(), upload, &mut self.warnings).map_err(|error| error.to_string())?;
        self.warnings.extend(code.warnings);
        let code = code.text;
        let tree =
            build::zip_tree(&code).ok_or("the app and its imports exceed one upload; deploy the top of the project")?;
        if FunctionLayout::read(&tree)?.and_then(|layout| layout.installation).is_some_and(|dir| dir != ".") {
            return Err(
                "the app imports files from outside its package; make that a member of a workspace, or deploy the \
                        folder that has both"
                    .to_owned(),
            );
        }
        let entry = whisp_plan::javascript::entry_file(&tree, None);
        let app = draft.app.clone().map(|app| protocol::app::App { entry, ..app });
        let plan = whisp_plan::plan(&tree, &PlanSettings { app, ..settings.clone() })?;
        Ok(Some(PackedApp { code, tree, plan: BuildPlan { reasons: draft.reasons.clone(), ..plan } }))
    }
}
