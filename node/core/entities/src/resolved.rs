//! A resolved action, with the parameters of its package and binding merged in.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use protocol::{
    ActivationId, EntityName, FullyQualifiedName, RawJson, Revision, annotations,
    app::{App, ingress::Ingress, processes::AppProcesses},
    built::BuildRecord,
    call::{ActionCall, Caller, Lineage, Version},
    entity::{Action, ActionLimits, Exec, Parameters},
    task::Task,
};
use serde_json::json;
use whisp_plan::uploaded_image::UploadedImage;
use whisp_public_api::settings::PROTECT_PARAMETERS;

pub use super::resolve::sharing::KeyConsent;
use super::{
    credentials::CredentialGuard,
    environment_hash,
    requirements::NodeRequirements,
    resolve::sharing::Sharing,
    secrets::ActionSecrets,
    versions::{AssetSource, Role},
};

/// Shared by all invocations of one revision through one path. Immutable except for the times of its calls and starts.
#[derive(Debug, Clone)]
pub struct ResolvedAction {
    /// The action as stored, with the provider's path.
    pub action: Action,
    /// Log index of the write that made it: its content identity.
    pub revision: Revision,
    /// Whether the caller chose this version.
    pub is_pinned: bool,
    /// This revision's code, if stored inline.
    pub inline_code: Option<Bytes>,
    /// `namespace/bindingName`, if it was called through a package binding.
    pub binding: Option<FullyQualifiedName>,
    /// package < binding < action.
    pub parameters: Parameters,
    /// Hash of the init parameters, secrets and access to state, which can change without a new action revision.
    pub environment: u64,
    /// Whether any parameter is encrypted.
    pub(super) has_locked: bool,
    pub(super) sharing: Sharing,
    pub(super) guard: CredentialGuard,
    /// The index of each key in `parameters`.
    pub(super) places: HashMap<String, usize>,
    /// Annotation `provide-api-key` is truthy or absent.
    pub provides_api_key: bool,
    /// Annotation `final` is the JSON value `true`.
    pub is_final: bool,
    /// Annotation `protect-parameters` is the JSON value `true`.
    pub protects_parameters: bool,
    /// Annotation `fork` is the JSON value `true`.
    pub forks: bool,
    /// The latest slow starts of its containers on this node.
    pub slow_starts: Arc<parking_lot::Mutex<Vec<std::time::Instant>>>,
    /// What all records of it share.
    pub recorded: Recorded,
    /// The name passed to the container: `/namespace[/package]/name`.
    pub full_name: String,
    pub version: String,
    pub pace: Arc<Pace>,
    pub action_type: ActionType,
    /// Set if the action is an app, which takes HTTP requests instead of invocations.
    pub app: Option<Arc<App>>,
    /// The defaults, unless the action is an app.
    pub processes: AppProcesses,
    /// Whether the app's source never reads `PORT`, once a start has searched it.
    pub ignores_port_variable: std::sync::OnceLock<bool>,
    /// Set by [`Self::for_task`].
    pub task: Option<Arc<Task>>,
    /// Set for a task or worker, whose own memory limit is in `action`.
    pub server_memory_mb: Option<u32>,
    /// Set if a node has built the action.
    pub build: Option<Arc<BuildRecord>>,
    /// The zip of the build's dependency layer, for a version that is checked before it is stored.
    pub unstored_layer: Option<Bytes>,
    /// Set if the action has an uploaded image.
    pub image_descriptor: Option<String>,
    /// The placement label, if it differs from the kind.
    pub built_label: Option<String>,
    pub requirements: NodeRequirements,
    /// Set if the action names secrets.
    pub secrets: Option<Arc<ActionSecrets>>,
    /// The app's settings. Set only on the current version, not on a stable or pinned one.
    pub ingress: Ingress,
    /// The one namespace whose calls give the code a credential for their state.
    pub(super) state_namespace: Option<EntityName>,
    pub(super) role: Role,
    pub(super) is_in_rollout: bool,
    pub(super) asset_sources: Vec<AssetSource>,
}

/// What invoking an action does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionType {
    /// Runs it once in a container.
    Primitive,
    Sequence,
    /// Starts a composition.
    Conductor,
}

impl ActionType {
    fn of(action: &Action) -> Self {
        match action.exec {
            Exec::Sequence { .. } => Self::Sequence,
            _ if action.is_conductor() => Self::Conductor,
            _ => Self::Primitive,
        }
    }
}

