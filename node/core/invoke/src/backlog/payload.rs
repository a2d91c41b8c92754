//! Converts between a [`Job`] and the [`Envelope`] that its shard stores.
//!
//! Work that may become a dead letter is stored without the parameters of its action. Each attempt adds the current ones, so a corrected
//! parameter applies to retries and redrives, and a dead letter holds only what the caller sent. Ordered work is
//! stored in the same way, because a flow with an ordering key is expanded only when its turn comes, and so is a delayed call.

use std::{sync::Arc, time::Instant};

use protocol::{
    Activation, ActivationId, ActivationStatus, RawJson,
    activation::Response,
    annotations,
    call::ActionCall,
    codec::{self, DecodeError},
    envelope::{Envelope, Guarded, Input, Work},
    flow::Flow,
    map::{ItemTerms, SharedParameters},
    messages,
    retry::{RetryPolicy, RetryTerms},
    work::{FireInput, NewWork, Step},
};
use whisp_base::clock;
use whisp_cluster::{raft::ProposeError, sessions::lifecycle::Waiting};
use whisp_containers::kinds::BUILTIN;
use whisp_entities::{
    arguments::{overlay, rule_payload},
    resolved::{ActionType, ResolvedAction},
};

use super::{Backlog, legacy_fires};
use crate::{
    FULL_PAUSE, flow,
    job::{
        Job, failure, members_with_headers,
        unmerged::{Origin, Unmerged},
    },
    start::Rejection,
};
use whisp_records::activations::record::{self, Times};

/// Work as it was read back from its shard.
pub(super) struct Loaded {
    pub job: Job,
    pub policy: Option<RetryPolicy>,
    /// Set if its input cannot be decrypted.
    pub rejection: Option<Box<Rejection>>,
}

impl Backlog {
    /// `job` as its shard stores it. Work that has `started` needs no input unless it may become a dead letter.
    pub fn new_work(
        &self,
        job: &Job,
        action: Option<&ResolvedAction>,
        terms: Option<RetryTerms>,
        started: bool,
    ) -> NewWork {
        let keeps_input = terms.is_some_and(|terms| terms.keeps_input());
        let work = (keeps_input || !started).then(|| {
            let strips = keeps_input || job.ordering.is_some();
            let stripped = action.filter(|_| strips).and_then(|action| own_arguments(job, action));
            let input = self.own_input(job, action, stripped.as_deref().unwrap_or(&job.work.arguments));
            Work::new(&job.work, input, job.flow.clone())
        });
        let if_lost = record_if_lost(&job.work, action, clock::unix_ms());
        let ordering = job.ordering.as_deref().cloned();
        NewWork { work: Envelope { ordering, terms, work }.encode(), if_lost, started }
    }

    /// `job` as its shard stores it until the time in its ID.
    pub fn delayed_work(&self, job: &Job, action: &ResolvedAction, terms: Option<RetryTerms>) -> NewWork {
        let stripped = own_arguments(job, action);
        let arguments: &str = stripped.as_deref().unwrap_or(&job.work.arguments);
        // A flow is expanded when it is due, so this is the input of its steps.
        let is_flow = action.action_type != ActionType::Primitive;
        let (arguments, init_env) = self.guard(&job.work, Some(action), arguments, is_flow);
        let work = Work::new(&job.work, Input::Delayed { arguments, init_env }, None);
        let due_ms = job.work.activation_id.unix_ms();
        let mut if_lost = record_if_lost(&job.work, Some(action), due_ms);
        if_lost.annotations.set("waitTime", 0_u64);
        NewWork { work: Envelope { ordering: None, terms, work: Some(work) }.encode(), if_lost, started: false }
    }

    fn own_input(&self, job: &Job, action: Option<&ResolvedAction>, arguments: &str) -> Input {
        if let Some(task) = &job.task {
            return Input::Task(Arc::clone(task));
        }
        let is_of_flow = job.flow.is_some() || is_ordered_flow(job, action);
        let (arguments, init_env) = self.guard(&job.work, action, arguments, is_of_flow);
        Input::Own { arguments, init_env }
    }

