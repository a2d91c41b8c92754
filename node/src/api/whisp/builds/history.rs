//! Records each build, and serves the records at `GET …/buildlogs`. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{ActivationId, EntityName, FullyQualifiedName};
use whisp_base::clock;
use whisp_containers::backend::process::builds::{BuildError, BuildLog};
use whisp_entities::resolved::filter_name;
use whisp_invoke::build_history::{BuildHistory, BuildOutcome, BuildSummary};

use crate::api::{
    ApiState,
    openwhisk::activations::activation_query,
    request::{error::ApiError, extract::Call},
    whisp::logs::answer,
};

/// `GET …/buildlogs?name=&id=`: 200 the newest builds, or the one with `id` and its output · 400 · 403.
pub(in crate::api) async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let name = activation_query(&call.query)?.name;
    let id = call.query.parsed("id", "the ID of a build")?;
    let history = BuildHistory::new(&call.state.invoker, &namespace);
    let found = Box::pin(history.find(name.as_deref(), id)).await;
    answer(call, &found).await
}

/// A build that has not ended.
pub(super) struct Recording {
    pub log: BuildLog,
    action: FullyQualifiedName,
    start_ms: u64,
}

impl Recording {
    pub fn start(action: &FullyQualifiedName, log: BuildLog) -> Self {
        Self { log, action: action.clone(), start_ms: clock::unix_ms() }
    }

    pub async fn finish(&self, state: &ApiState, error: Option<&BuildError>) {
        let outcome = if error.is_some() { BuildOutcome::Failed } else { BuildOutcome::Succeeded };
        Box::pin(self.store(state, outcome, error.map(BuildError::to_string))).await;
    }

    pub async fn cancel(&self, state: &ApiState) {
        Box::pin(self.store(state, BuildOutcome::Cancelled, None)).await;
    }

    async fn store(&self, state: &ApiState, outcome: BuildOutcome, error: Option<String>) {
        let summary = BuildSummary {
            id: ActivationId::new(self.start_ms),
            name: filter_name(self.action.path.package.as_ref(), None, &self.action.name).to_string(),
            start: self.start_ms,
            end: clock::unix_ms(),
            outcome,
            error,
        };
        let history = BuildHistory::new(&state.invoker, &self.action.path.namespace);
        history.add(summary, &self.log.transcript()).await;
    }
}
