//! Extracts the caller's identity, path segments and query parameters from a request.

use std::{borrow::Cow, str::FromStr, sync::Arc};

use actix_web::{
    HttpRequest,
    http::{
        Method,
        header::{ACCEPT, AUTHORIZATION, HeaderMap},
    },
    web,
};
use percent_encoding::percent_decode_str;
use protocol::{
    ActivationId, EntityName, EntityPath, ErrorCode, FullyQualifiedName, RawJson, TransactionId,
    call::legacy::split_request_id,
    identity::Identity,
    json::ObjectWriter,
    messages,
    names::{MAX_NAME, NameError},
};
use rand::{Rng, distr::Alphanumeric};
use whisp_entities::{
    EntityError,
    auth::{Access, Caller, Refusal},
};
use whisp_logging::current_trace;

use super::{body::BodyBudget, error::ApiError, respond::REQUEST_ID, traces::TRACEPARENT};
use crate::api::{ApiState, transport::proxies::client_address};

/// Longer ids than this are not adopted: they are stored with queued work and go into containers.
const MAX_TRANSACTION_ID: usize = 4096;

/// An authenticated request without its body.
pub struct Call {
    pub state: web::Data<ApiState>,
    /// Memory that large bodies share.
    pub bodies: web::Data<BodyBudget>,
    pub caller: Arc<Identity>,
    pub access: Access,
    pub transaction: TransactionId,
    /// When it arrived, milliseconds since the epoch.
    pub received_ms: u64,
    /// `X-OW-EXTRA-LOGGING: on`
    pub extra_logging: bool,
    pub query: Query,
    request: HttpRequest,
}

/// Holds the credential for a closed app that uses `Authorization` itself.
pub const APP_KEY_HEADER: &str = "x-whisp-key";

/// `X-OW-EXTRA-LOGGING: on`
pub fn extra_logging(request: &HttpRequest) -> bool {
    request.headers().get("x-ow-extra-logging").is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"on"))
}

/// The `__ow_headers` argument of a fire: an object of [`header_members`], without the caller's credentials.
pub fn headers_of_fire(headers: &HeaderMap) -> RawJson {
    let mut object = ObjectWriter::new(String::with_capacity(256));
    header_members(headers)
        .filter(|(name, _)| !["authorization", "proxy-authorization", "cookie"].contains(name))
        .for_each(|(name, value)| object.string(name, &value));
    object.into_json()
}

/// Each header but [`APP_KEY_HEADER`] once, with its lower-case name and its last value. Invalid UTF-8 becomes U+FFFD.
/// If the request is traced, `traceparent` names its span.
pub fn header_members(headers: &HeaderMap) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    let traceparent = current_trace().map(|context| (TRACEPARENT, Cow::Owned(context.to_string())));
    let is_traced = traceparent.is_some();
    let is_passed = move |name: &str| name != APP_KEY_HEADER && (!is_traced || name != TRACEPARENT);
    let received = headers.keys().filter(move |name| is_passed(name.as_str())).filter_map(|name| {
        let value = headers.get_all(name).last()?;
        Some((name.as_str(), String::from_utf8_lossy(value.as_bytes())))
    });
    received.chain(traceparent)
}

