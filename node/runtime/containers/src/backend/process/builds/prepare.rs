//! The part of a build that runs none of the project's code: it plans, and resolves the toolchains.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::{ByteSize, toolchain::PinnedToolchain};
use serde_json::{Value, json};
use whisp_base::task::boxed;
use whisp_jobs::{JobRequest, PlannedSource, SourceForm, StepEnvironment};
use whisp_plan::{BuildPlan, PlanRefusal, PlanSettings};

use super::{BuildError, BuildLog, BuildPermit, Builder, JobError, large_files::Source};
use crate::{
    backend::toolchains::{ProgramsRequest, ToolchainRequest, ToolchainSet},
    built::FileOffer,
};

const MAX_PLAN: ByteSize = ByteSize::mib(16);

/// It has secrets, and therefore no `Debug`.
pub struct BuildRequest {
    pub kind: String,
    pub source: Bytes,
    /// Those of the source.
    pub files: FileOffer,
    /// `None` if the source runs as it is, and needs only the toolchain of its kind.
    pub form: Option<SourceForm>,
    pub settings: PlanSettings,
    /// The action's variables and the build's secrets.
    pub variables: BTreeMap<String, String>,
    /// Those of the version that is replaced, which stay as long as they satisfy the project.
    pub previous_toolchains: Vec<PinnedToolchain>,
}

pub struct PreparedBuild {
    pub plan: BuildPlan,
    /// They stay installed while this is held.
    pub toolchains: ToolchainSet,
    pub(super) source: Bytes,
    pub(super) files: FileOffer,
    pub(super) form: Option<SourceForm>,
    pub(super) environment: StepEnvironment,
    inputs_digest: String,
}

impl PreparedBuild {
    /// Everything that determines the result of the install phase. It has secrets.
    pub fn install_inputs(&self) -> Value {
        let Self { plan, environment, .. } = self;
        json!({
            "files": self.inputs_digest,
            "steps": plan.install.steps.iter().map(|step| &step.operation).collect::<Vec<_>>(),
            "path": plan.path,
            "variables": [&plan.build_env, &environment.user_variables],
            "registries": environment.registries,
            "toolchains": self.toolchains.pins(),
            // The helper scripts belong to the release.
            "node": [env!("CARGO_PKG_VERSION"), std::env::consts::ARCH],
        })
    }

    /// Everything but the source that determines the output. It has secrets.
    pub fn build_inputs(&self) -> Value {
        json!({
            "install": self.install_inputs(),
            "steps": self.plan.build.iter().map(|step| &step.operation).collect::<Vec<_>>(),
            "form": self.form,
            "served": self.plan.app.as_ref().map(|app| &app.files),
        })
    }
}

impl Builder {
    /// Dropping the future ends the work, except for the installation of a toolchain.
    ///
    /// # Errors
    /// If the project has no plan, or a toolchain is not available.
    #[boxed]
    pub async fn prepare(
        &self,
        permit: &BuildPermit,
        request: &BuildRequest,
        log: &mut BuildLog,
    ) -> Result<PreparedBuild, BuildError> {
        let planned = self.in_time(permit, self.plan(request, log)).await.flatten();
        let PlannedSource { plan, inputs_digest } = planned.map_err(|error| self.failure(&error, log))?;
        log.warn(plan.warnings.clone()).await;

        let wanted = ToolchainRequest {
            needs: &plan.toolchains,
            kind: &request.kind,
            previous: &request.previous_toolchains,
            host_only: false,
        };
        let progress = |line: &str| log.progress(line);
        let programs = ProgramsRequest {
            programs: &plan.programs,
            previous: &request.previous_toolchains,
            at_runtime: plan.form() != Some(protocol::app::Form::Static),
        };
        let resolving = async {
            let mut resolved = self.jobs.toolchains.resolve(wanted, &progress).await?;
            self.jobs.toolchains.add_programs(programs, &mut resolved, &progress).await.map(|()| resolved)
        };
        let resolved = tokio::select! {
            resolved = self.in_time(permit, resolving) => resolved,
            never = self.jobs.guard.keep_room() => match never {},
        };
        let resolved = resolved.map_err(|error| self.failure(&error, log))?.map_err(BuildError::Toolchain)?;
        log.warn(resolved.warnings).await;

        let (source, form) = (request.source.clone(), request.form.clone());
        let environment =
            StepEnvironment { user_variables: request.variables.clone(), ..self.jobs.environment(&resolved.set) };
        Ok(PreparedBuild {
            files: request.files.clone(),
            plan,
            toolchains: resolved.set,
            source,
            form,
            environment,
            inputs_digest,
        })
    }

    async fn plan(&self, request: &BuildRequest, log: &mut BuildLog) -> Result<PlannedSource, JobError> {
        let Some(form) = request.form.clone() else {
            return Ok(PlannedSource { plan: BuildPlan::for_script(&request.settings), inputs_digest: String::new() });
        };
        let source = Source::load(&self.jobs, request.source.clone(), &request.files).await?;
        let sandbox = source.sandbox(&self.jobs, "plan").await?;
        let job = JobRequest::Plan { source: form, settings: Box::new(request.settings.clone()) };
        let result = self.result_of(sandbox, job, source.code.clone(), MAX_PLAN.bytes(), log).await?;
        let planned: Result<PlannedSource, PlanRefusal> =
            serde_json::from_slice(&result).map_err(JobError::platform)?;
        planned.map_err(|refusal| JobError::Failed(refusal.message))
    }
}
