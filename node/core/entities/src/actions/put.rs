//! Plans an action `PUT`: merges the request with the stored action, if any, and builds the transaction.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, RawJson, Revision,
    annotations::{EXEC, PROVIDE_API_KEY},
    app::{self, App, Form, processes},
    built, codec,
    command::{ListEntry, MAX_ENTRY, MetaKey, MetaOp, MetaTxn},
    entity::{
        Action, ActionLimits, CodeRef, Collection, Entity, Exec, ExecBody, Parameter, Parameters, SemVer,
        action::{ActionContent, ActionSettings, INLINE_CODE},
        exec::CodeBody,
    },
    large_file,
    limits::{EffectiveLimits, SystemLimits, check_instances},
    messages,
};
use whisp_base::clock;
use whisp_cluster::{audit::Actor, blobs::files};
use whisp_public_api::settings::{self, Annotated, Subject, min_warm};

use super::published;
use crate::{
    Entities, EntityError, ingress, requirements,
    rollouts::{self, Delivery, Operation, Provenance},
    transactions::unchanged,
    uploads::versions::plan_files,
    versions::{HistoryEdit, Upkeep},
};

/// Bytes of a Raft entry available for an action and its code, after overhead.
pub(crate) const ENTRY_FOR_DATA: usize = MAX_ENTRY - (16 << 10);

/// A `PUT` up to this size is planned on the calling thread.
const BRIEF: u64 = 64 << 10;
/// A byte order mark and `#!`.
const SCRIPT_MARK_BYTES: usize = 5;
/// Extra bytes charged per parameter, for the cost of encryption.
const PER_PARAMETER: u64 = 256;

/// The result of planning a `PUT`.
pub(crate) struct Planned {
    pub action: Action,
    pub code: PlannedCode,
    pub txn: MetaTxn,
}

impl Planned {
    /// Adds the conditions of `txn`, and puts its ops first.
    pub fn prepend(&mut self, txn: MetaTxn) {
        self.txn.conditions.extend(txn.conditions);
        self.txn.ops.splice(..0, txn.ops);
    }
}

/// What a `PUT` replaces. Empty if it creates the action.
#[derive(Default)]
pub(super) struct Replaced {
    pub known: Option<(Revision, Action)>,
    pub inline_code: Option<Bytes>,
    pub history: Option<HistoryEdit>,
}

impl Replaced {
    pub fn is_app(&self) -> bool {
        self.known.as_ref().is_some_and(|(_, action)| rollouts::is_app(action))
    }

    /// Whether its replacement can be planned without the disk.
    pub fn is_at_hand(&self, entities: &Entities) -> bool {
        let stored = self.known.as_ref().zip(self.history.as_ref());
        !self.is_app() && stored.is_none_or(|((_, action), edit)| Upkeep::is_at_hand(entities, action, &edit.history))
    }

    pub fn check_no_rollout(&self) -> Result<(), EntityError> {
        self.history.as_ref().map_or(Ok(()), HistoryEdit::check_no_rollout)
    }
}

/// Where the code of a planned action is.
pub(crate) enum PlannedCode {
    /// The image brings its own.
    None,
    /// In the transaction.
    Inline(Bytes),
    /// To be stored as a file before the transaction is proposed.
    New(CodeRef, Bytes),
    /// In a file that the stored action names already.
    Stored(CodeRef),
}

/// A checked body of `PUT`.
#[derive(Debug, Clone)]
pub struct PutAction {
    pub overwrite: bool,
    pub content: ActionContent,
    pub settings: ActionSettings,
}

pub(super) struct PutWithOutput {
    pub put: PutAction,
    /// A build's archive, which may be a mapped file. It replaces the bytes of the code.
    pub output: Option<Bytes>,
}

impl PutAction {
    /// Whether planning is cheap enough for an async worker thread.
    pub(super) fn is_brief(&self) -> bool {
        let ActionContent { exec, parameters, annotations } = &self.content;
        let weight = |given: &Parameters| given.size() + given.0.len() as u64 * PER_PARAMETER;
        let parameters = [parameters, annotations].into_iter().flatten().map(weight).sum::<u64>();
        let size = exec.as_ref().map_or(0, ExecBody::size) + parameters;
        let sets = |key: &str| annotations.as_ref().is_some_and(|annotations| annotations.get(key).is_some());
        let reads_store = sets(app::ANNOTATION) || sets(large_file::ANNOTATION);
        size <= BRIEF && !reads_store && self.settings.del_annotations.is_empty()
    }

