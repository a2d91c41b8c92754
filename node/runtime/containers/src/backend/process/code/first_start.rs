//! Installs the dependencies that an archive lists but lacks, if it was stored without a build.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rustix::pipe::PipeFlags;
use sha2::{Digest, Sha256};
use whisp_base::task;
use whisp_jobs::{JobRequest, SOURCE_ENTRY, StepEnvironment, archive::Format};
use whisp_plan::{BuildPlan, FileTree, PlanSettings, ToolchainNeed, VersionRange};

use super::{JobError, Jobs, Launcher};
use crate::backend::{
    process::{
        builds::BuildLog,
        cache::{Cache, FillError, Layer},
    },
    toolchains::ToolchainRequest,
};

const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How much of a failed installation's output goes into an activation's logs.
const MAX_LOGGED_BYTES: usize = 8 << 10;

/// The layer with the packages that `code` lists, if it lacks any.
pub(super) async fn dependencies(
    cache: &Arc<Cache>,
    jobs: &Arc<Jobs>,
    code: &Arc<Layer>,
    launcher: &Launcher,
    hash: &str,
    namespace: &str,
) -> Result<Option<Arc<Layer>>, FillError> {
    let (Launcher::Node(interpreter) | Launcher::Python(interpreter)) = launcher else { return Ok(None) };
    // Installation runs the archive's own build scripts, so its result is never shared between namespaces.
    let digest = Sha256::digest(format!("{hash}\0{namespace}\0{}", interpreter.program.display()));
    // The prefix makes the layer obsolete together with its archive.
    let key = format!("{hash}.{}r", hex::encode(digest));
    if let Some(known) = cache.get(&key) {
        return known.await.map(Some);
    }
    let (root, kind) = (code.path().to_owned(), interpreter.kind.clone());
    let planned = task::blocking(move || plan(&root, kind)).await;
    let Some(plan) = planned.map_err(FillError::failed)? else { return Ok(None) };
    let (jobs, code, kind) = (Arc::clone(jobs), Arc::clone(code), interpreter.kind.clone());
    cache.fill(&key, move |into| async move { install(&jobs, &code, &kind, plan, into).await }).await.map(Some)
}

fn plan(root: &Path, kind: String) -> Option<BuildPlan> {
    if root.join(SOURCE_ENTRY).symlink_metadata().is_ok() {
        return None;
    }
    let settings = PlanSettings { kind: Some(kind), ..PlanSettings::default() };
    whisp_plan::missing_at_start(&FileTree::folder_without_links(root), &settings)
}

async fn install(jobs: &Jobs, code: &Arc<Layer>, kind: &str, plan: BuildPlan, into: PathBuf) -> Result<(), FillError> {
    let _permit = jobs.install_permits.acquire().await.map_err(FillError::failed)?;
    let environment = host_environment(jobs, kind, &plan).await?;
    let request = JobRequest::InstallMissing { plan: Box::new(plan), environment: Box::new(environment) };
    let sandbox = jobs.sandbox_above(std::slice::from_ref(code), "install").await?;
    let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(FillError::failed)?;
    let mut log = BuildLog::default();
    let installing = tokio::time::timeout(INSTALL_TIMEOUT, jobs.run(sandbox, &request, Bytes::new(), writer, &mut log));
    let (installed, unpacked) = tokio::join!(installing, jobs.unpack_from(Format::TarGz, reader, into));
    match installed.unwrap_or(Err(JobError::TimedOut(INSTALL_TIMEOUT))) {
        Ok(()) => unpacked,
        Err(JobError::ReaderGone) if unpacked.is_err() => unpacked,
        Err(JobError::Platform(cause)) => Err(FillError::Failed(cause)),
        Err(shortage @ JobError::MachineOutOfMemory) => Err(FillError::Unavailable(shortage.to_string())),
        Err(cause) => {
            let output = format!("{}\n{cause}", log.last_lines().join("\n"));
            let start = output.ceil_char_boundary(output.len().saturating_sub(MAX_LOGGED_BYTES));
            Err(FillError::Refused(output[start..].to_owned()))
        }
    }
}

/// The container already runs the interpreter of `kind`, whatever version the project declares.
async fn host_environment(jobs: &Jobs, kind: &str, plan: &BuildPlan) -> Result<StepEnvironment, FillError> {
    let any_version = |need: &ToolchainNeed| ToolchainNeed { range: VersionRange::Any, ..need.clone() };
    let needs: Vec<_> = plan.toolchains.iter().map(any_version).collect();
    let request = ToolchainRequest { needs: &needs, kind, previous: &[], host_only: true };
    let resolved = jobs.toolchains.resolve(request, &|_: &str| {}).await;
    Ok(jobs.environment(&resolved.map_err(|error| FillError::Refused(error.to_string()))?.set))
}
