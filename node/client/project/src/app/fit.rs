//! Adapts a bundle to a host that cannot execute its plan: one without builds, of release 0.3 or below feature level 4.

use std::sync::Arc;

use protocol::app::processes::AppProcesses;
use tempfile::TempDir;
use whisp_client::{
    build::{self, BuildSupport},
    source::native,
};
use whisp_plan::{BuildPlan, DeclaredProcess, StepOperation, VersionRange};

use super::{
    bundle::{AppSource, Bundle, own_program},
    local_go,
    rollout::UNSUPPORTED,
    site_rules,
    upload::Upload,
};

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
        // Processes came with the same feature level as toolchains.
        if support.toolchains {
            return Ok(bundle);
        }
        let mut bundle = Arc::unwrap_or_clone(bundle).without_processes()?;
        if bundle.app.files.is_some() {
            bundle.warnings.extend(site_rules::old_nodes_warning(&bundle.files));
        }
        Ok(Arc::new(bundle))
    }

    /// Not an error, because the node may have an emulator.
    fn architecture_warning(&self, support: &BuildSupport) -> Option<String> {
        let wanted = support.architecture.as_deref()?;
        let command = self.plan.command().filter(|_| !self.needs_build && self.source.image.is_none())?;
        let (name, head) = own_program(&build::zip_tree(self.code.as_ref()?)?, command)?;
        let actual = native::architecture(&head).filter(|actual| *actual != wanted)?;
        Some(format!("`{name}` was built for {actual}, but the host's processor is {wanted}; build it for that"))
    }

    fn without_processes(mut self) -> Result<Self, String> {
        if !self.has_web() {
            return Err(format!("an app without a web process {UNSUPPORTED}"));
        }
        if let Some(flag) = self.source.process_flags.first_given() {
            return Err(format!("the setting {flag} {UNSUPPORTED}"));
        }
        if self.processes.release.is_some() {
            return Err(format!("the Procfile's `release` line {UNSUPPORTED}; --no-release deploys without it"));
        }
        for DeclaredProcess { name, .. } in self.plan.processes.drain(..) {
            self.warnings.push(format!("the Procfile's `{name}` process is not run, because it {UNSUPPORTED}"));
        }
        Ok(Self { processes: AppProcesses::default(), ..self })
    }

    fn fit_build(self: Arc<Self>, support: &BuildSupport) -> Result<Arc<Self>, String> {
        let executes_plans = support.plans && support.obstacle.is_none();
        let is_current = executes_plans && support.toolchains;
        if let Some(target) = &self.plan.local_build {
            let reason = match &target.required_because {
                Some(reason) => Some(reason.clone()),
                None if !is_current => Some("the host cannot compile Go".to_owned()),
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
        if is_current || !self.needs_build {
            return Ok(self);
        }
        let bundle = if executes_plans { self.source_for_old_nodes().bundle()? } else { self.without_plan(support)? };
        Ok(Arc::new(bundle))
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
        let mut bundle = self.source_for_old_nodes().bundle_with(&|plan, upload| {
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

    fn source_for_old_nodes(&self) -> AppSource {
        let mut source = self.source.clone();
        source.settings.for_old_nodes = true;
        source
    }

    /// For a host that at most installs the dependencies of Node.js and Python by its own rules, and runs one command.
    fn without_plan(&self, support: &BuildSupport) -> Result<Self, String> {
        let mut bundle = self.source_for_old_nodes().bundle_with(&add_generated_requirements)?;
        let plan = &bundle.plan;
        let mut steps = plan.install.steps.iter().chain(&plan.build);
        let runs_commands = steps.any(|step| matches!(step.operation, StepOperation::Run { .. }));
        if runs_commands && bundle.image.is_some() && support.obstacle.is_none() {
            return Err(
                "this host builds only Node.js and Python; upgrade it to Whisp 0.4, or deploy what you have built"
                    .to_owned(),
            );
        }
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
    plan.old_node_requirements.clone().map_or(Ok(()), |text| upload.add_text("requirements.txt", text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::settings::Settings;

    #[test]
    fn an_older_host_is_sent_no_processes() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("Procfile"), "web: sh -c a\nmail: b").unwrap();
        let mut source = AppSource::new(folder.path(), &Settings::default(), Vec::new(), Vec::new());
        let fit = |source: &AppSource| Arc::new(source.bundle().unwrap()).fit(&BuildSupport::default());
        let fitted = fit(&source).unwrap();
        assert!(!fitted.annotations().contains_key("whisp-processes"));
        assert!(fitted.warnings.concat().contains("`mail` process is not run"));
        std::fs::write(folder.path().join("Procfile"), "web: sh -c a\nrelease: b").unwrap();
        assert!(fit(&source).err().unwrap().contains("--no-release"));
        source.process_flags.always_on = true;
        assert!(fit(&source).err().unwrap().contains("--always-on needs Whisp 0.4"));
    }
}
