//! Adapts a bundle to a host that cannot build, and compiles the Go programs that a host cannot.

use std::sync::Arc;

use tempfile::TempDir;
use whisp_client::{
    build::{self, BuildSupport},
    source::native,
};
use whisp_plan::{BuildPlan, StepOperation, VersionRange};

use super::local_go;
use crate::bundle::{AppSource, Bundle, own_program, upload::Upload};

impl Bundle {
    /// The bundle that the host gets, which is usually this one.
    ///
    /// # Errors
    /// The cause and the next step.
    pub fn fit(self: Arc<Self>, support: &BuildSupport) -> Result<Arc<Self>, String> {
        let mut bundle = self.fit_build(support)?;
        let of_programs = build::check_programs(support, &bundle.plan.programs)?;
        for warning in of_programs.into_iter().chain(bundle.architecture_warning(support)) {
            Arc::make_mut(&mut bundle).warnings.push(warning);
        }
        Ok(bundle)
    }

    /// Not an error, because the node may have an emulator.
    fn architecture_warning(&self, support: &BuildSupport) -> Option<String> {
        let wanted = support.architecture.as_deref()?;
        let command = self.plan.command().filter(|_| !self.needs_build && self.source.image.is_none())?;
        let (name, head) = own_program(&build::zip_tree(self.code.as_ref()?)?, command)?;
        let actual = native::architecture(&head).filter(|actual| *actual != wanted)?;
        Some(format!("`{name}` was built for {actual}, but the host's processor is {wanted}; build it for that"))
    }

    fn fit_build(self: Arc<Self>, support: &BuildSupport) -> Result<Arc<Self>, String> {
        let host_builds = support.obstacle.is_none();
        if let Some(target) = &self.plan.local_build {
            let reason = match &target.required_because {
                Some(reason) => Some(reason.clone()),
                None if !host_builds => Some("the host cannot compile Go".to_owned()),
                None if self.can_compile_here() => local_go::dependence(&self.source.path, target),
                None => None,
            };
            if let Some(reason) = reason {
                let compiled = self.compiled_here(support);
                let mut bundle =
                    compiled.map_err(|cause| format!("the program is compiled here, because {reason}: {cause}"))?;
                bundle.plan.reasons.push(format!("it is compiled here, as {reason}"));
                return Ok(Arc::new(bundle));
            }
        }
        if host_builds || !self.needs_build {
            return Ok(self);
        }
        self.without_plan().map(Arc::new)
    }

    /// Whether it is a Go program that the local `go` could compile in the host's place.
    pub fn can_compile_here(&self) -> bool {
        self.needs_build && self.plan.local_build.is_some() && self.needs_only_go() && local_go::is_installed()
    }

    fn needs_only_go(&self) -> bool {
        let AppSource { path, settings, .. } = &self.source;
        path.is_dir() && settings.build.is_none() && settings.build_secrets.is_empty()
    }

    /// The Go program with its executable, and without a build.
    pub fn compiled_here(&self, support: &BuildSupport) -> Result<Self, String> {
        if !self.needs_only_go() {
            return Err("that takes a folder, and neither --build nor --build-secret".to_owned());
        }
        let scratch = TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        let of_programs = self.plan.programs.do_without("The host does not build this app.")?;
        let (folder, architecture) = (&self.source.path, support.architecture.as_deref());
        let mut bundle = self.source_without_host_build().bundle_with(&|plan, upload| {
            let target = plan.local_build.as_ref().ok_or("the folder has no Go program")?;
            for (index, (path, package)) in target.packages.iter().enumerate() {
                let executable = scratch.path().join(index.to_string());
                if !self.is_cgo_declined {
                    local_go::check_without_cgo(folder, package, architecture)?;
                }
                local_go::compile(folder, package, architecture, &executable)?;
                upload.add_file(&executable, path)?;
            }
            Ok(())
        })?;
        bundle.warnings.extend(of_programs);
        Ok(Self { needs_build: false, build: None, sent_settings: None, ..bundle })
    }

    /// The warnings that `earlier` lacks.
    pub fn warnings_beyond(&self, earlier: &Self) -> Vec<String> {
        self.warnings.iter().filter(|warning| !earlier.warnings.contains(warning)).cloned().collect()
    }

    fn source_without_host_build(&self) -> AppSource {
        let mut source = self.source.clone();
        source.settings.host_skips_build = true;
        source
    }

    /// For a host that at most installs the dependencies of Node.js and Python by its own rules, and runs one command.
    fn without_plan(&self) -> Result<Self, String> {
        let mut bundle = self.source_without_host_build().bundle_with(&add_generated_requirements)?;
        let plan = &bundle.plan;
        let mut steps = plan.install.steps.iter().chain(&plan.build);
        let runs_commands = steps.any(|step| matches!(step.operation, StepOperation::Run { .. }));
        let is_given = |tool: &str| tool == plan.language && self.source.settings.kind_version().is_some();
        let declared =
            plan.toolchains.iter().filter(|need| need.range != VersionRange::Any && !is_given(need.tool.as_str()));
        for need in declared.filter(|need| need.at_runtime || need.tool.as_str() == plan.language) {
            let (tool, range, reason) = (need.tool.as_str(), &need.range, &need.reason);
            bundle.warnings.push(format!(
                "this host does not choose versions, so it may not use {tool} {range}, although {reason}"
            ));
        }
        bundle.needs_build = runs_commands || !self.source.settings.build_secrets.is_empty();
        bundle.build.take_if(|_| !runs_commands);
        bundle.sent_settings = None;
        Ok(bundle)
    }
}

/// For a Python app that lists no dependencies.
fn add_generated_requirements(plan: &BuildPlan, upload: &mut Upload) -> Result<(), String> {
    plan.generated_requirements.clone().map_or(Ok(()), |text| upload.add_text("requirements.txt", text))
}