    /// Moves large code into a buffer that all attempts of the write can share. Only the beginning stays, which shows
    /// whether the code is a script.
    pub(super) fn take_large_code(&mut self) -> Option<Bytes> {
        let (ExecBody::Managed { code, .. } | ExecBody::Blackbox { code: Some(code), .. }) =
            self.content.exec.as_mut()?
        else {
            return None;
        };
        let beginning = code.bytes.get(..BRIEF as usize)?[..SCRIPT_MARK_BYTES].to_vec();
        Some(std::mem::replace(&mut code.bytes, beginning).into())
    }

    /// The components, if the request defines a sequence.
    pub(super) fn components(&self) -> Option<&[FullyQualifiedName]> {
        match &self.content.exec {
            Some(ExecBody::Sequence { components }) => Some(components),
            _ => None,
        }
    }

    /// Replaces the namespace `_` in the components.
    pub(super) fn resolve_components(&mut self, namespace: &EntityName) {
        if let Some(ExecBody::Sequence { components }) = &mut self.content.exec {
            *components = components.drain(..).map(|name| name.resolved_in(namespace)).collect();
        }
    }

    /// Whether the request is complete for an action that `exists`, or does not.
    pub(super) fn suits(&self, exists: bool) -> bool {
        if exists { self.overwrite } else { self.content.exec.is_some() }
    }
}

impl Entities {
    /// Makes the action and its transaction.
    pub(super) fn plan_put(
        &self,
        name: FullyQualifiedName,
        PutWithOutput { mut put, output }: PutWithOutput,
        replaced: Replaced,
        delivery: &Delivery,
        actor: Option<Arc<Actor>>,
        limits: &EffectiveLimits,
    ) -> Result<Planned, EntityError> {
        let Replaced { known, inline_code, history } = replaced;
        let stored = known.as_ref().map(|(_, action)| action);
        let kind = put.content.exec.as_ref().map(ExecBody::kind).or(stored.map(|action| action.exec.kind()));
        if let Some(kind) = kind.filter(|kind| self.kinds().is_deprecated(kind)) {
            return Err(EntityError::bad_request(messages::runtime_deprecated(kind)));
        }
        if let Some(ExecBody::Managed { kind, code, .. }) = &put.content.exec
            && self.kinds().needs_executable(kind)
            && is_source(code)
        {
            return Err(EntityError::bad_request(messages::executable_needed(kind)));
        }
        let sent = put.content.exec.take().map(|exec| stored_exec(exec, output));
        let new_exec = sent.as_ref().map(|(exec, _)| exec.clone());
        let now_ms = clock::unix_ms();
        let given_limits = put.settings.limits.unwrap_or_default();
        if let (None, Some(stored), Some(history)) = (put.settings.version, stored, &history) {
            put.settings.version = Some(history.next_number(stored));
        }
        let operation = if matches!(delivery, Delivery::Rollout(_)) { Operation::Deploy } else { Operation::Update };
        let provenance = Provenance { operation, actor, source: stored.filter(|_| sent.is_none()) };
        let files = put.content.annotations.as_ref().and_then(|given| given.get(large_file::ANNOTATION)).cloned();
        let mut action = merge(&name, put, new_exec, stored, default_limits(&self.0.limits, limits), now_ms)?;
        plan_files(self, &mut action, files, stored.filter(|_| sent.is_none()))?;
        self.plan_app(&mut action, stored, &given_limits, limits)?;
        let restriction = ingress::take_restriction(&mut action, delivery)?;
        published::check_annotations(&action)?;
        if let Some((_, Some(code))) = sent.as_ref().filter(|_| rollouts::is_app(&action)) {
            published::check_files(&action, code, ingress::access(&self.0.meta, &name)?.max(restriction))?;
        } else if let Some(stored) = stored {
            published::check_same_directory(&action, stored)?;
        }
        if !matches!(action.exec, Exec::Sequence { .. }) {
            action.parameters = self.0.keyring.try_lock(action.parameters)?;
        }
        requirements::activate_tags(&mut action).map_err(EntityError::bad_request)?;
        check_instances(&action.limits, limits).map_err(EntityError::bad_request)?;
        min_warm::of(&action).map_err(|error| EntityError::bad_request(error.to_string()))?;

        let code = match sent {
            Some((_, code)) => code,
            None => inline_code,
        };
        let mut planned = plan_write(action, code, known.as_ref().map(|(revision, _)| *revision))?;
        let action = &planned.action;
        let mut edit = match history {
            Some(edit) => edit,
            None if rollouts::is_app(action) || operation == Operation::Deploy => {
                HistoryEdit::read(&self.0.meta, &name)?
            }
            None => return Ok(planned),
        };
        if edit.log.is_none() {
            // A new app continues the log of its failed first deployments.
            edit.log = self.rollout_log(&self.0.meta, action)?;
        }
        self.record_version(&mut edit, stored, action, delivery, provenance)?;
        let history_txn = match &known {
            Some(known) => self.plan_update(edit, known, action, delivery)?,
            None => edit.into_txn_for(action, 0),
        };
        planned.prepend(history_txn);
        self.plan_ingress(&planned.action, stored, restriction, &mut planned.txn)?;
        planned.txn.ops.extend(crate::incarnation::begin(&planned.action, stored));
        Ok(planned)
    }
}

