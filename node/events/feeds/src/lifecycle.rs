//! The built-in feed actions: CREATE, READ, UPDATE and DELETE.
//!
//! Source: apache/openwhisk `docs/feeds.md`, and the providers' web actions for the results and messages.

mod configure;
mod create;
mod failure;
mod replace;

use std::{sync::Arc, time::Duration};

use protocol::{
    EntityName, EntityPath, FullyQualifiedName, Revision, codec,
    command::{AuthKeyEntry, MetaKey},
    document::Document,
    entity::Entity,
    messages::phrases::NO_FEED,
};
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use whisp_base::{clock, task::boxed};
use whisp_cluster::{documents::Versioned, raft::PROPOSE_TIMEOUT};

use self::failure::Failure;
use crate::{
    Feeds,
    context::{Context, Unavailable},
    source::{Delivery, Dialect, Parameters, Source},
    sources,
    status::statuses,
    subscription::{Loaded, Release, Spec, Subscription},
};

/// Maximum attempts of a write whose conditions fail. Each new rule of the trigger can cause one.
const ATTEMPTS: usize = 256;
/// How long DELETE, or a CREATE that replaces a feed, waits for the release at the source, which continues afterwards.
const RELEASE_WAIT: Duration = Duration::from_secs(10);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An authorized invocation of a feed action.
struct Call<'a> {
    context: &'a Arc<Context>,
    source: &'static dyn Source,
    action: &'a str,
    parameters: &'a Parameters,
    trigger: FullyQualifiedName,
    subject: String,
}

impl Feeds {
    /// Runs the feed action `action`, such as `alarms/once`, for a caller in `namespace`, and returns its result.
    /// Cancel safe.
    ///
    /// # Errors
    /// The result of an application error, which is an object with the member `error`.
    #[boxed]
    pub async fn lifecycle(
        &self,
        action: &str,
        namespace: &EntityName,
        parameters: &Parameters,
    ) -> Result<Value, Value> {
        let Some(source) = sources::ALL.iter().copied().find(|source| source.actions().contains(&action)) else {
            return Err(json!({ "error": format!("{action} is not a feed action") }));
        };
        let run = async {
            let call = Call::authorize(&self.context, source, action, namespace, parameters);
            match parameters.get("lifecycleEvent").and_then(Value::as_str) {
                Some("CREATE") => call.await?.create().await,
                Some("READ") => call.await?.read().await,
                Some("UPDATE") => call.await?.update().await,
                Some("DELETE") => call.await?.delete().await,
                _ => Err(Failure::UnsupportedEvent),
            }
        };
        run.await.map_err(|failure| failure.into_result(source.dialect()))
    }
}

impl<'a> Call<'a> {
    async fn authorize(
        context: &'a Arc<Context>,
        source: &'static dyn Source,
        action: &'a str,
        namespace: &EntityName,
        parameters: &'a Parameters,
    ) -> Result<Self, Failure> {
        let trigger = trigger_name(parameters.get("triggerName"), namespace)?;
        context.groups.up_to_date(PROPOSE_TIMEOUT).await.map_err(Unavailable::from)?;
        let subject = match parameters.get("authKey") {
            None | Some(Value::Null) => context.host.default_subject(namespace),
            Some(key) => {
                let (key, namespace) = (key.as_str().unwrap_or_default().to_owned(), namespace.clone());
                match context.host.deployer(&key, &namespace) {
                    Some(subject) => Some(subject),
                    None => context.read(move |context| holder_of(context, &key, &namespace)).await?,
                }
            }
        };
        Ok(Self { context, source, action, parameters, trigger, subject: subject.ok_or(Failure::NotAuthorized)? })
    }

