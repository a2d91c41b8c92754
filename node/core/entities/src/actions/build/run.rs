//! Builds a validated `PUT` and stores the result. The replaced version lends its toolchains, its dependency layer, or
//! its whole output.

use std::time::Instant;

use protocol::{
    FullyQualifiedName,
    built::{self, BuildRecord, DependencyLayer},
    entity::{ExecBody, exec::CodeBody},
    large_file::{self, CodeFiles},
    toolchain::Tool,
};
use serde_json::json;
use tokio::sync::mpsc;
use whisp_base::task::boxed;
use whisp_containers::backend::process::builds::{
    BuildError, BuildEvent, BuildLog, BuildOutput, BuildPermit, BuildRequest, Builder, Layering, PreparedBuild,
    QueuedBuild, StoredLayer,
};

use super::{
    java_release::JavaRelease,
    pending::{BuildDigests, PendingBuild, code_of},
};
use crate::{
    Entities, EntityError,
    actions::{ActionWithCode, BuildParts, PutAction, large_files},
    precondition::IfMatch,
    resolved::ResolvedAction,
    rollouts::Delivery,
    uploads::Uploads,
};

/// What a build does with the results of earlier builds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheUse {
    Reuse,
    Replace,
}

/// An output that is not stored yet.
pub struct FinishedBuild {
    /// Whether the output is that of the check before the deployment.
    pub reuses_check: bool,
    name: FullyQualifiedName,
    put: PutAction,
    output: BuildOutput,
    /// Whether the output is an archive.
    binary: bool,
    record: BuildRecord,
    digests: BuildDigests,
    /// Holds the toolchains until the stored version does.
    prepared: PreparedBuild,
    _permit: BuildPermit,
}

/// The result of building with one choice of toolchains.
struct Attempt {
    prepared: PreparedBuild,
    digest: String,
    output: BuildOutput,
    reuses_check: bool,
}

impl PendingBuild {
    /// The replaced version, if the build may reuse its results.
    fn reusable(&self, cache_use: CacheUse) -> Option<&(ResolvedAction, BuildRecord)> {
        self.replaced.as_ref().filter(|_| cache_use == CacheUse::Reuse)
    }

    fn reusable_of_same_kind(&self, cache_use: CacheUse) -> Option<&ResolvedAction> {
        self.reusable(cache_use).map(|(action, _)| action).filter(|it| it.action.exec.kind() == self.request.kind)
    }

    /// The log for [`Entities::build`], which masks this build's secrets.
    pub fn log(&self, listener: Option<mpsc::Sender<BuildEvent>>) -> BuildLog {
        BuildLog::new(self.secrets.clone(), listener)
    }
}

impl FinishedBuild {
    pub fn code(&self) -> &[u8] {
        &self.output.code
    }

    /// The request that stores the output.
    pub(in crate::actions) fn to_put(&self) -> (PutAction, BuildParts) {
        let (mut put, output) = (self.put.clone(), &self.output);
        put.content.annotations.get_or_insert_default().set(built::ANNOTATION, self.record.to_annotation());
        if !output.files.is_empty() {
            let files = CodeFiles { files: output.files.clone() };
            put.content.annotations.get_or_insert_default().set(large_file::ANNOTATION, files.to_annotation());
        }
        if let Some(code) = code_of(&mut put) {
            *code = CodeBody { sent: output.code.len() as u64, bytes: Vec::new(), binary: self.binary };
        }
        if let Some(ExecBody::Managed { kind, .. }) = &mut put.content.exec
            && let Some(chosen) = host_kind(&self.prepared, kind)
        {
            *kind = chosen;
        }
        let same_owner = Some(self.digests.same_owner());
        (put, BuildParts { code: Some(output.code.clone()), layer: output.layer_zip.clone(), same_owner })
    }

    pub fn source_size(&self) -> usize {
        self.record.source_size
    }

    pub fn served_directory(&self) -> Option<&str> {
        Some(&self.prepared.plan.app.as_ref()?.files.as_ref()?.dir)
    }
}

impl Entities {
    /// Waits in the queue, then builds. Dropping the future ends the build.
    ///
    /// # Errors
    /// [`BuildError`]
    #[boxed]
    pub async fn build(
        &self,
        pending: PendingBuild,
        builder: &Builder,
        queued: QueuedBuild,
        cache_use: CacheUse,
        log: &mut BuildLog,
    ) -> Result<FinishedBuild, BuildError> {
        let mut pending = pending;
        if queued.must_wait() {
            log.progress("Waiting for other builds on this node");
        }
        let permit = queued.wait().await?;
        let previous = pending.reusable(cache_use).map(|(_, record)| record.toolchains.clone());
        pending.request.previous_toolchains = previous.unwrap_or_default();

        let keeps_kind = pending.reusable_of_same_kind(cache_use).is_some();
        let mut java = JavaRelease::choose(&mut pending.request, keeps_kind);
        let Attempt { prepared, digest, output, reuses_check } = loop {
            match self.attempt_build(&pending, builder, &permit, cache_use, &mut java, log).await {
                Ok(attempt) => break attempt,
                Err(error) => java.retry(error, &mut pending.request, log)?,
            }
        };
        log.warn(Vec::from_iter(java.warning(&prepared))).await;

        let PendingBuild { name, put, request, digests, .. } = pending;
        let architecture = Some(std::env::consts::ARCH.to_owned());
        let record = BuildRecord { architecture, ..record_of(digest, &request, &prepared, &output) };
        let binary = request.form.is_some();
        Ok(FinishedBuild { reuses_check, name, put, output, binary, record, digests, prepared, _permit: permit })
    }

