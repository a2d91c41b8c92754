//! `…/maps`: one action run over many inputs. Not in OpenWhisk.

use std::{
    ops::{Range, RangeInclusive},
    time::Duration,
};

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{
    ActivationId, EntityName, ErrorCode, FullyQualifiedName,
    map::query::{MapReport, PageEntry, PageQuery, ResultQuery},
};
use whisp_entities::{EntityError, auth::Role, resolve::invoked_name};
use whisp_invoke::{
    InvocationError,
    maps::{
        MAX_DEPTH, Maps, Requester,
        document::{results_document, status_document},
        request::{self, MAX_REQUEST, MapRequest, RerunRequest},
    },
};
use whisp_public_api::bodies::maps::MapDocument;

use crate::api::{
    openwhisk::invoke,
    request::{
        body::Body, collections, error::ApiError, extract::Call, idempotency::KeyedRequest, large, ordered_calls,
        respond, roles, visible,
    },
};

const DEFAULT_LIST: u32 = 30;
const MAX_LIST: u32 = 200;
const DEFAULT_RESULTS: u32 = 1000;
const MAX_RESULTS: u32 = 10_000;
const MAX_WAIT_MS: u32 = 30_000;
const NOT_THE_CREATOR: &str =
    "Another key has created this map, so uploading to it or starting it needs the role 'deployer'.";

/// A request about the maps of the caller's namespace. Every route answers 403 for another namespace, 404 and 503.
pub struct MapCall<'a> {
    call: &'a Call,
    maps: &'a Maps,
    namespace: &'a EntityName,
}

/// The results of the map `id`, also for a container with its state token.
pub async fn results(call: &Call, namespace: &EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    MapCall::new(call, namespace)?.results(parse_id(id)?).await
}

impl<'a> MapCall<'a> {
    pub fn new(call: &'a Call, namespace: &'a EntityName) -> Result<Self, ApiError> {
        call.must_own(namespace, namespace)?;
        Ok(Self { call, maps: &call.state.services.maps, namespace })
    }

    /// `?limit=&before=`: 200, the newest first.
    pub async fn list(&self) -> Result<HttpResponse, ApiError> {
        let limit = self.number("limit", 1..=MAX_LIST)?.unwrap_or(DEFAULT_LIST);
        let before = self.call.query.parsed("before", "the ID of a map")?;
        let maps = self.call.state.groups.map_reports(self.namespace, before, limit).await?;
        let documents: Vec<MapDocument> = maps.into_iter().map(status_document).collect();
        collections::document(self.call, &documents).await
    }

    pub async fn limits(&self) -> Result<HttpResponse, ApiError> {
        Ok(respond::ok(&self.maps.limits(self.namespace).await?))
    }

    pub async fn get(&self, id: &str) -> Result<HttpResponse, ApiError> {
        Ok(respond::ok(&self.maps.describe(self.namespace, parse_id(id)?).await?))
    }

    pub async fn cancel(&self, id: &str) -> Result<HttpResponse, ApiError> {
        Ok(ok(self.maps.cancel(self.namespace, parse_id(id)?).await?))
    }

    pub async fn delete(&self, id: &str) -> Result<HttpResponse, ApiError> {
        Ok(ok(self.maps.delete(self.namespace, parse_id(id)?).await?))
    }

    /// 202 · 413 · 422 the idempotency key had another body · 429 · 508.
    pub async fn create(&self, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let body = body.json(self.namespace, MAX_REQUEST).await?;
        let request = MapRequest::parse(body.text()?, self.namespace)?;
        let keyed = KeyedRequest::of(self.call, "maps", &request.action, body.text()?)?;
        if let Some(keyed) = &keyed
            && let Some(earlier) = keyed.earlier().await?
        {
            return Ok(earlier.mark(accepted(self.bound_map(earlier.id).await?)));
        }
        let requester = self.admit(&request.action, request.then.as_ref()).await?;
        let created = self.maps.create(&requester, request, keyed.as_ref().map(KeyedRequest::claim)).await?;
        let created = created.map_err(InvocationError::Key);
        let Some(keyed) = keyed else { return Ok(accepted(self.maps.get(self.namespace, created?).await?)) };
        let bound = keyed.accepted(created)?;
        Ok(bound.mark(accepted(self.bound_map(bound.id).await?)))
    }

    /// The map that an idempotency key is bound to. The key outlasts its deletion.
    async fn bound_map(&self, id: ActivationId) -> Result<MapReport, ApiError> {
        self.maps.get(self.namespace, id).await.map_err(|error| match error.code() {
            ErrorCode::NotFound => ApiError::new(
                ErrorCode::NotFound,
                format!(
                    "The idempotency key belongs to the map {id}, which was deleted or has expired. Use another key."
                ),
            ),
            _ => error.into(),
        })
    }

    /// 200 · 403 · 409 a gap, or other content · 413.
    pub async fn upload(&self, id: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let id = parse_id(id)?;
        let body = body.json(self.namespace, MAX_REQUEST).await?;
        let (upload, _permit) = body.decode(|body| Ok(request::upload(body.text()?)?)).await?;
        self.check_creator(id).await?;
        Ok(ok(self.maps.upload(self.namespace, id, upload).await?))
    }

    /// 202 · 403 · 409 another total.
    pub async fn start(&self, id: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let id = parse_id(id)?;
        let total = request::start(body.json(self.namespace, MAX_REQUEST).await?.text()?)?;
        self.check_creator(id).await?;
        Ok(accepted(self.maps.start(self.namespace, id, total).await?))
    }

