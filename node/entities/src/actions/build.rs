//! What a build adds to a `PUT` of an action. The built output becomes the action's code, so versions, canaries and
//! backups need nothing more. The output contains the source, which is what clients read back.

use bytes::Bytes;
use protocol::{
    FullyQualifiedName, Revision,
    app::App,
    entity::{Action, Entity, Exec, ExecBody, Parameters, exec::CodeBody},
    level::FeatureLevel,
    messages,
};
use serde::{Deserialize, Serialize};
use whisp_cluster::data_key::DataKey;
use whisp_containers::{backend::process::builds::Plan, runtime::build_job::source_in};

use super::{ActionWithCode, PutAction, put};
use crate::{Entities, EntityError, resolved::ResolvedAction, versions::Weight};

/// The user's annotation that names a build command.
const BUILD: &str = "whisp-build";
/// The node's annotation on a built action: [`Built`].
pub(super) const BUILT: &str = "whisp-built";

const MAX_COMMAND: usize = 4096;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    command: String,
}

/// Describes the source of a built action.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Built {
    /// Of the source and the plan. It is keyed, because the plan may have secrets.
    digest: String,
    source_size: usize,
    /// Whether the source is an archive.
    binary: bool,
    /// Of the output.
    size: usize,
}

impl Built {
    fn of(action: &Action) -> Option<Self> {
        action.annotations.get(BUILT)?.read().ok()
    }
}

/// A valid `PUT` that waits for its output.
pub struct PendingBuild {
    pub plan: Plan,
    pub source: Bytes,
    digest: String,
    /// The stored action, if the same source and plan built it.
    same: Option<ResolvedAction>,
    put: PutAction,
}

impl PendingBuild {
    /// The request that stores `output`.
    pub fn finish(self, output: Vec<u8>) -> PutAction {
        let Self { plan, source, digest, mut put, .. } = self;
        let built = Built { digest, source_size: source.len(), binary: plan.binary, size: output.len() };
        put.content.annotations.get_or_insert_default().set(BUILT, serde_json::json!(built));
        if let Some(ExecBody::Managed { code, .. }) = &mut put.content.exec {
            *code = CodeBody { sent: output.len() as u64, bytes: output, binary: true };
        }
        put
    }
}

impl Entities {
    /// Whether `put` must be built: because `asked`, because the action names a build command, or because `put` is a
    /// built action that was read back. Every `PUT` from a client must pass here.
    ///
    /// # Errors
    /// If the request has a build setting that cannot take effect.
    #[doc(hidden)]
    pub async fn needs_build(
        &self,
        name: &FullyQualifiedName,
        put: &mut PutAction,
        asked: bool,
    ) -> Result<bool, EntityError> {
        let (mut given, mut was_built) = (None, false);
        if let Some(annotations) = &mut put.content.annotations {
            was_built = annotations.get(BUILT).is_some();
            annotations.remove(BUILT);
            given = command(annotations)?;
        }
        let stored = async || {
            let known = self.replaced(name).await?.known;
            Ok::<_, EntityError>(known.and_then(|(_, action)| command(&action.annotations).ok().flatten()))
        };
        match &put.content.exec {
            None if asked || given.is_some() && given != stored().await? => {
                Err(EntityError::bad_request("A build needs the action's code. Send the code with this update."))
            }
            Some(ExecBody::Managed { kind, code, .. })
                if kind.starts_with("nodejs:") || kind.starts_with("python:") && code.binary =>
            {
                let keeps_command = put.overwrite && !put.settings.del_annotations.iter().any(|key| key == BUILD);
                Ok(asked || was_built || given.is_some() || code.binary && keeps_command && stored().await?.is_some())
            }
            Some(_) if given.is_some() => Err(EntityError::bad_request(format!(
                "The annotation '{BUILD}' needs a Node.js kind, or an archive of a Python kind."
            ))),
            _ => Ok(false),
        }
    }

    /// # Errors
    /// If the cluster may have a node that does not know built actions.
    #[doc(hidden)]
    pub fn check_build_level(&self) -> Result<(), EntityError> {
        Ok(self.0.groups.require_level(FeatureLevel::APPLICATIONS, "Builds need")?)
    }