    async fn attempt_build(
        &self,
        pending: &PendingBuild,
        builder: &Builder,
        permit: &BuildPermit,
        cache_use: CacheUse,
        java: &mut JavaRelease,
        log: &mut BuildLog,
    ) -> Result<Attempt, BuildError> {
        let PendingBuild { name, request, source_sha256, replaced, digests, checked, .. } = pending;
        let started = Instant::now();
        let reusable = pending.reusable(cache_use);
        let prepared = builder.prepare(permit, request, log).await?;
        java.begin(&prepared)?;
        // The constant is part of every stored digest.
        let digest = digests.of(&json!([hex::encode(source_sha256), false, prepared.build_inputs()]));

        let checked = checked.as_ref().and_then(|checked| checked_output(checked, &digest));
        let reuses_check = checked.is_some();
        let output = if let Some(output) = checked {
            log.progress("Reusing the build that was checked");
            output
        } else if let Some(output) = self.earlier_output(reusable, &digest).await {
            log.progress("Reusing the last build, because nothing has changed");
            output
        } else {
            let key = digests.of(&prepared.install_inputs());
            let stored = self.stored_layer(replaced.as_ref().and_then(|(_, record)| record.layer.clone()), &key).await;
            let layering = Layering { key, stored, reinstall: cache_use == CacheUse::Replace };
            let built = builder.execute(permit, &prepared, layering, log).await;
            let mut output = built.map_err(|error| with_diagnostic(error, &request.kind))?;
            large_files::store(Uploads::new(self, &name.path.namespace), &mut output, &request.files.files, log)
                .await?;
            let bytes = output.code.len() + output.layer_zip.as_ref().map_or(0, |zip| zip.len());
            let elapsed_ms = started.elapsed().as_millis() as u64;
            tracing::info!(action = %name, bytes, elapsed_ms, "built action");
            output
        };
        Ok(Attempt { prepared, digest, output, reuses_check })
    }

    /// # Errors
    /// Those of [`Self::put_version`], or the namespace has lost its last user.
    pub async fn store_build(
        &self,
        build: FinishedBuild,
        delivery: Delivery,
        if_match: Option<IfMatch>,
    ) -> Result<ActionWithCode, EntityError> {
        let (put, parts) = build.to_put();
        self.put_built(build.name.clone(), put, delivery, if_match, parts).await
    }

    /// The output of the `replaced` version, if building would only repeat it and it can be read.
    async fn earlier_output(
        &self,
        replaced: Option<&(ResolvedAction, BuildRecord)>,
        digest: &str,
    ) -> Option<BuildOutput> {
        let (action, record) = replaced.filter(|(_, record)| record.digest == digest)?;
        if let Some(layer) = &record.layer
            && !self.has_layer(layer).await
        {
            return None;
        }
        if large_files::are_lost(self, &action.action).await {
            return None;
        }
        let code = self.code(action).await.ok()??;
        let files = CodeFiles::of(&action.action).files;
        Some(BuildOutput { code, layer: record.layer.clone(), files, ..BuildOutput::default() })
    }

    /// `None` also if the cluster has lost the layer, so that a deployment repairs it.
    async fn stored_layer(&self, layer: Option<DependencyLayer>, key: &str) -> Option<StoredLayer> {
        let layer = layer.filter(|layer| layer.key == key)?;
        if !self.has_layer(&layer).await {
            return None;
        }
        let (entities, wanted) = (self.clone(), layer.clone());
        let read = async move { entities.layer(&wanted).await.map_err(|error| error.to_string()) };
        Some(StoredLayer { layer, read: Box::pin(read) })
    }
}

fn checked_output(checked: &ResolvedAction, digest: &str) -> Option<BuildOutput> {
    let layer = checked.build.as_ref().filter(|record| record.digest == digest)?.layer.clone();
    Some(BuildOutput {
        code: checked.inline_code.clone()?,
        layer,
        layer_zip: checked.unstored_layer.clone(),
        files: CodeFiles::of(&checked.action).files,
        written_files: Vec::new(),
    })
}

fn record_of(digest: String, request: &BuildRequest, prepared: &PreparedBuild, output: &BuildOutput) -> BuildRecord {
    let (source_size, binary) = (request.source.len(), !request.settings.is_single_file);
    BuildRecord {
        digest,
        source_size,
        binary,
        size: output.code.len(),
        layer: output.layer.clone(),
        toolchains: prepared.toolchains.pins(),
        env: prepared.plan.run_env.clone(),
        path: prepared.plan.path.clone(),
        ..BuildRecord::default()
    }
}

/// The kind of the host's interpreter that the build chose for an action of `kind`. Placement goes by the stored kind.
fn host_kind(prepared: &PreparedBuild, kind: &str) -> Option<String> {
    let tool = [Tool::NodeJs, Tool::Python].into_iter().find(|tool| kind.split(':').next() == Some(tool.as_str()))?;
    prepared.toolchains.get(tool)?.host_kind.clone()
}

/// Names the compiler's first error as the cause, because `wsk` shows no output.
fn with_diagnostic(error: BuildError, kind: &str) -> BuildError {
    match error {
        BuildError::Failed { cause, output } if whisp_plan::builds_executable(kind) => {
            BuildError::Failed { cause: whisp_plan::first_error(&output).map_or(cause, str::to_owned), output }
        }
        error => error,
    }
}