    /// Encrypts what may hold credentials: the input of flows and their steps, feed actions and built-in actions,
    /// request headers, and values that override init parameters.
    fn guard(
        &self,
        work: &ActionCall,
        action: Option<&ResolvedAction>,
        arguments: &str,
        is_of_flow: bool,
    ) -> (Guarded<String>, Guarded<Vec<(String, String)>>) {
        let is_feed_or_builtin = |action: &ResolvedAction| {
            action.action.exec.kind() == BUILTIN || action.action.annotations.get(annotations::FEED).is_some()
        };
        let has_secrets =
            is_of_flow || action.is_some_and(is_feed_or_builtin) || members_with_headers(arguments).is_some();
        let arguments = if has_secrets {
            Guarded::Sealed(self.seal(work.activation_id, arguments))
        } else {
            Guarded::Plain(arguments.to_owned())
        };
        let init_env = if !work.init_env.is_empty() {
            let pairs = serde_json::json!(work.init_env).to_string();
            Guarded::Sealed(self.context.keys.data_key().seal(&init_env_label(work.activation_id), &pairs))
        } else {
            Guarded::Plain(work.init_env.clone())
        };
        (arguments, init_env)
    }

    /// Encrypts `text`, which belongs to the activation `id`, with the data key.
    pub fn seal(&self, id: ActivationId, text: &str) -> Vec<u8> {
        self.context.keys.data_key().seal(&id.to_string(), text)
    }

    /// The job of `waiting`. `None` if it is unreadable or has finished.
    pub(super) async fn load(&self, waiting: Waiting) -> Option<Loaded> {
        let Envelope { ordering, terms, work } = self.read(waiting).await?;
        let (stored, policy) = (work?, terms.and_then(|terms| terms.policy));
        let keeps_input = terms.is_some_and(|terms| terms.keeps_input());
        let mut job = Job { keeps_input, ..Job::new(stored.call(), stored.flow) };
        let (input, origin) = match stored.input {
            Input::Own { arguments, init_env } => {
                let is_unmerged = keeps_input || ordering.is_some();
                (self.unseal_own(stored.id, arguments, init_env), is_unmerged.then_some(Origin::Attempt))
            }
            Input::Delayed { arguments, init_env } => {
                // `waitTime` counts from the due time. The job keeps the time of the call, to recognize a deleted user.
                job.work.received_ms = job.work.received_ms.max(stored.id.unix_ms());
                (self.unseal_own(stored.id, arguments, init_env), Some(Origin::Attempt))
            }
            Input::Task(task) => {
                job.task = Some(task);
                (Some(Default::default()), None)
            }
            Input::Map { parameters, arguments } => {
                let arguments = match parameters {
                    Some(parameters) => over(self.unseal_parameters(stored.id, &parameters.sealed), &arguments),
                    None => Some(arguments),
                };
                (arguments.map(|arguments| (arguments, Vec::new())), Some(Origin::Rule))
            }
            Input::Item { terms, arguments } => {
                job.admitted_under = Some(terms.rates);
                let arguments = match terms.parameter_bytes {
                    0 => Some(arguments),
                    _ => over(Box::pin(self.parameters_of(&job.work, terms)).await?, &arguments),
                };
                (arguments.map(|arguments| (arguments, Vec::new())), Some(Origin::Rule))
            }
            Input::Fire(fire) => {
                let read = || self.context.groups.fire_input(waiting.shard, fire);
                let input = self.read_with(waiting.id, read, codec::decode::<FireInput>).await?;
                job.trigger_parameters = Some(input.parameters.clone());
                (self.unseal_fire(fire, &input).map(|arguments| (arguments, Vec::new())), Some(Origin::Rule))
            }
        };
        job.unmerged = origin.map(Unmerged::new);
        become_attempt(&mut job, waiting.id);
        if ordering.is_some() {
            job.work.lineage.chain.holds_key = true;
        }
        let Some((arguments, init_env)) = input else {
            tracing::error!(
                activation_id = %waiting.id,
                "failed to decrypt the input of an accepted activation"
            );
            let response = failure(ActivationStatus::WhiskError, messages::CORRUPTED);
            let rejection = record::fallback(&job.work, None, response, clock::unix_ms()).into();
            return Some(Loaded { job, policy, rejection: Some(rejection) });
        };
        (job.work.arguments, job.work.init_env) = (arguments.into(), init_env);
        if job.trigger_parameters.is_some() {
            legacy_fires::upgrade(&mut job.work);
        }
        Some(Loaded { job, policy, rejection: None })
    }

