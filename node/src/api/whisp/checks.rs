//! `PUT …/checks/[{package}/]{name}`: builds and initializes the function that the same `PUT` of `…/actions` would store.
//! It stores nothing. Not in OpenWhisk.

use std::{sync::Arc, time::Duration};

use actix_web::{HttpResponse, web::Data};
use protocol::{
    FullyQualifiedName,
    entity::{Exec, Parameters},
    json::Members,
};
use whisp_entities::{
    actions::{PutAction, build::BuildScope, candidate::Candidate},
    resolved::ResolvedAction,
    rollouts::Delivery,
};
use whisp_invoke::load_check::{LoadCheck, LoadOutcome};

use super::builds::{self, Build, Listener};
use crate::api::{
    ApiState,
    openwhisk::actions,
    request::{
        body::{Body, BodyPermit, MAX_BODY, ReadBody},
        collections,
        error::ApiError,
        extract::Call,
        respond,
    },
    transport::relay,
};

/// How long a check waits for room on a busy node, by default and with `wait=false`.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const BRIEF_QUEUE_TIMEOUT: Duration = Duration::from_millis(250);
/// Marks a check that a peer has passed to this node, which must not pass it on.
const PLACED_HEADER: &str = "x-whisp-check-placed";

/// `?build=&noCache=&stream=&wait=`: 200 the outcome · 400 also for an app or sequence, or with `output` if the build fails ·
/// 403 · 404 no such package · 409 · 413 · 429 too many builds.
pub async fn put(call: &Call, name: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&name.path.namespace, &name)?;
    let entities = &call.state.entities;
    let body = body.json(&call.caller.namespace, MAX_BODY).await?;
    let bytes = body.bytes.clone();
    let decode = actions::decoder(call, Ok(true)).await?;
    let ((mut put, package_parameters), permit) =
        body.decode(move |body| Ok((decode(body)?, package_parameters(body)?))).await?;
    collections::check_sizes(call, package_parameters.as_ref(), None).await?;

    let scope = entities.needs_build(&name, &mut put, call.query.boolean("build", false)?).await?;
    let candidate = Candidate { name, package_parameters };
    let action = candidate.resolve(entities, &put).await?;
    if action.app.is_some() || matches!(action.action.exec, Exec::Sequence { .. }) {
        return Err(ApiError::bad_request("Only a function can be checked, not an app or a sequence."));
    }

    let load = LoadCheck { invoker: &call.state.invoker, action: &action };
    let peers = if scope.is_some() { load.better_builders() } else { load.better_nodes() };
    let is_placed = call.request().headers().contains_key(PLACED_HEADER);
    if !is_placed && !peers.is_empty() {
        return relay::forward_bytes(call, &peers, bytes, Some(PLACED_HEADER)).await;
    }
    if is_placed && scope.is_some() && !builds::can_build(call, action.action.exec.kind()) {
        return Ok(respond::ok(&LoadOutcome::skipped("The node that runs it cannot build it.")));
    }

    let queue_timeout = if call.query.boolean("wait", true)? { QUEUE_TIMEOUT } else { BRIEF_QUEUE_TIMEOUT };
    let check = Check { state: call.state.clone(), candidate, queue_timeout };
    match scope {
        Some(scope) => Box::pin(check.build_and_load(call, put, scope, permit)).await,
        None => {
            let load = move |listener: Listener| async move {
                // The permit covers the code, which stays in memory.
                let _permit = permit;
                check.load(&action, &listener).await
            };
            builds::respond_with(call, load).await
        }
    }
}

fn package_parameters(body: &ReadBody) -> Result<Option<Parameters>, ApiError> {
    let members = Members::parse(body.text()?)?;
    let parameters = members.optional("packageParameters").map(Parameters::from_json).transpose()?;
    Ok(parameters)
}

/// The parts of a request that its check needs. A streamed check outlives the handler.
struct Check {
    state: Data<ApiState>,
    candidate: Candidate,
    queue_timeout: Duration,
}

impl Check {
    async fn build_and_load(
        self,
        call: &Call,
        put: PutAction,
        scope: BuildScope,
        body: Option<BodyPermit>,
    ) -> Result<HttpResponse, ApiError> {
        let build = Build::enqueue(call, self.candidate.clone(), put, scope, Delivery::Direct).await?;
        drop(body);
        let (checked, transaction) = (call.state.services.builds.checked.clone(), call.transaction.clone());
        let run = move |listener: Listener| async move {
            let built = match build.run(&listener).await {
                Ok(built) => built,
                Err(response) => return response,
            };
            let action = match self.candidate.resolve_built(&self.state.entities, &built).await {
                Ok(action) => Arc::new(action),
                Err(error) => return ApiError::from(error).respond(&transaction),
            };
            checked.insert(Arc::clone(&action));
            self.load(&action, &listener).await
        };
        builds::respond_with(call, run).await
    }

    async fn load(&self, action: &ResolvedAction, listener: &Listener) -> HttpResponse {
        let load = LoadCheck { invoker: &self.state.invoker, action };
        tokio::select! {
            outcome = load.run(self.queue_timeout) => respond::ok(&outcome),
            () = builds::disconnected(listener) => respond::ok(&LoadOutcome::skipped("The client disconnected.")),
        }
    }
}