/// The transaction that stores `action` with its `code`, if the entity is still at `revision` or still absent. `None`
/// for `code` keeps the blob that `action` names.
pub(crate) fn plan_write(
    mut action: Action,
    code: Option<Bytes>,
    revision: Option<Revision>,
) -> Result<Planned, EntityError> {
    let name = action.fqn();
    let entry = codec::encode(&Entity::Action(action.clone()));
    if entry.len() > ENTRY_FOR_DATA {
        return Err(EntityError::refused(
            ErrorCode::TooLarge,
            messages::larger_than_allowed("action", entry.len() as u64, protocol::ByteSize(ENTRY_FOR_DATA as u64)),
        ));
    }
    let entry = match &code {
        // The action and its code do not fit into one entry.
        Some(code) if inline(&action) && entry.len() + code.len() > ENTRY_FOR_DATA => {
            set_inline(&mut action, false);
            codec::encode(&Entity::Action(action.clone()))
        }
        _ => entry,
    };

    let key = MetaKey::Entity(name.clone());
    let condition = unchanged(&name, revision);
    let code = match (action.exec.code(), code) {
        (None, _) => PlannedCode::None,
        (Some(named), Some(code)) if named.inline => PlannedCode::Inline(code),
        (Some(named), Some(code)) => PlannedCode::New(named.clone(), code),
        (Some(named), None) => PlannedCode::Stored(named.clone()),
    };
    let code_op = match &code {
        PlannedCode::Inline(code) => MetaOp::Put { key: MetaKey::Code(name), value: code.to_vec(), list: None },
        _ => MetaOp::Delete(MetaKey::Code(name)),
    };
    let list = Some(ListEntry { collection: Collection::Actions, updated_ms: action.updated_ms });
    let ops = vec![MetaOp::Put { key, value: entry, list }, code_op];
    Ok(Planned { action, code, txn: MetaTxn { conditions: vec![condition], ops } })
}

/// `exec` as it will be stored, and its code.
fn stored_exec(exec: ExecBody, output: Option<Bytes>) -> (Exec, Option<Bytes>) {
    let named = |code: CodeBody| {
        let bytes = output.unwrap_or_else(|| code.bytes.into());
        let size = bytes.len() as u64;
        let sha256 = files::sha256(&bytes);
        (CodeRef { sha256, size, binary: code.binary, inline: size <= INLINE_CODE.bytes() }, bytes)
    };
    match exec {
        ExecBody::Managed { kind, main, code } => {
            let (code, bytes) = named(code);
            (Exec::Managed { kind, main, code }, Some(bytes))
        }
        ExecBody::Blackbox { image, main, code } => {
            let (code, bytes) = code.map(named).unzip();
            (Exec::Blackbox { image, main, code }, bytes)
        }
        ExecBody::Sequence { components } => (Exec::Sequence { components }, None),
    }
}

/// Validation that does not depend on the stored action.
pub(super) fn check_content(
    put: &PutAction,
    limits: &EffectiveLimits,
    system: &SystemLimits,
) -> Result<(), EntityError> {
    if let Some(body) = &put.settings.limits {
        limits.check_body(body).map_err(|text| EntityError::bad_request(format!("requirement failed: {text}")))?;
    }
    if let Some(exec) = &put.content.exec {
        check_kind_allowed(exec.kind(), limits, system)?;
    }
    if let Some(annotations) = &put.content.annotations {
        // `plan_put` applies the rules that depend on the kind of action, which an update need not name.
        let subject = Subject::new(Annotated::Function, annotations);
        settings::check(&subject).map_err(EntityError::bad_request)?;
    }
    Ok(())
}

pub(crate) fn check_kind_allowed(
    kind: &str,
    limits: &EffectiveLimits,
    system: &SystemLimits,
) -> Result<(), EntityError> {
    let allowed = limits.allowed_kinds.as_deref().unwrap_or(&system.allowed_kinds);
    if !allowed.is_empty() && !allowed.iter().any(|allowed| allowed == kind) {
        return Err(EntityError::refused(ErrorCode::Forbidden, messages::kind_not_allowed(kind)));
    }
    Ok(())
}

