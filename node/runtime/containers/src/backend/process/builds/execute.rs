//! Runs the steps of a plan, and packs the code and the dependency layer.

use bytes::Bytes;
use protocol::{ByteSize, built::DependencyLayer, large_file::CodeFile};
use sha2::{Digest, Sha256};
use whisp_base::task::{self, boxed};
use whisp_jobs::{JobRequest, LargeFileWork, LayerSelection, Work, exceeds_max_output, source_in};
use whisp_sandbox::Sandbox;

use super::{
    BuildError, BuildLog, BuildPermit, Builder, JobError, PreparedBuild, StoredLayer,
    installations::{InstallError, Installation},
    large_files::{Source, WrittenFile, absent_from},
};

/// The free space for which a build evicts cached files. Few outputs come near `builds.max_output`.
const MAX_REQUESTED_SPACE: ByteSize = ByteSize::mib(512);

/// Lets a build cache its installation, and store it as a layer.
pub struct Layering {
    /// A keyed digest of the namespace and [`PreparedBuild::install_inputs`], in hexadecimal.
    pub key: String,
    /// The layer of the version that is replaced, if it has this key.
    pub stored: Option<StoredLayer>,
    /// Whether to replace a cached installation.
    pub reinstall: bool,
}

#[derive(Default)]
pub struct BuildOutput {
    /// A zip in which [`source_in`] finds the source, or the source itself if it runs as it is.
    pub code: Bytes,
    pub layer: Option<DependencyLayer>,
    /// The zip of `layer`, unless that is stored already.
    pub layer_zip: Option<Bytes>,
    /// The large files that are stored already.
    pub files: Vec<CodeFile>,
    pub written_files: Vec<WrittenFile>,
}

impl Builder {
    /// Dropping the future ends the build.
    ///
    /// # Errors
    /// If a step fails, or the build exceeds a limit.
    #[boxed]
    pub async fn execute(
        &self,
        permit: &BuildPermit,
        build: &PreparedBuild,
        layering: Layering,
        log: &mut BuildLog,
    ) -> Result<BuildOutput, BuildError> {
        let Some(form) = build.form.clone() else {
            return Ok(BuildOutput { code: build.source.clone(), ..BuildOutput::default() });
        };
        let large_files = Some(LargeFileWork {
            mounted: build.files.files.iter().map(|file| file.path.as_str().into()).collect(),
            ..LargeFileWork::default()
        });
        let work = Work { source: form, plan: build.plan.clone(), environment: build.environment.clone(), large_files };
        let building = async {
            let source = Source::load(&self.jobs, build.source.clone(), &build.files).await?;
            self.build(Box::new(work), &source, layering, log).await
        };
        let built = self.in_time(permit, building).await.flatten();
        log.finish().await;
        built.and_then(|output| self.checked(output, build)).map_err(|error| self.failure(&error, log))
    }

    async fn build(
        &self,
        work: Box<Work>,
        source: &Source,
        layering: Layering,
        log: &mut BuildLog,
    ) -> Result<BuildOutput, JobError> {
        if work.plan.install.steps.is_empty() {
            return self.build_without_layer(work, source, log).await;
        }
        match self.build_with_layer(work.clone(), source, layering, log).await {
            Ok(output) => Ok(output),
            Err(InstallError::Job(error)) => Err(error),
            Err(InstallError::NotCached(cause)) => {
                let warning =
                    format!("the node cannot keep the installed dependencies, so it installs them again: {cause}");
                log.warn(vec![warning]).await;
                self.build_without_layer(work, source, log).await
            }
        }
    }

    async fn build_without_layer(
        &self,
        work: Box<Work>,
        source: &Source,
        log: &mut BuildLog,
    ) -> Result<BuildOutput, JobError> {
        let sandbox = source.sandbox(&self.jobs, "build").await?;
        let request = JobRequest::InstallAndBuild { work, max_output: self.options.max_output };
        let code = self.zip_of(sandbox, request, source.code.clone(), log).await?;
        Ok(BuildOutput { code, ..BuildOutput::default() })
    }

    async fn build_with_layer(
        &self,
        mut work: Box<Work>,
        source: &Source,
        layering: Layering,
        log: &mut BuildLog,
    ) -> Result<BuildOutput, InstallError> {
        let key = layering.key.clone();
        let stored = layering.stored.as_ref().map(|stored| stored.layer.clone());
        let installation = self.installations.provide(layering, &work, source, log).await?;

        if let Some(large) = &mut work.large_files {
            large.not_installed = absent_from(installation.files.path(), &large.mounted);
        }
        let layers = [source.large_files.as_slice(), std::slice::from_ref(&installation.files)].concat();
        let sandbox = self.installations.sandbox_above(&layers, "build").await?;
        let request = JobRequest::Build { work, max_output: self.options.max_output };
        let mut code = self.zip_of(sandbox, request, source.code.clone(), log).await?;
        let (length, selection) = LayerSelection::split(&code).map_err(|_| overwritten())?;
        code.truncate(length);
        let Some(selection) = selection else {
            return Ok(BuildOutput { code, ..BuildOutput::default() });
        };

        let (installed_ms, omitted) = (installation.installed_ms, selection.digest());
        if let Some(layer) = stored.filter(|layer| layer.installed_ms == installed_ms && layer.omitted == omitted) {
            return Ok(BuildOutput { code, layer: Some(layer), ..BuildOutput::default() });
        }
        let (zip, sha256) = self.pack_layer(&installation, selection, log).await?;
        let layer = DependencyLayer { key, installed_ms, omitted, sha256, size: zip.len() as u64, chunks: Vec::new() };
        Ok(BuildOutput { code, layer: Some(layer), layer_zip: Some(zip), ..BuildOutput::default() })
    }

    /// Returns the zip and its hash.
    async fn pack_layer(
        &self,
        installation: &Installation,
        selection: LayerSelection,
        log: &mut BuildLog,
    ) -> Result<(Bytes, String), InstallError> {
        log.progress("Packing the dependencies");
        let sandbox = self.installations.sandbox_above(std::slice::from_ref(&installation.files), "pack").await?;
        let request = JobRequest::PackLayer { selection, max_output: self.options.max_output };
        let zip = self.zip_of(sandbox, request, Bytes::new(), log).await?;
        let hashed = task::blocking(move || (zip.clone(), hex::encode(Sha256::digest(&zip)))).await;
        Ok(hashed.map_err(JobError::platform)?)
    }

    async fn zip_of(
        &self,
        sandbox: Sandbox,
        request: JobRequest,
        source: Bytes,
        log: &mut BuildLog,
    ) -> Result<Bytes, JobError> {
        let limit = self.options.max_output.bytes() + LayerSelection::MAX_BYTES as u64;
        // The output is on disk twice until it is stored.
        self.cache().request_space((2 * limit).min(MAX_REQUESTED_SPACE.bytes())).await;
        self.result_of(sandbox, request, source, limit, log).await
    }

    fn checked(&self, output: BuildOutput, build: &PreparedBuild) -> Result<BuildOutput, JobError> {
        let size = output.code.len() as u64 + output.layer.as_ref().map_or(0, |layer| layer.size);
        if size > self.options.max_output.bytes() {
            return Err(JobError::Failed(exceeds_max_output(self.options.max_output)));
        }
        let output = output.take_large_files(&build.files.files).ok_or_else(overwritten)?;
        let source = &build.source[..];
        if source_in(&output.code, source.len()) == Some(source) { Ok(output) } else { Err(overwritten()) }
    }
}

fn overwritten() -> JobError {
    JobError::Failed("a script of the project overwrote the output".to_owned())
}