    /// Validates `put`, for which [`Self::needs_build`] is true, so that no build is wasted on it.
    ///
    /// # Errors
    /// Most of those of [`Self::put_version`].
    #[doc(hidden)]
    pub async fn plan_build(
        &self,
        name: FullyQualifiedName,
        mut put: PutAction,
        canary: Option<Weight>,
        key: DataKey,
    ) -> Result<PendingBuild, EntityError> {
        self.check_disk_space()?;
        let limits = self.limits(&name.path.namespace).await?;
        put::check_content(&put, &limits, &self.0.limits)?;
        self.up_to_date().await?;
        let replaced = self.replaced(&name).await?;
        if replaced.known.is_some() && !put.overwrite {
            return Err(EntityError::conflict(messages::ALREADY_EXISTS));
        }
        let plan = move |entities: &Self| {
            let (stored, inline_code) = (replaced.known.clone(), replaced.inline_code.clone());
            let trial = PutAction { content: put.content.clone(), settings: put.settings.clone(), ..put };
            let action = entities.plan_put(name, trial, replaced, canary, &limits)?.action;
            let (Exec::Managed { code: named, .. }, Some(ExecBody::Managed { code, .. })) =
                (&action.exec, &mut put.content.exec)
            else {
                return Err(EntityError::Internal("a build was planned without code".to_owned()));
            };
            let (hash, source) = (hex::encode(named.sha256), Bytes::from(std::mem::take(&mut code.bytes)));
            let plan = entities.build_plan(action)?;
            let digest = hex::encode(&key.mac(&format!("build {hash} {}", serde_json::json!(plan)))[..16]);
            let same = stored.filter(|(_, action)| Built::of(action).is_some_and(|built| built.digest == digest));
            let same = same.map(|(revision, action)| ResolvedAction::new(action, revision, inline_code, None, None));
            Ok(PendingBuild { plan, source, digest, same, put })
        };
        self.reading(plan).await
    }

    /// The output of the stored action, if building would only repeat it and it can be read.
    #[doc(hidden)]
    pub async fn earlier_output(&self, pending: &PendingBuild) -> Option<Bytes> {
        self.code(pending.same.as_ref()?).await.ok().flatten()
    }

    /// Reads the action's package.
    fn build_plan(&self, action: Action) -> Result<Plan, EntityError> {
        let package = action.fqn().package().map(|name| crate::Source::entity(&self.0.meta, &name)).transpose()?;
        let inherited = match package.flatten() {
            Some((_, Entity::Package(package))) => Some(package.parameters),
            _ => None,
        };
        let resolved = ResolvedAction::new(action, Revision(0), None, inherited.as_ref(), None);
        let (exec, app) = (&resolved.action.exec, App::of(&resolved.action).map_err(EntityError::bad_request)?);
        Ok(Plan {
            kind: exec.kind().to_owned(),
            binary: exec.code().is_some_and(|code| code.binary),
            main: exec.main().map(str::to_owned),
            command: command(&resolved.action.annotations)?,
            app,
            env: resolved.run_env(&self.0.keyring, &[]).map_err(|error| EntityError::bad_request(error.to_string()))?,
        })
    }
}

/// The build command that `annotations` name.
fn command(annotations: &Parameters) -> Result<Option<String>, EntityError> {
    let Some(value) = annotations.get(BUILD) else { return Ok(None) };
    let is_valid = |text: &String| !text.trim().is_empty() && text.len() <= MAX_COMMAND && !text.contains('\0');
    let settings = value.read::<Settings>().ok().filter(|_| value.as_str().starts_with('{'));
    settings.map(|settings| settings.command).filter(is_valid).map(Some).ok_or_else(|| {
        EntityError::bad_request(format!(
            r#"The annotation '{BUILD}' must be like {{"command": "npm run build"}}, with 1 to {MAX_COMMAND} bytes."#
        ))
    })
}

/// `action` as it was sent, if its build has turned text into an archive.
pub fn as_text(action: &Action) -> Option<Action> {
    Built::of(action).filter(|built| !built.binary)?;
    let mut action = action.clone();
    if let Exec::Managed { code, .. } = &mut action.exec {
        code.binary = false;
    }
    Some(action)
}

impl ActionWithCode {
    /// With the source in place of a built action's output.
    #[doc(hidden)]
    #[must_use]
    pub fn as_sent(&self) -> Self {
        let Some(built) = Built::of(&self.action) else { return self.clone() };
        // Before feature level 3, a user could have written the annotation.
        let code = self.code.as_ref().map(|code| source_in(code, built.source_size).unwrap_or(code));
        let code = code.zip(self.code.as_ref()).map(|(source, output)| output.slice_ref(source));
        Self { action: as_text(&self.action).unwrap_or_else(|| self.action.clone()), code, ..self.clone() }
    }
}
