//! Validates a `PUT` before its build, and collects what the build gets.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{
    EntityName, FullyQualifiedName, Revision,
    built::BuildRecord,
    command::{Condition, MetaKey},
    document::Document,
    entity::{Action, ExecBody, Parameters, exec::CodeBody},
    identity::UserDeletion,
    messages,
};
use whisp_cluster::data_key::DataKey;
use whisp_containers::backend::process::builds::BuildRequest;
use whisp_jobs::SourceForm;
use whisp_plan::PlanSettings;

use super::BuildScope;
use crate::{
    Entities, EntityError,
    actions::{PutAction, candidate::Candidate, large_files, put},
    resolved::ResolvedAction,
    rollouts::Delivery,
};

/// A valid `PUT` that waits for its output.
pub struct PendingBuild {
    pub(super) name: FullyQualifiedName,
    /// Without its code.
    pub(super) put: PutAction,
    pub(super) request: BuildRequest,
    pub(super) source_sha256: [u8; 32],
    /// The values that the output must not show.
    pub(super) secrets: Vec<String>,
    /// The version that is replaced. Its record is empty if it was not built.
    pub(super) replaced: Option<(ResolvedAction, BuildRecord)>,
    pub(super) digests: BuildDigests,
    /// A version that a check has built. Its output is reused if it had the same inputs.
    pub checked: Option<Arc<ResolvedAction>>,
}

/// Makes digests that reveal nothing about secrets, and match those of no other namespace.
pub(super) struct BuildDigests {
    key: DataKey,
    namespace: EntityName,
    /// Changes when the namespace loses its last user, so that a later user of the name reuses nothing.
    generation: u64,
}

impl BuildDigests {
    pub fn of(&self, inputs: &serde_json::Value) -> String {
        hex::encode(&self.key.mac(&format!("build {}/{} {inputs}", self.namespace, self.generation))[..16])
    }

    /// Holds until the namespace loses its last user, after which the name may be someone else's.
    pub fn same_owner(&self) -> Condition {
        let key = last_user_deletion(&self.namespace);
        if self.generation == 0 { Condition::Absent(key) } else { Condition::At(key, Revision(self.generation)) }
    }
}

impl Entities {
    /// Validates `put`, which [`Self::needs_build`], so that no build is wasted on it.
    ///
    /// # Errors
    /// Most of those of [`Self::put_version`], or a build secret that does not exist.
    pub async fn check_build(
        &self,
        candidate: Candidate,
        mut put: PutAction,
        scope: BuildScope,
        delivery: Delivery,
        key: DataKey,
    ) -> Result<PendingBuild, EntityError> {
        self.check_disk_space()?;
        let name = candidate.name.clone();
        let limits = self.limits(&name.path.namespace).await?;
        put::check_content(&put, &limits, &self.0.limits)?;
        self.up_to_date().await?;
        let replaced = self.replaced(&name).await?;
        replaced.check_no_rollout()?;
        if replaced.known.is_some() && !put.overwrite {
            return Err(EntityError::conflict(messages::ALREADY_EXISTS));
        }
        let check = move |entities: &Self| {
            let previous = replaced.known.clone().map(|(revision, action)| {
                let record = BuildRecord::of(&action).unwrap_or_default();
                (ResolvedAction::new(action, revision, replaced.inline_code.clone(), None, None), record)
            });
            let trial = put::PutWithOutput { put: put.clone(), output: None };
            let action = entities.plan_put(name.clone(), trial, replaced, &delivery, None, &limits)?.action;
            entities.check_named_secrets(&action)?;
            let (Some(named), Some(code)) = (action.exec.code(), code_of(&mut put)) else {
                return Err(EntityError::Internal("a build was planned without code".to_owned()));
            };
            let (source_sha256, source) = (named.sha256, Bytes::from(std::mem::take(&mut code.bytes)));
            let mut request = entities.build_request(&action, source, scope)?;
            request.variables.extend(entities.build_variables(action, candidate.inherited(entities)?)?);
            let secrets = entities.build_secrets(&name.path.namespace, &request.settings.build_secrets)?;
            request.variables.extend(secrets.clone());
            let secrets = secrets.into_iter().map(|(_, value)| value).collect();
            let digests = entities.build_digests(key, name.path.namespace.clone())?;
            Ok(PendingBuild { name, put, request, source_sha256, secrets, replaced: previous, digests, checked: None })
        };
        self.reading(check).await
    }

    fn build_request(&self, action: &Action, source: Bytes, scope: BuildScope) -> Result<BuildRequest, EntityError> {
        let settings = PlanSettings::of(action).map_err(|refusal| EntityError::bad_request(refusal.message))?;
        let kind = action.exec.kind().to_owned();
        let form = match (scope, whisp_plan::source_file_name(&kind)) {
            (BuildScope::InterpreterOnly, _) => None,
            (BuildScope::Project, Some(name)) if settings.is_single_file => Some(SourceForm::File(name.to_owned())),
            (BuildScope::Project, _) => Some(SourceForm::Archive),
        };
        Ok(BuildRequest {
            kind,
            source,
            files: large_files::offer(self, action),
            form,
            settings,
            variables: Default::default(),
            previous_toolchains: Vec::new(),
        })
    }

    /// Those that the running code gets, without its secrets.
    fn build_variables(
        &self,
        action: Action,
        inherited: Option<Parameters>,
    ) -> Result<Vec<(String, String)>, EntityError> {
        let resolved = ResolvedAction::new(action, Revision(0), None, inherited.as_ref(), None);
        resolved.run_env(&self.0.keyring, &[]).map_err(|error| EntityError::bad_request(error.to_string()))
    }

    fn build_digests(&self, key: DataKey, namespace: EntityName) -> Result<BuildDigests, EntityError> {
        Ok(BuildDigests { key, generation: self.generation(&namespace)?, namespace })
    }

    fn generation(&self, namespace: &EntityName) -> Result<u64, EntityError> {
        let deletion = self.0.meta.get(&last_user_deletion(namespace))?;
        Ok(deletion.map_or(0, |stored| stored.revision.0))
    }
}

fn last_user_deletion(namespace: &EntityName) -> MetaKey {
    UserDeletion::meta_key(&UserDeletion::last_user_key(namespace))
}

pub(super) fn code_of(put: &mut PutAction) -> Option<&mut CodeBody> {
    match put.content.exec.as_mut()? {
        ExecBody::Managed { code, .. } => Some(code),
        ExecBody::Blackbox { code, .. } => code.as_mut(),
        ExecBody::Sequence { .. } => None,
    }
}