/// An action's estimated run time on this node in microseconds; 0 before its first run.
#[derive(Debug, Default)]
pub struct Pace(AtomicU32);

impl Pace {
    /// Adds a sample. The estimate falls slowly, as a run may have exited early, and rises more slowly, as it may have
    /// competed for CPU.
    pub fn ran(&self, took: Duration) {
        let took = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1);
        let known = self.0.load(Ordering::Relaxed);
        let now = if known == 0 { took } else { took.clamp(known - known / 8, known.saturating_add(known / 16 + 1)) };
        self.0.store(now, Ordering::Relaxed);
    }

    /// Is it known to run for less than `time`?
    pub fn is_below(&self, time: Duration) -> bool {
        let known = self.0.load(Ordering::Relaxed);
        known > 0 && u128::from(known) < time.as_micros()
    }
}

/// Record fields that depend only on the action. All but `filter_name` are annotations.
#[derive(Debug, Clone)]
pub struct Recorded {
    pub path: RawJson,
    pub kind: RawJson,
    pub limits: RawJson,
    pub binding: Option<RawJson>,
    /// What the `name` filter of activation lists matches.
    pub filter_name: Arc<str>,
}

impl ResolvedAction {
    /// `inherited`: the parameters of the package, overlaid by those of the binding.
    pub fn new(
        action: Action,
        revision: Revision,
        inline_code: Option<Bytes>,
        inherited: Option<&Parameters>,
        binding: Option<FullyQualifiedName>,
    ) -> Self {
        let mut parameters = match inherited {
            None => action.parameters.clone(),
            Some(inherited) => inherited.overlaid_by(&action.parameters),
        };
        let app = App::of(&action).ok().flatten().map(Arc::new);
        if app.is_some() {
            // An app has no arguments, so all of its parameters are environment variables.
            parameters.0.iter_mut().for_each(|parameter| parameter.init = true);
        }
        Self {
            processes: app.as_ref().and_then(|app| AppProcesses::of(&action, app).ok()).unwrap_or_default(),
            app,
            build: BuildRecord::of(&action).map(Arc::new),
            image_descriptor: UploadedImage::of(&action).map(|image| image.descriptor()),
            built_label: whisp_containers::kinds::labels::built_label(&action),
            requirements: NodeRequirements::of(&action, &parameters),
            ignores_port_variable: Default::default(),
            unstored_layer: None,
            task: None,
            server_memory_mb: None,
            secrets: None,
            ingress: Ingress::default(),
            state_namespace: None,
            recorded: Recorded::of(&action, binding.as_ref()),
            full_name: format!("/{}", action.fqn()),
            version: action.version.to_string(),
            pace: Arc::default(),
            action_type: ActionType::of(&action),
            forks: annotations::forks(&action.annotations),
            slow_starts: Arc::default(),
            role: Role::default(),
            is_in_rollout: false,
            asset_sources: Vec::new(),
            sharing: Sharing::default(),
            guard: CredentialGuard::default(),
            revision,
            is_pinned: false,
            inline_code,
            binding,
            places: parameters.0.iter().enumerate().map(|(place, entry)| (entry.key.to_string(), place)).collect(),
            environment: environment_hash::of_parameters(&parameters),
            has_locked: parameters.0.iter().any(|parameter| parameter.encryption.is_some()),
            parameters,
            provides_api_key: annotations::provides_api_key(&action.annotations),
            is_final: annotations::is_final(&action.annotations),
            protects_parameters: PROTECT_PARAMETERS.is_on(&action.annotations),
            action,
        }
    }

    /// The version of the calls that run this.
    pub fn call_version(&self) -> Version {
        if self.is_pinned { Version::Pinned(self.revision) } else { Version::Routed(self.revision) }
    }

    /// A call of this version by `caller`, without input.
    pub fn call(&self, id: ActivationId, caller: Caller, lineage: Lineage) -> ActionCall {
        let call = ActionCall::new(id, self.action.fqn(), self.call_version(), caller, lineage);
        ActionCall { binding: self.binding.clone(), ..call }
    }

    /// This version of an app as `task` runs it. The records show the task's time limit, and count for no canary.
    pub fn for_task(&self, task: &Arc<Task>) -> Self {
        let timeout_ms = u32::try_from(task.timeout_ms).unwrap_or(u32::MAX);
        let command = self.for_command(self.processes.task_memory_mb);
        let limits = limits_annotation(&ActionLimits { timeout_ms, concurrency: 1, ..command.action.limits });
        Self {
            task: Some(Arc::clone(task)),
            recorded: Recorded { limits, ..self.recorded.clone() },
            pace: Arc::default(),
            role: Role::default(),
            ..command
        }
    }

