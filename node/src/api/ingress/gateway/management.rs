//! `createApi`, `getApi` and `deleteApi`: web actions of `/whisk.system/apimgmt` in OpenWhisk, answered by the node here.
//!
//! They act on the namespace of the caller's key. `accesstoken` and `spaceguid` are ignored.

use actix_web::{
    HttpResponse,
    http::{
        Method, StatusCode,
        header::{ALLOW, AUTHORIZATION, HeaderValue},
    },
};
use protocol::{ByteSize, ErrorCode, identity::Identity, json::ObjectWriter};
use serde_json::{Map, Value, json};
use whisp_cluster::audit::acting;
use whisp_entities::auth::{AuthError, Refusal};
use whisp_gateway::{Creation, Exported, Gateway, GatewayError, MAX_SWAGGER_BYTES, Removal, check_complexity};
use whisp_public_api::routes::IngressRoute;

use super::{call::GatewayCall, origin};
use crate::api::{
    request::{
        body::{Body, BodyPermit, ReadBody, blocking},
        error::ApiError,
        extract::Query,
        respond, roles,
    },
    transport::proxies::client_address,
};

/// Leaves room for a document that is indented and sent as a string.
const MAX_CREATE_BODY: ByteSize = ByteSize(4 * MAX_SWAGGER_BYTES as u64);
const MAX_OTHER_BODY: ByteSize = ByteSize(8 << 10);
/// OpenWhisk's value for fields that only an earlier gateway had.
const NOT_USED: &str = "Not Used";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Get,
    Delete,
}

impl Action {
    /// The action at `path`, which follows `/api/v1`.
    pub fn at(path: &str) -> Option<Self> {
        let name = path.strip_prefix("/web/whisk.system/apimgmt/")?;
        match name.strip_suffix(".http").unwrap_or(name) {
            "createApi" => Some(Self::Create),
            "getApi" => Some(Self::Get),
            "deleteApi" => Some(Self::Delete),
            _ => None,
        }
    }

    fn route(self) -> IngressRoute {
        match self {
            Self::Create => IngressRoute::CreateApi,
            Self::Get => IngressRoute::GetApi,
            Self::Delete => IngressRoute::DeleteApi,
        }
    }

    /// OpenWhisk takes any method, but a GET must change nothing.
    fn methods(self) -> &'static str {
        match self {
            Self::Create => "POST, PUT",
            Self::Get => "GET, POST",
            Self::Delete => "DELETE, POST",
        }
    }
}

enum Failure {
    /// What OpenWhisk's actions return as an application error.
    Refused(String),
    Request(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Request(error)
    }
}

impl Failure {
    fn of(prefix: &str, error: GatewayError) -> Self {
        Self::Request(match error {
            GatewayError::Refused(text) => return Self::Refused(format!("{prefix}{text}")),
            GatewayError::Propose(error) => error.into(),
            // wskdeploy retries on this text.
            GatewayError::Contended => {
                ApiError::new(ErrorCode::Conflict, "Concurrent modification to resource detected.")
            }
            GatewayError::Document(_) | GatewayError::Unreadable(_) => {
                tracing::error!(%error, "failed to read an API");
                ApiError::default_of(ErrorCode::Internal)
            }
        })
    }
}

fn refused<T>(text: &str) -> Result<T, Failure> {
    Err(Failure::Refused(text.to_owned()))
}

/// 200 · 502 `{"error"}` for a wrong key or argument · 400 malformed body · 401 expired key · 403 role · 405 · 409 · 413 · 415 · 429 ·
/// 503.
pub(super) async fn answer(call: &GatewayCall<'_>, action: Action, body: &mut Body) -> HttpResponse {
    let method = call.request.method();
    let mut response = if method == Method::OPTIONS {
        respond::text("OK")
    } else if !action.methods().split(", ").any(|allowed| allowed == method.as_str()) {
        let error = format!("HTTP method not allowed, supported methods: {}", action.methods());
        let mut response =
            respond::json(StatusCode::METHOD_NOT_ALLOWED, &json!({ "error": error, "code": call.transaction }));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(action.methods()));
        response
    } else {
        match run(call, action, body).await {
            Ok(response) => response,
            // Without `code`, by which clients tell an application error from the platform's.
            Err(Failure::Refused(error)) => respond::json(StatusCode::BAD_GATEWAY, &json!({ "error": error })),
            Err(Failure::Request(error)) => error.respond(call.transaction),
        }
    };
    respond::finish(&mut response, call.transaction, true);
    response
}

async fn run(call: &GatewayCall<'_>, action: Action, body: &mut Body) -> Result<HttpResponse, Failure> {
    let (request, state) = (call.request, call.state);
    state.groups.up_to_date(whisp_cluster::raft::PROPOSE_TIMEOUT).await.map_err(ApiError::from)?;
    let header = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
    let caller = match state.keys.admit(header, || client_address(request), call.received_ms) {
        Ok(caller) => roles::require_for(&caller.access, action.route()).map(|()| caller.identity)?,
        Err(
            error @ (Refusal::Expired(_)
            | Refusal::SignInExpired
            | Refusal::Auth(AuthError::TooManyFailures | AuthError::Unavailable)),
        ) => {
            return Err(ApiError::from(error).into());
        }
        Err(_) if action == Action::Create => return refused("A valid auth key is required."),
        Err(_) => return refused("Invalid authentication."),
    };
    if action == Action::Create && state.groups.store().space().is_full() {
        return Err(ApiError::unavailable(protocol::messages::DISK_FULL).into());
    }
    let limit = if action == Action::Create { MAX_CREATE_BODY } else { MAX_OTHER_BODY };
    body.check_declared(limit)?;
    let received = body.json(&caller.namespace, limit).await?;
    let actor = |name: &str| {
        let described = format!("{} apimgmt/{name}", request.method());
        Some(state.keys.actor(&caller, client_address(request).to_string(), described))
    };
    match action {
        Action::Create => acting(actor("createApi"), create(call, &caller, received)).await,
        Action::Get => get(call, &caller, Arguments::parse(call, received).await?, body).await,
        Action::Delete => {
            let arguments = Arguments::parse(call, received).await?;
            acting(actor("deleteApi"), delete(call.gateway, &caller, &arguments)).await
        }
    }
}