/// The values of the header `name` as one list (RFC 9110, 5.3), if it is repeated. Some headers are no lists, and of those
/// that describe the client, only the last value comes from a proxy.
pub fn all_values(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get_all(name).nth(1)?;
    let separator = match name {
        "authorization" | "content-type" | "traceparent" | "forwarded" | "x-real-ip" => return None,
        _ if name.starts_with("x-forwarded-") => return None,
        "cookie" => "; ",
        _ => ", ",
    };
    let values = headers.get_all(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    Some(Vec::from_iter(values).join(separator))
}

impl Call {
    /// Runs `read` once it is the turn of the caller's namespace. See [`BodyBudget::limit_read`].
    pub async fn limit_read<T>(&self, shard: Option<protocol::ShardId>, read: impl Future<Output = T>) -> T {
        self.bodies.limit_read(&self.caller.namespace, shard, read).await
    }

    /// # Errors
    /// Authentication failed (401), or the client does not accept JSON (406).
    pub fn new(
        request: &HttpRequest,
        state: web::Data<ApiState>,
        bodies: web::Data<BodyBudget>,
        transaction: TransactionId,
        received_ms: u64,
    ) -> Result<Self, ApiError> {
        let header = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes());
        let caller = state.keys.admit(header, || client_address(request), received_ms)?;
        if !accepts_json(request) && !answers_in_text(request) {
            return Err(ApiError::default_of(ErrorCode::NotAcceptable));
        }
        Ok(Self::admitted(request, caller, state, bodies, transaction, received_ms))
    }

    pub fn admitted(
        request: &HttpRequest,
        Caller { identity: caller, access }: Caller,
        state: web::Data<ApiState>,
        bodies: web::Data<BodyBudget>,
        transaction: TransactionId,
        received_ms: u64,
    ) -> Self {
        let extra_logging = extra_logging(request);
        let query = Query::parse(request.uri().query().unwrap_or_default());
        Self { state, bodies, caller, access, transaction, received_ms, extra_logging, query, request: request.clone() }
    }

    /// The identity whose rate limits apply.
    pub fn account(&self) -> &Identity {
        self.access.account.as_ref().unwrap_or(&self.caller)
    }

    pub fn request(&self) -> &HttpRequest {
        &self.request
    }

    pub fn method(&self) -> &Method {
        self.request.method()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.request.headers()
    }

    /// The namespace that a path segment names; `_` is the caller's own.
    ///
    /// # Errors
    /// 400 if the name is invalid.
    pub fn namespace(&self, segment: &str) -> Result<EntityName, ApiError> {
        if segment == "_" {
            return Ok(self.caller.namespace.clone());
        }
        EntityName::new(segment).map_err(|error| match error {
            NameError::TooLong(length) => ApiError::bad_request(messages::namespace_too_long(length, MAX_NAME)),
            NameError::Illegal => ApiError::bad_request(messages::ILLEGAL_NAMESPACE),
        })
    }

    /// The entity that path segments name.
    ///
    /// # Errors
    /// 400 if a name is invalid.
    pub fn entity(
        &self,
        namespace: EntityName,
        package: Option<&str>,
        name: &str,
    ) -> Result<FullyQualifiedName, ApiError> {
        let package = package.map(entity_name).transpose()?;
        Ok(FullyQualifiedName::new(EntityPath { namespace, package }, entity_name(name)?))
    }

    /// Rejects namespaces other than the caller's. `what` names the resource in the error.
    ///
    /// # Errors
    /// 403
    pub fn must_own(&self, namespace: &EntityName, what: impl std::fmt::Display) -> Result<(), ApiError> {
        if *namespace == self.caller.namespace { Ok(()) } else { Err(ApiError::forbidden(what)) }
    }

    /// Reads the ID of an activation in the caller's own `namespace`.
    ///
    /// # Errors
    /// 403, or 400 if `id` is none.
    pub fn own_activation(&self, namespace: &EntityName, id: &str) -> Result<ActivationId, ApiError> {
        self.must_own(namespace, namespace)?;
        id.parse::<ActivationId>().map_err(|error| ApiError::bad_request(error.to_string()))
    }

    /// Rejects an action outside the caller's own namespace and packages.
    ///
    /// # Errors
    /// Those of [`check_home`](whisp_entities::Entities::check_home).
    pub async fn check_home(&self, action: &FullyQualifiedName) -> Result<(), ApiError> {
        Ok(self.state.entities.check_home(&self.caller.namespace, action).await?)
    }

    /// Fails if `resolved`, the result of resolving `name`, shows that the caller lacks read access. Authorization
    /// errors are reported before other errors, and a missing action after them.
    ///
    /// # Errors
    /// 403, or a package error from [`check_reach`](whisp_entities::Entities::check_reach).
    pub async fn may_read<T>(
        &self,
        name: &FullyQualifiedName,
        resolved: &Result<T, EntityError>,
    ) -> Result<(), ApiError> {
        match (resolved, name.package()) {
            (Ok(_), _) => Ok(()),
            (Err(EntityError::Refused(ErrorCode::Forbidden, text)), _) => {
                Err(ApiError::new(ErrorCode::Forbidden, text.as_str()))
            }
            (Err(_), None) => Ok(()),
            (Err(_), Some(package)) => Ok(self.state.entities.check_reach(&self.caller.namespace, package).await?),
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Auth(error) => error.into(),
            Refusal::Expired(_) | Refusal::SignInExpired => Self::new(ErrorCode::Unauthenticated, refusal.to_string()),
        }
    }
}