    /// 202 · 403 the stored parameters would go elsewhere · 409 running, or nothing left · 429 · 508.
    pub async fn rerun(&self, id: &str, body: &mut Body) -> Result<HttpResponse, ApiError> {
        let id = parse_id(id)?;
        let request = RerunRequest::parse(body.json(self.namespace, MAX_REQUEST).await?.text()?, self.namespace)?;
        let report = self.maps.get(self.namespace, id).await?;
        let (held, then) = (&report.map.held, request.then.as_ref().or(report.map.options.then.as_ref()));
        let requester = self.admit(&invoked_name(&held.action, held.binding.as_ref()), then).await?;
        Ok(accepted(self.maps.rerun(&requester, report, request).await?))
    }

    /// `?from=&limit=&failed=&indexes=&wait=`: 200.
    async fn results(&self, id: ActivationId) -> Result<HttpResponse, ApiError> {
        let results = ResultQuery {
            id,
            from: self.number("from", 0..=u32::MAX)?.unwrap_or(0),
            limit: self.number("limit", 1..=MAX_RESULTS)?.unwrap_or(DEFAULT_RESULTS),
            omits_successes: self.call.query.boolean("failed", false)?,
        };
        let query = PageQuery { results, indexes: self.indexes()? };
        let wait = Duration::from_millis(self.number("wait", 0..=MAX_WAIT_MS)?.unwrap_or(0).into());
        self.maps.await_results(self.namespace, &query, wait).await?;
        large::whole(self.call, self.call.state.groups.shard_of(self.namespace), async || {
            let mut page = self.maps.results(self.namespace, query.clone()).await?;
            for PageEntry { outcome, input, .. } in &mut page.entries {
                for json in outcome.iter_mut().map(|outcome| &mut outcome.result).chain(input) {
                    if let Some(shown) = visible::without_keys(self.call.access.role, json) {
                        *json = shown;
                    }
                }
            }
            serde_json::to_string(&results_document(page)).map_err(respond::json_error)
        })
        .await
    }

    /// Inputs run with the key and the parameters of the map's creator, so another invoker must not add or start them.
    async fn check_creator(&self, id: ActivationId) -> Result<(), ApiError> {
        let Call { access, caller, state, .. } = self.call;
        if access.role >= Role::Deployer {
            return Ok(());
        }
        match state.groups.map_caller(self.namespace, id).await? {
            Some(creator) if creator.key_uuid() != Some(&caller.uuid) => {
                Err(ApiError::new(ErrorCode::Forbidden, NOT_THE_CREATOR))
            }
            _ => Ok(()),
        }
    }

    /// A run is admitted like one invocation of its actions.
    async fn admit(
        &self,
        action: &FullyQualifiedName,
        then: Option<&FullyQualifiedName>,
    ) -> Result<Requester, ApiError> {
        let call = self.call;
        let invoker = &call.state.invoker;
        let _permit = invoker.throttle().admit_invocation(call.account()).await?;
        for name in [action].into_iter().chain(then) {
            let action =
                call.state.entities.resolve(self.namespace, name).await.map_err(|error| naming(name, error))?;
            roles::check_action(call, &action.action)?;
            invoke::check_runnable(call, &action).await?;
        }
        // Only a call that waits inherits its caller's chain.
        let lineage = ordered_calls::lineage(
            invoker,
            call.request(),
            ordered_calls::member_source(call),
            &call.transaction,
            call.received_ms,
            Some(Duration::ZERO),
        )
        .await?;
        let requester = Requester {
            identity: call.caller.clone(),
            role: call.access.role,
            lineage,
            extra_logging: call.extra_logging,
        };
        if requester.map_depth() >= MAX_DEPTH {
            return Err(ApiError::loop_detected(format!("Maps can be nested only {MAX_DEPTH} deep.")));
        }
        Ok(requester)
    }

    fn indexes(&self) -> Result<Option<Vec<Range<u32>>>, ApiError> {
        let Some(text) = self.call.query.parsed::<String>("indexes", "ranges")? else { return Ok(None) };
        request::ranges(&text).map(Some).map_err(|expected| ApiError::query("indexes", expected))
    }

    fn number(&self, name: &str, allowed: RangeInclusive<u32>) -> Result<Option<u32>, ApiError> {
        let expected = format!("from {} to {}", allowed.start(), allowed.end());
        match self.call.query.parsed::<u32>(name, &expected)? {
            Some(number) if !allowed.contains(&number) => Err(ApiError::query(name, format!("it must be {expected}"))),
            number => Ok(number),
        }
    }
}

/// A request has a map and up to two actions, so a 404 must say which is missing.
fn naming(action: &FullyQualifiedName, error: EntityError) -> ApiError {
    match error.code() {
        ErrorCode::NotFound => ApiError::new(ErrorCode::NotFound, format!("The action '{action}' does not exist.")),
        _ => error.into(),
    }
}

fn parse_id(text: &str) -> Result<ActivationId, ApiError> {
    text.parse().map_err(|_| ApiError::bad_request("The ID of a map has 32 hexadecimal digits."))
}

fn ok(map: MapReport) -> HttpResponse {
    respond::ok(&status_document(map))
}

fn accepted(map: MapReport) -> HttpResponse {
    respond::json(StatusCode::ACCEPTED, &status_document(map))
}