/// The system's defaults within the bounds of the namespace, outside of which the action could not run.
fn default_limits(system: &SystemLimits, allowed: &EffectiveLimits) -> ActionLimits {
    // Not `clamp`, which panics if a namespace's minimum exceeds the system's maximum.
    let within = |standard: u32, min: u32, max: u32| standard.max(min).min(max);
    let standard = system.standard();
    ActionLimits {
        timeout_ms: within(standard.timeout_ms, allowed.min_action_timeout_ms, allowed.max_action_timeout_ms),
        memory_mb: within(standard.memory_mb, allowed.min_action_memory_mb, allowed.max_action_memory_mb),
        logs_mb: within(standard.logs_mb, allowed.min_action_logs_mb, allowed.max_action_logs_mb),
        concurrency: within(standard.concurrency, allowed.min_action_concurrency, allowed.max_action_concurrency),
        ..standard
    }
}

/// Applies `put` to the stored action, if any. Parameters are replaced; annotations are merged.
fn merge(
    name: &FullyQualifiedName,
    put: PutAction,
    exec: Option<Exec>,
    stored: Option<&Action>,
    default_limits: ActionLimits,
    now_ms: u64,
) -> Result<Action, EntityError> {
    let PutAction { content, settings, .. } = put;
    let given = content.annotations.unwrap_or_default();
    let mut annotations = match stored {
        None => given,
        Some(stored) => {
            let mut kept = stored.annotations.clone();
            let gone: HashSet<&str> = settings.del_annotations.iter().map(String::as_str).collect();
            let is_app = [&stored.annotations, &given].iter().any(|set| set.get(app::ANNOTATION).is_some());
            let new_app = given.get(app::ANNOTATION).and_then(|app| app.read::<App>().ok());
            let is_kept = |key: &str| match key {
                // The record of a build stays exactly as long as the code that it describes.
                built::ANNOTATION => exec.is_none(),
                // A client that does not know an app's flags must not have its new code planned with the old ones.
                whisp_plan::settings::ANNOTATION if is_app && exec.is_some() => false,
                // A client that does not know these settings could not turn the app into a static site otherwise.
                processes::ANNOTATION if new_app.as_ref().is_some_and(|app| app.form == Form::Static) => false,
                _ => !gone.contains(key),
            };
            kept.0.retain(|annotation| is_kept(&annotation.key));
            protocol::deployment::DeploymentStamp::remove_from(&mut kept);
            kept.overlaid_by(&given)
        }
    };
    if stored.is_none() && annotations.get(PROVIDE_API_KEY).is_none() {
        annotations.set(PROVIDE_API_KEY, serde_json::Value::Bool(false));
    }
    let exec = match (exec, stored) {
        (Some(exec), _) => exec,
        (None, Some(stored)) => stored.exec.clone(),
        (None, None) => return Err(EntityError::bad_request(messages::EXEC_UNDEFINED)),
    };
    annotations.set(EXEC, RawJson::string(exec.kind()));
    let parameters = match (&exec, content.parameters, stored) {
        // A sequence has no parameters of its own, and shows its components in their place.
        (Exec::Sequence { components }, ..) => {
            let names: serde_json::Value = components.iter().map(|name| format!("/{name}")).collect();
            Parameters(vec![Parameter::new(super::COMPONENTS_PARAMETER, names)])
        }
        (_, Some(parameters), _) => parameters,
        (_, None, Some(stored)) if !matches!(stored.exec, Exec::Sequence { .. }) => stored.parameters.clone(),
        (_, None, _) => Parameters::default(),
    };
    let limits = stored.map_or(default_limits, |stored| stored.limits);
    Ok(Action {
        path: name.path.clone(),
        name: name.name.clone(),
        version: match (settings.version, stored) {
            (Some(version), _) => version,
            (None, Some(stored)) => stored.version.next_patch(),
            (None, None) => SemVer::FIRST,
        },
        publish: settings.publish.unwrap_or(stored.is_some_and(|stored| stored.publish)),
        exec,
        parameters,
        annotations,
        limits: settings.limits.map_or(limits, |given| given.over(limits)),
        updated_ms: now_ms,
    })
}

/// Whether `code` is text without a shebang line, which may follow a byte order mark.
fn is_source(code: &CodeBody) -> bool {
    !code.binary && !code.bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&code.bytes).starts_with(b"#!")
}

fn inline(action: &Action) -> bool {
    action.exec.code().is_some_and(|code| code.inline)
}

fn set_inline(action: &mut Action, inline: bool) {
    match &mut action.exec {
        Exec::Managed { code, .. } | Exec::Blackbox { code: Some(code), .. } => code.inline = inline,
        Exec::Blackbox { code: None, .. } | Exec::Sequence { .. } => {}
    }
}

#[cfg(test)]
mod tests;