fn entity_name(segment: &str) -> Result<EntityName, ApiError> {
    EntityName::new(segment).map_err(|error| match error {
        NameError::TooLong(length) => ApiError::bad_request(messages::segment_too_long(length, MAX_NAME)),
        NameError::Illegal => ApiError::bad_request(messages::ILLEGAL_ENTITY_NAME),
    })
}

/// The segments of a path that begins with a slash, percent-decoded one by one.
///
/// # Errors
/// 400 for malformed escapes or invalid UTF-8.
pub fn segments(path: &str) -> Result<Vec<Cow<'_, str>>, ApiError> {
    let decoded = path.split('/').skip(1).map(|segment| percent_decoded(segment, false));
    decoded.collect::<Option<_>>().ok_or_else(|| ApiError::bad_request(messages::ILLEGAL_ENTITY_NAME))
}

/// `None` if an escape is malformed or the result is not UTF-8.
pub fn percent_decoded(text: &str, plus_is_space: bool) -> Option<Cow<'_, str>> {
    // The library passes malformed escapes through; the API rejects them.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    if plus_is_space && text.contains('+') {
        return Some(percent_decode_str(&text.replace('+', " ")).decode_utf8().ok()?.into_owned().into());
    }
    percent_decode_str(text).decode_utf8().ok()
}

/// The caller's id for the request, or 32 random letters and digits. Ids that begin with `sid_` are the system's.
pub fn transaction_id(request: &HttpRequest) -> TransactionId {
    let given =
        request.headers().get(REQUEST_ID).and_then(|value| value.to_str().ok()).map(|text| split_request_id(text).0);
    match given.filter(|id| (1..=MAX_TRANSACTION_ID).contains(&id.len()) && !id.starts_with("sid_")) {
        Some(id) => TransactionId(id.into()),
        None => new_transaction_id(),
    }
}

/// 32 random letters and digits.
pub fn new_transaction_id() -> TransactionId {
    let id: String = rand::rng().sample_iter(Alphanumeric).take(32).map(char::from).collect();
    TransactionId(id.into())
}

fn accepts_json(request: &HttpRequest) -> bool {
    let Some(accept) = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()) else { return true };
    let mut ranges = accept.split(',').map(|range| range.split(';').next().unwrap_or_default().trim()).peekable();
    accept.trim().is_empty()
        || ranges.any(|range| {
            ["*/*", "*", "application/*", "application/json"].iter().any(|json| range.eq_ignore_ascii_case(json))
        })
}

/// Whether this is `POST …/rules/{name}` or a scrape, which answer in text whatever the client accepts.
fn answers_in_text(request: &HttpRequest) -> bool {
    let segments: Vec<&str> = request.uri().path().split('/').collect();
    match segments[..] {
        ["", "api", "v1", "namespaces", _, "rules", _] => request.method() == Method::POST,
        ["", "api", "v1", "namespaces", _, "metrics"] => request.method() == Method::GET,
        _ => false,
    }
}

/// The query of a request. Unknown parameters are never looked at.
#[derive(Debug, Default)]
pub struct Query(Vec<(String, String)>);

/// `limit` and `skip` of a list, and `count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Paging {
    pub skip: usize,
    pub limit: usize,
    /// The number is wanted, not the list.
    pub count: bool,
}

impl Paging {
    /// `count` ignores `limit` and subtracts `skip`.
    pub fn counted(&self, total: u64) -> u64 {
        total.saturating_sub(self.skip as u64)
    }
}