async fn create(call: &GatewayCall<'_>, caller: &Identity, received: ReadBody) -> Result<HttpResponse, Failure> {
    let failed = |error| Failure::of(Creation::FAILURE, error);
    let turn = call.gateway.turn(caller).await.map_err(failed)?;
    let mut arguments = Arguments::parse(call, received).await?;
    let (origin, namespace) = (origin(call.request, call.gateway), caller.namespace.clone());
    let (apidoc, response_type, url) = (arguments.take("apidoc"), arguments.text("responsetype"), origin.clone());
    let creation = blocking(move || Creation::parse(apidoc, response_type.as_deref(), &namespace, &url));
    let creation = creation.await?.map_err(Failure::Refused)?;
    let (api, warnings) = call.gateway.create_api(turn, creation).await.map_err(failed)?;
    Ok(respond::json_text(StatusCode::OK, described(&api, caller, &origin, &warnings)))
}

async fn get(
    call: &GatewayCall<'_>,
    caller: &Identity,
    arguments: Arguments,
    body: &Body,
) -> Result<HttpResponse, Failure> {
    let format = arguments.text("outputFormat").map(|format| format.to_lowercase());
    if !matches!(format.as_deref(), None | Some("apigw" | "swagger")) {
        return refused("Invalid outputFormat value. Valid values are: apigw, swagger");
    }
    // Clients send `undefined` for no limit, and apply `relpath` and `operation` themselves.
    let number = |name| arguments.text(name).and_then(|text| text.parse::<usize>().ok());
    let (skip, limit) = (number("skip").unwrap_or(0), number("limit").filter(|limit| *limit > 0).unwrap_or(usize::MAX));
    let (api, origin) = (arguments.text("basepath"), origin(call.request, call.gateway));
    let read = async {
        let apis =
            call.gateway.export(&caller.namespace, api, skip, limit).await.map_err(|error| Failure::of("", error))?;
        let caller = caller.clone();
        let row = move |api| {
            format!(r#"{{"id":"{NOT_USED}","key":"{NOT_USED}","value":{}}}"#, described(&api, &caller, &origin, &[]))
        };
        let render = move || format!(r#"{{"apis":[{}]}}"#, apis.into_iter().map(row).collect::<Vec<_>>().join(","));
        Ok::<_, Failure>(blocking(render).await?)
    };
    let json = body.budget().limit_read(&caller.namespace, None, read).await?;
    let permit = body.budget().reserve(&caller.namespace, json.len() as u64).await?;
    Ok(respond::large_json(json, permit))
}

async fn delete(gateway: &Gateway, caller: &Identity, arguments: &Arguments) -> Result<HttpResponse, Failure> {
    let Some(api) = arguments.text("basepath") else { return refused("basepath is required.") };
    let removal = Removal { api, path: arguments.text("relpath"), method: arguments.text("operation") };
    if removal.path.is_none() && removal.method.is_some() {
        return refused("When specifying an operation, the path is required.");
    }
    let failed = |error| Failure::of("API deletion failure: ", error);
    let turn = gateway.turn(caller).await.map_err(failed)?;
    let warnings = gateway.delete_api(turn, removal).await.map_err(failed)?;
    let body = if warnings.is_empty() { json!({}) } else { json!({ "warnings": warnings }) };
    Ok(respond::json_text(StatusCode::OK, body.to_string()))
}

fn described(api: &Exported, caller: &Identity, origin: &str, warnings: &[String]) -> String {
    let mut object = ObjectWriter::new(String::with_capacity(256 + api.swagger.len()));
    object.string("namespace", NOT_USED);
    object.raw("gwApiActivated", "true");
    object.string("tenantId", NOT_USED);
    object.string("gwApiUrl", &Gateway::url(origin, &caller.namespace, &api.base_path));
    object.raw("apidoc", &api.swagger);
    if !warnings.is_empty() {
        object.raw("warnings", &json!(warnings).to_string());
    }
    object.finish()
}

/// The members of the JSON body and, with lower precedence, the query.
struct Arguments {
    query: Query,
    members: Map<String, Value>,
    _permit: Option<BodyPermit>,
}

impl Arguments {
    async fn parse(call: &GatewayCall<'_>, received: ReadBody) -> Result<Self, ApiError> {
        let decoded = received.decode(|body| match body.text()?.trim() {
            "" => Ok(Map::new()),
            text => {
                check_complexity(text).map_err(ApiError::malformed)?;
                serde_json::from_str(text).map_err(ApiError::malformed)
            }
        });
        let (members, _permit) = decoded.await?;
        Ok(Self { query: Query::parse(call.request.query_string()), members, _permit })
    }

    fn take(&mut self, name: &str) -> Value {
        self.members.remove(name).unwrap_or_else(|| self.query.get(name).into())
    }

    /// `None` if absent or empty. A value of another type is its JSON, so that it never counts as absent.
    fn text(&self, name: &str) -> Option<String> {
        match self.members.get(name) {
            None | Some(Value::Null) => self.query.get(name).map(str::to_owned),
            Some(Value::String(text)) => Some(text.clone()).filter(|text| !text.is_empty()),
            Some(other) => Some(other.to_string()),
        }
    }
}