    async fn read(&self) -> Result<Value, Failure> {
        let loaded = self.load().await?;
        let preview = if self.replaces() { Some(self.preview(&loaded).await) } else { None };
        let Loaded { subscription, feed, secrets, .. } = loaded;
        let status = statuses(self.context, &self.trigger.path.namespace, vec![subscription]).await?.pop();
        let mut result = json!({ "config": self.source.describe(&feed, &self.context.public_url), "status": status });
        secrets.iter().for_each(|used| result["config"][used.credential.parameter] = used.to_json());
        preview.into_iter().for_each(|preview| result["replace"] = preview);
        if self.parameters.get("listCredentials") == Some(&Value::Bool(true)) {
            result["credentials"] = json!(sources::credentials::present(self.source.name(), &feed.config));
        }
        if !self.replaces()
            && let Some(warning) =
                crate::secrets::outdated_credential(self.source.name(), &feed.config, &secrets, self.parameters)
        {
            result["warnings"] = json!([warning]);
        }
        Ok(result)
    }

    /// The position is kept. A schedule continues from now, and is enabled again if it had ended.
    async fn update(&self) -> Result<Value, Failure> {
        let loaded = self.load().await?;
        let was_disabled = loaded.subscription.has_ended();
        if was_disabled && !matches!(self.source.delivery(), Delivery::Schedule(_)) {
            return Err(Failure::Refused(format!("/{} cannot be updated because it is disabled", self.trigger)));
        }
        let changed_ms = clock::unix_ms();
        let (spec, feed) = if self.replaces() {
            self.replacement(&loaded, changed_ms).await?
        } else {
            self.configure(loaded.spec().id, self.parameters, Some(&loaded), changed_ms).await?
        };
        let state = self.context.state(&spec).await?.0.unwrap_or_default();
        let ticks_after_ms = loaded.ticks_after_change(&state.position, crate::schedule::start_at(changed_ms));
        let Loaded { revision, subscription, feed: current, .. } = loaded;
        let mut change = feed.clone();
        self.source.add_previous(&mut change.config, &current.config);
        self.context.connectors.update(self.source, &change, &state.position).await?;
        let events_before = if was_disabled { state.events } else { subscription.events_before };
        let updated = Subscription {
            spec,
            changed_ms,
            ticks_after_ms,
            events_before,
            disabled: subscription.pause(),
            ..subscription
        };
        self.context.replace(revision, &updated).await?.ok_or(Failure::Conflict)?;
        let mut result = self.success();
        result.extend(self.source.created(&feed, &self.context.public_url));
        result.extend(self.replaces().then(|| ("replaced".to_owned(), true.into())));
        Ok(result.into())
    }

    /// The trigger does not fire once this has succeeded.
    async fn delete(&self) -> Result<Value, Failure> {
        for _ in 0..ATTEMPTS {
            let (trigger, stored) = self.documents().await?;
            let Some(Versioned { revision, value: Subscription { spec, .. } }) =
                stored.filter(|stored| stored.value.spec.source == self.source.name())
            else {
                // Some clients delete the trigger first, which takes the feed with it.
                return if trigger.is_none() { Ok(self.success().into()) } else { Err(self.not_found()) };
            };
            if let Some(deleted) = self.context.delete(revision, &spec).await? {
                self.context.remove_state(&spec, deleted).await?;
                return Ok(with_warnings(self.success(), self.await_release(&spec).await));
            }
        }
        Err(Failure::Conflict)
    }

