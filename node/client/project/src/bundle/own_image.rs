//! Apps whose image the client uploads. They are planned like any image, and the image is built last.

use protocol::app::{Form, NATIVE_IMAGE};
use whisp_client::image::{Image, ImageSource, UNBUILT_IMAGE};
use whisp_plan::{BuildPlan, FileTree, PlanSettings, recipe};

use super::{AppSource, Bundle};

pub(super) fn plan(image: &ImageSource, settings: &PlanSettings) -> Result<BuildPlan, String> {
    let mut plan = whisp_plan::plan_image(UNBUILT_IMAGE, settings)?;
    // Most images are written for one container, and keep sessions or a generated key in it.
    if let Some(app) = plan.app.as_mut().filter(|app| !app.no_web) {
        app.sticky = !settings.no_sticky;
    }
    let Some(build) = image.build() else { return Ok(plan) };
    plan.reasons = vec!["a Dockerfile is chosen".to_owned()];
    plan.warnings.extend(volume_warning(image, &[]));
    let procfile = FileTree::folder(&build.folder).read("Procfile").unwrap_or_default();
    let names = procfile.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    for name in names.filter(|name| *name != "web" && !name.starts_with('#') && !settings.decides_process(name)) {
        plan.warnings.push(format!("an image does not run the Procfile's `{name}`; add it with --release or --worker"));
    }
    Ok(plan)
}

fn volume_warning(image: &ImageSource, of_config: &[String]) -> Option<String> {
    match image.build() {
        Some(build) => {
            recipe::volume_warning(&FileTree::folder(&build.folder), Some(&build.relative_file()), of_config)
        }
        None => recipe::volume_warning(&FileTree::empty(), None, of_config),
    }
}

impl AppSource {
    pub fn with_own_image(mut self, image: Option<ImageSource>) -> Self {
        let Some(image) = image else { return self };
        if let Some(build) = image.build() {
            self.path.clone_from(&build.folder);
        }
        Self { image: Some(UNBUILT_IMAGE.to_owned()), own_image: Some(image), ..self }
    }

    /// Whether the app is made from the files at [`Self::path`].
    pub fn is_from_path(&self) -> bool {
        self.image.is_none() || matches!(self.own_image, Some(ImageSource::Dockerfile(_)))
    }
}

impl Bundle {
    pub fn with_image(&self, image: Image) -> Self {
        let mut bundle = Self { image: Some(image.name), image_files: Some(image.files), ..self.clone() };
        // The base image may declare further volumes.
        let warning = self.source.own_image.as_ref().and_then(|source| volume_warning(source, &image.volumes));
        bundle.warnings.extend(warning.filter(|warning| !self.warnings.contains(warning)));
        bundle.image_volumes = image.volumes;
        bundle
    }

    /// The warning of the volumes that a source folder declares.
    pub(super) fn lost_volumes(&self) -> Option<String> {
        recipe::volume_warning(&self.source_tree().filter(|_| self.app.form != Form::Static)?, None, &[])
    }

    pub fn source_tree(&self) -> Option<FileTree> {
        let is_source = self.image.as_deref().is_none_or(|image| image == NATIVE_IMAGE) && self.source.path.is_dir();
        is_source.then(|| FileTree::folder(&self.source.path))
    }
}