    fn unseal_own(
        &self,
        id: ActivationId,
        arguments: Guarded<String>,
        init_env: Guarded<Vec<(String, String)>>,
    ) -> Option<(String, Vec<(String, String)>)> {
        let key = self.context.keys.data_key();
        let arguments = match arguments {
            Guarded::Plain(arguments) => arguments,
            Guarded::Sealed(sealed) => key.unseal(&id.to_string(), &sealed)?,
        };
        let init_env = match init_env {
            Guarded::Plain(init_env) => init_env,
            Guarded::Sealed(sealed) => serde_json::from_str(&key.unseal(&init_env_label(id), &sealed)?).ok()?,
        };
        Some((arguments, init_env))
    }

    /// The sealed parameters of `map` as JSON.
    pub fn unseal_parameters(&self, map: ActivationId, sealed: &[u8]) -> Option<RawJson> {
        Some(RawJson::checked(&self.context.keys.data_key().unseal(&map.to_string(), sealed)?))
    }

    /// Those of the map that `work` has the ID of. `None` if its run is over, and `Some(None)` if they cannot be decrypted.
    async fn parameters_of(&self, work: &ActionCall, terms: ItemTerms) -> Option<Option<RawJson>> {
        let map = work.activation_id;
        let read = || async {
            let stored = self.context.groups.map_parameters(&work.namespace, map, terms.run).await?;
            Ok(stored.map(|SharedParameters { sealed, .. }| sealed))
        };
        let unseal = || async {
            let sealed = self.read_with(map, read, |sealed| Ok(sealed.to_vec())).await.ok_or(())?;
            Ok::<_, ()>(self.unseal_parameters(map, &sealed))
        };
        self.map_parameters.entry(map, terms, Instant::now()).get_or_try_init(unseal).await.ok().cloned()
    }

    fn unseal_fire(&self, fire: ActivationId, input: &FireInput) -> Option<String> {
        let headers = self.context.keys.data_key().unseal(&fire.to_string(), &input.sealed_headers)?;
        let payload = rule_payload(&input.parameters, &RawJson::checked(&headers), &input.payload).ok()?;
        Some(payload.as_str().to_owned())
    }

    /// The envelope of `waiting`. `None` if it is unreadable or the activation has finished.
    pub(super) async fn read(&self, waiting: Waiting) -> Option<Envelope> {
        let read = || self.context.groups.accepted_work(waiting.shard, waiting.id);
        self.read_with(waiting.id, read, Envelope::decode).await
    }