    /// Returns a warning if what the deleted feed created on its server is still there.
    async fn await_release(&self, spec: &Spec) -> Option<String> {
        let sealed = spec.needs_release().then(|| spec.clone())?;
        let opened = self.context.read(move |context| sealed.open(context)).await;
        let (shown, secrets) = opened
            .map(|(source, feed, secrets)| (source.describe(&feed, &self.context.public_url), secrets))
            .unwrap_or_default();
        let left = match shown.get("slot").and_then(Value::as_str) {
            Some(slot) => format!("its replication slot {slot}, which retains the server's log,"),
            None => "what it created".to_owned(),
        };
        if let Some(unusable) = secrets.iter().find(|used| used.state.is_err()) {
            return Some(format!(
                "The previous feed has stopped, but {left} is still on its server, because the secret {} is missing or \
                 invalid. Remove it by hand.",
                unusable.name
            ));
        }
        let released = async {
            loop {
                let key = Release::meta_key(&spec.release_key());
                if let Ok(None) = self.context.read_latest(move |context| context.revision(&key)).await {
                    return;
                }
                tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(RELEASE_WAIT, released).await.err()?;
        Some(format!(
            "The previous feed has stopped, but {left} is still on its server. Whisp retries the removal for 7 days with \
             that feed's credentials. If they are no longer valid, remove it by hand."
        ))
    }

    /// The trigger's feed, if it is of this source.
    async fn load(&self) -> Result<Loaded, Failure> {
        let key = self.trigger.to_string();
        let loaded = self.context.read(move |context| context.load(&key)).await?;
        loaded.filter(|loaded| loaded.source.name() == self.source.name()).ok_or_else(|| self.not_found())
    }

    /// The trigger's revision and its feed of any source.
    async fn documents(&self) -> Result<(Option<Revision>, Option<Versioned<Subscription>>), Unavailable> {
        let name = self.trigger.clone();
        let read = move |context: &Context| {
            let feed = context.groups.document(&name.to_string())?;
            let entity = context.groups.store().meta().get(&MetaKey::Entity(name))?;
            let trigger = entity.filter(|stored| matches!(codec::decode(&stored.value), Ok(Entity::Trigger(_))));
            Ok((trigger.map(|stored| stored.revision), feed))
        };
        self.context.read(read).await
    }

    fn success(&self) -> Parameters {
        match self.source.dialect() {
            Dialect::Alarms => Parameters::from_iter([("status".to_owned(), "success".into())]),
            Dialect::Kafka => Parameters::new(),
        }
    }

    fn not_found(&self) -> Failure {
        Failure::Refused(format!("{NO_FEED} /{} in the database", self.trigger))
    }
}

/// Appends to the member `warnings` of `result`, which exists only if there are any.
fn with_warnings(mut result: Parameters, warnings: impl IntoIterator<Item = String>) -> Value {
    for warning in warnings {
        if let Value::Array(all) = result.entry("warnings").or_insert_with(|| json!([])) {
            all.push(warning.into());
        }
    }
    result.into()
}

/// Reads `name`, `/_/name` or `/namespace/name`.
fn trigger_name(parameter: Option<&Value>, namespace: &EntityName) -> Result<FullyQualifiedName, Failure> {
    let text = parameter.and_then(Value::as_str).ok_or(Failure::NoTriggerName)?;
    let segments: Vec<&str> = text.split('/').filter(|segment| !segment.is_empty()).take(3).collect();
    let invalid = |cause: &dyn std::fmt::Display| Failure::Refused(format!("the trigger name is not valid: {cause}"));
    let name = match segments[..] {
        [] => return Err(Failure::NoTriggerName),
        [name] | ["_", name] => name,
        [owner, name] if owner == namespace.as_str() => name,
        [_, _] => return Err(Failure::NotAuthorized),
        _ => return Err(invalid(&"triggers are not allowed in packages")),
    };
    let name = EntityName::new(name).map_err(|error| invalid(&error))?;
    Ok(FullyQualifiedName::new(EntityPath::namespace(namespace.clone()), name))
}

/// The subject whose key for `namespace` is `credentials`, unless it is blocked. Blocking.
fn holder_of(context: &Context, credentials: &str, namespace: &EntityName) -> Result<Option<String>, Unavailable> {
    let Some((uuid, key)) = credentials.split_once(':') else { return Ok(None) };
    let Some(stored) = context.groups.store().meta().get(&MetaKey::AuthKey(uuid.to_owned()))? else { return Ok(None) };
    let entry: AuthKeyEntry = codec::decode(&stored.value).map_err(Unavailable::unreadable)?;
    let Some(subject) = context.subject(&entry.subject)?.filter(|subject| !subject.blocked) else { return Ok(None) };
    let own = subject.namespaces.iter().find(|known| known.uuid == uuid && known.namespace == *namespace);
    Ok(own.is_some_and(|own| context.key.mac(key).ct_eq(&own.mac).into()).then_some(entry.subject))
}