impl Query {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    pub fn parse(query: &str) -> Self {
        let decoded = |text| percent_decoded(text, true).unwrap_or(Cow::Borrowed(text)).into_owned();
        let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decoded(name), decoded(value))
        });
        Self(pairs.collect())
    }

    /// The value of `name`; none if it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// # Errors
    /// 400 for anything but `true|yes|on|1` and `false|no|off|0`.
    pub fn boolean(&self, name: &str, default: bool) -> Result<bool, ApiError> {
        let Some(value) = self.get(name) else { return Ok(default) };
        match value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err(ApiError::query(name, messages::not_a_boolean(value))),
        }
    }

    /// # Errors
    /// 400 if the value does not parse. The message says that it must be `expected`.
    pub fn parsed<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
        self.get(name).map(str::parse).transpose().map_err(|_| ApiError::query(name, format!("it must be {expected}")))
    }

    /// Like [`Self::parsed`], but an empty value is invalid. For parameters whose absence widens the request, so that
    /// a script's unset variable cannot do so.
    ///
    /// # Errors
    /// 400 naming what is `expected`.
    pub fn parsed_unless_absent<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
        let value = self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.parse());
        value.transpose().map_err(|_| ApiError::query(name, format!("it must be {expected}")))
    }

    /// The parameters that every list has. `collection`: as the texts name it.
    ///
    /// # Errors
    /// 400 for values that are out of range.
    pub fn paging(&self, state: &ApiState, collection: &str) -> Result<Paging, ApiError> {
        let limits = state.entities.system_limits();
        self.paging_within(limits.list_default, limits.list_max, collection)
    }

    /// Like [`Self::paging`], for a list that is read from its beginning for every page. A `limit` may go up to `max`.
    pub fn long_paging(&self, state: &ApiState, max: u32, collection: &str) -> Result<Paging, ApiError> {
        match self.get("limit") {
            None | Some("0") => self.paging(state, collection),
            Some(_) => self.paging_within(max, max, collection),
        }
    }

    fn paging_within(&self, default: u32, max: u32, collection: &str) -> Result<Paging, ApiError> {
        let integer = |name: &str| -> Result<Option<i64>, ApiError> {
            let Some(value) = self.get(name) else { return Ok(None) };
            let number: Result<i32, _> = value.parse();
            let number = number.map_err(|_| ApiError::query(name, messages::not_an_integer(value, collection)))?;
            Ok(Some(number.into()))
        };
        let skip = match integer("skip")? {
            None => 0,
            Some(skip) => usize::try_from(skip)
                .map_err(|_| ApiError::query("skip", messages::skip_out_of_range(skip, collection)))?,
        };
        let limit = match integer("limit")? {
            None => default,
            // Zero means the maximum page size.
            Some(0) => max,
            Some(limit) => u32::try_from(limit)
                .ok()
                .filter(|limit| *limit <= max)
                .ok_or_else(|| ApiError::query("limit", messages::limit_out_of_range(limit, max, collection)))?,
        };
        Ok(Paging { skip, limit: limit as usize, count: self.boolean("count", false)? })
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn text<T: std::fmt::Debug>(outcome: Result<T, ApiError>) -> String {
        let error = format!("{:?}", outcome.unwrap_err());
        error.split("text: \"").nth(1).unwrap().split("\", activation").next().unwrap().to_owned()
    }

    #[test]
    fn booleans_in_queries() {
        let query = Query::parse("a=YES&b=0&c=&d&e=xyz&&f=%74rue&a=no");
        assert!(query.boolean("a", false).unwrap() && !query.boolean("b", true).unwrap());
        assert!(
            query.boolean("c", true).unwrap()
                && query.boolean("d", true).unwrap()
                && query.boolean("f", false).unwrap()
        );
        assert!(!query.boolean("absent", false).unwrap());
        assert_eq!(
            text(query.boolean("e", false)),
            r"The query parameter 'e' was malformed:\n'xyz' is not a valid Boolean value"
        );
    }

    #[test]
    fn paging_of_lists() {
        let paging = |query| Query::parse(query).paging_within(30, 200, "actions");
        assert_eq!(paging("").unwrap(), Paging { skip: 0, limit: 30, count: false });
        assert_eq!(paging("limit=0&skip=7&count=true").unwrap(), Paging { skip: 7, limit: 200, count: true });
        assert_eq!(paging("limit=200").unwrap().limit, 200);
        assert_eq!(paging("skip=7").unwrap().counted(5), 0);
        let malformed = |name: &str, reason: &str| format!(r"The query parameter '{name}' was malformed:\n{reason}");
        for (query, name, reason) in [
            ("limit=201", "limit", "The value '201' is not in the range of 0 to 200 for actions."),
            ("limit=-1", "limit", "The value '-1' is not in the range of 0 to 200 for actions."),
            ("limit=x", "limit", "The value 'x' is not an integer for actions."),
            ("limit=2147483648", "limit", "The value '2147483648' is not an integer for actions."),
            ("skip=2147483648", "skip", "The value '2147483648' is not an integer for actions."),
            ("skip=-1", "skip", "The value '-1' is not greater than or equal to 0 for actions."),
            ("skip=x", "skip", "The value 'x' is not an integer for actions."),
        ] {
            assert_eq!(text(paging(query)), malformed(name, reason), "{query}");
        }
    }

    #[test]
    fn paths_are_decoded_by_segment() {
        let decoded = |path| segments(path).map(|segments| segments.join("|")).map_err(|_| ());
        assert_eq!(decoded("/a/b%20c/d%2Fe/").as_deref(), Ok("a|b c|d/e|"));
        assert_eq!(decoded("/hi+there").as_deref(), Ok("hi+there"));
        assert_eq!(decoded("/%C3%A4").as_deref(), Ok("ä"));
        assert!(decoded("/%").is_err() && decoded("/%zz").is_err() && decoded("/%FF").is_err());
    }

    #[test]
    fn transaction_ids_are_adopted_unless_they_are_the_systems() {
        let id = |value: &str| transaction_id(&TestRequest::get().insert_header((REQUEST_ID, value)).to_http_request());
        assert_eq!(&*id("mine").0, "mine");
        assert_eq!([&*id("order~whisp~17").0, &*id("order~whisp~maps1").0], ["order~whisp~17", "order"]);
        assert_ne!(&*id("sid_x").0, "sid_x");
        let made = transaction_id(&TestRequest::get().to_http_request());
        assert!(made.0.len() == 32 && made.0.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    }

    #[test]
    fn a_fire_passes_on_the_last_of_repeated_headers_and_no_credentials() {
        let request = TestRequest::get()
            .append_header(("X-Twice", "first"))
            .append_header(("x-twice", "\"second\""))
            .append_header(("Authorization", "Basic a"))
            .append_header(("Cookie", "a=b"))
            .append_header(("X-Whisp-Key", "a:b"))
            .append_header(("X-Latin", &b"\xe4"[..]))
            .to_http_request();
        let headers: serde_json::Value = headers_of_fire(request.headers()).read().unwrap();
        assert_eq!(headers, serde_json::json!({"x-twice": "\"second\"", "x-latin": "\u{fffd}"}));
    }

    #[test]
    fn only_a_post_to_a_rule_is_exempt_from_accepting_json() {
        let exempt = |request: TestRequest, path: &str| {
            answers_in_text(&request.uri(&format!("/api/v1/namespaces/_/{path}")).to_http_request())
        };
        assert!(exempt(TestRequest::post(), "rules/r?x=1"));
        assert!(!exempt(TestRequest::get(), "rules/r"));
        assert!(!exempt(TestRequest::post(), "actions/rules/r"));
    }

    #[test]
    fn who_accepts_json() {
        let accepts = |value: &str| accepts_json(&TestRequest::get().insert_header((ACCEPT, value)).to_http_request());
        for value in
            ["*/*", "application/json", "text/html, application/*;q=0.5", "Application/JSON; charset=utf-8", ""]
        {
            assert!(accepts(value), "{value}");
        }
        assert!(!accepts("text/plain"));
        assert!(accepts_json(&TestRequest::get().to_http_request()));
    }
}