    /// This version of an app as its workers run it.
    pub fn for_worker(&self) -> Self {
        self.for_command(self.processes.worker_memory_mb)
    }

    fn for_command(&self, memory_mb: Option<u32>) -> Self {
        let mut command = self.clone();
        let server_mb = *command.server_memory_mb.get_or_insert(self.action.limits.memory_mb);
        command.action.limits.memory_mb = memory_mb.unwrap_or(server_mb);
        command
    }

    /// Decides who gives the code access to state: its own namespace, or another whose binding says so. Its own does
    /// not through another's binding, which could set variables that run code.
    pub(super) fn bind_state(&mut self, binding_provides_state: Option<bool>) {
        let home = &self.action.path.namespace;
        let namespace = self.binding.as_ref().map_or(home, |binding| &binding.path.namespace);
        let is_provided = annotations::provides_state(&self.action.annotations).unwrap_or(true)
            && binding_provides_state.unwrap_or(namespace == home);
        self.state_namespace = is_provided.then(|| namespace.clone());
        if self.binding.is_some() && self.state_namespace.as_ref() != Some(home) {
            // The decision differs from that of a direct call, so it needs other containers. A container's credential
            // depends on the binding that allowed it.
            let binding = self.binding.as_ref().filter(|_| is_provided || namespace == home);
            self.environment = environment_hash::with_binding(self.environment, binding);
        }
    }

    /// Whether `caller` alone decides what the container runs. Another namespace's binding can set variables that run code.
    pub fn is_own_code_of(&self, caller: &EntityName) -> bool {
        self.action.path.namespace == *caller && self.binding.as_ref().is_none_or(|it| it.path.namespace == *caller)
    }

    /// Whether the code gets a credential for the state of `caller`.
    pub fn gets_state_of(&self, caller: &EntityName) -> bool {
        self.state_namespace.as_ref() == Some(caller)
    }

    /// Bytes it takes in memory, roughly.
    pub(super) fn weight(&self) -> usize {
        let size = self.parameters.size() + self.action.parameters.size() + self.action.annotations.size();
        let stable = self.stable_version().map_or(0, |stable| stable.weight());
        let secrets = self.secrets.as_ref().map_or(0, |secrets| secrets.weight());
        secrets
            + size as usize
            + self.inline_code.as_ref().map_or(0, Bytes::len)
            + (self.parameters.0.len() + self.asset_sources.len()) * 256
            + 1536
            + stable
    }
}

impl Recorded {
    fn of(action: &Action, binding: Option<&FullyQualifiedName>) -> Self {
        Self {
            path: RawJson::string(&action.fqn().to_string()),
            kind: RawJson::string(action.exec.kind()),
            limits: limits_annotation(&action.limits),
            binding: binding.map(|binding| RawJson::string(&binding.to_string())),
            filter_name: filter_name(action.path.package.as_ref(), binding, &action.name),
        }
    }
}

/// The value that the `name` filter of activation lists matches. A binding's name replaces the package name.
pub fn filter_name(
    package: Option<&EntityName>,
    binding: Option<&FullyQualifiedName>,
    action: &EntityName,
) -> Arc<str> {
    match binding.map(|binding| &binding.name).or(package) {
        Some(package) => format!("{package}/{action}").into(),
        None => action.as_str().into(),
    }
}

/// The `limits` annotation of a record.
pub fn limits_annotation(limits: &ActionLimits) -> RawJson {
    let mut shown = json!({
        "timeout": limits.timeout_ms,
        "memory": limits.memory_mb,
        "logs": limits.logs_mb,
        "concurrency": limits.concurrency,
    });
    if let Some(instances) = limits.instances {
        shown["instances"] = json!(instances);
    }
    shown.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_ends_early_makes_no_action_brief() {
        let (ms, second) = (Duration::from_millis(1), Duration::from_secs(1));
        let pace = Pace::default();
        assert!(!pace.is_below(ms), "it has not run");
        pace.ran(second);
        for _ in 0..100 {
            pace.ran(ms / 100);
            pace.ran(second);
            pace.ran(second);
            pace.ran(second);
            assert!(!pace.is_below(ms));
        }
        (0..100).for_each(|_| pace.ran(ms / 10));
        assert!(pace.is_below(ms));
    }
}