    /// Retries `read` while the shard has no leader.
    async fn read_with<T, F: Future<Output = Result<Option<Vec<u8>>, ProposeError>>>(
        &self,
        id: ActivationId,
        read: impl Fn() -> F,
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Option<T> {
        let error = loop {
            match read().await {
                Ok(bytes) => match decode(&bytes?) {
                    Ok(payload) => return Some(payload),
                    Err(error) => break error.to_string(),
                },
                Err(error) if error.may_pass() && !self.context.is_stopping() => tokio::time::sleep(FULL_PAUSE).await,
                Err(error) => break error.to_string(),
            }
        };
        tracing::error!(activation_id = %id, error, "failed to read accepted activation");
        None
    }
}

/// `arguments` over the `parameters` of their map, if those could be decrypted.
fn over(parameters: Option<RawJson>, arguments: &str) -> Option<String> {
    Some(overlay(&parameters?, &RawJson::checked(arguments)).ok()?.as_str().to_owned())
}

/// `work` as the current step of `flow`.
pub(super) fn step(work: NewWork, flow: &Flow) -> Step {
    Step { work, enclosing: flow::records_if_lost(flow) }
}

/// The record of `work` if its node is lost, for a start at `start_ms`. `apply` fills in the response.
pub(crate) fn record_if_lost(work: &ActionCall, action: Option<&ResolvedAction>, start_ms: u64) -> Activation {
    let response = Response { status: ActivationStatus::WhiskError, result: None, size: None };
    match action {
        Some(action) => record::record(work, action, response, &Times::never_ran(work.received_ms, start_ms)),
        None => record::fallback(work, None, response, start_ms),
    }
}

fn is_ordered_flow(job: &Job, action: Option<&ResolvedAction>) -> bool {
    job.ordering.is_some() && action.is_some_and(|action| action.action_type != ActionType::Primitive)
}

/// Makes `job` the attempt `id`. The stored payload keeps the id that it was accepted and sealed with.
fn become_attempt(job: &mut Job, id: ActivationId) {
    if job.work.activation_id == id {
        return;
    }
    if job.flow.is_none() {
        // A caller waits for a whole flow, but only for the first attempt of an action.
        job.work.lineage.chain.detach();
    }
    // `waitTime` counts from the end of the backoff, which a user may have brought forward.
    (job.work.activation_id, job.work.received_ms) = (id, id.unix_ms().min(whisp_base::clock::unix_ms()));
    if let Some(step) = job.flow.as_mut().and_then(|flow| Arc::make_mut(flow).top.record.logs.last_mut()) {
        *step = id.to_string();
    }
}

/// The arguments of `job` as its caller sent them. `None` if they hold no parameter of `action`.
fn own_arguments(job: &Job, action: &ResolvedAction) -> Option<String> {
    // The input of a flow is the bare payload already.
    if job.flow.is_none() && action.action_type != ActionType::Primitive {
        return None;
    }
    job.first_action.as_deref().unwrap_or(action).own_arguments(&job.work.arguments)
}

/// Binds sealed init parameters to their activation, and keeps them from passing as its arguments.
fn init_env_label(id: ActivationId) -> String {
    format!("{id}/init")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::job::fixtures::{action, work};

    const PARAMETERS: &str = r#"[{"key":"a","value":1},{"key":"b","value":{"c":" "}},{"key":"token","value":"old"}]"#;

    fn call(action: &ResolvedAction, payload: &str) -> Job {
        let arguments = action.arguments(payload).unwrap().run.as_str().into();
        Job::new(ActionCall { arguments, ..work() }, None)
    }

    #[test]
    fn stored_work_has_exactly_the_arguments_that_were_sent() {
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        let action = action(PARAMETERS);
        for sent in [
            "{}",
            r#"{"a":1}"#,
            r#"{"a":2,"x":1}"#,
            r#"{ "x" : "é", "a" : 1 ,"b":{"c":" "}}"#,
            r#"{"a":2,"a":1}"#,
            r#"{"a":1,"a":2}"#,
            r#"{"\u0061":1}"#,
        ] {
            assert_eq!(parse(&own_arguments(&call(&action, sent), &action).unwrap()), parse(sent), "{sent}");
        }
    }

    #[test]
    fn an_update_during_a_blocking_call_neither_stores_a_parameter_nor_drops_an_argument() {
        let updated = action(r#"[{"key":"a","value":2},{"key":"token","value":"new"}]"#);
        let first = action(PARAMETERS);
        let job = Job { first_action: Some(Arc::clone(&first)), ..call(&first, r#"{"a":2}"#) };
        assert_eq!(own_arguments(&job, &updated).unwrap(), r#"{"a":2}"#);
    }
}
