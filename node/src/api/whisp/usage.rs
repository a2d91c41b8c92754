//! `GET …/usage`: what a namespace has used and what that costs. Not in OpenWhisk.

use actix_web::HttpResponse;
use protocol::{EntityName, ErrorCode};
use whisp_records::usage::{Request, UsageError};

use crate::api::request::{error::ApiError, extract::Call, respond};

/// 200 as JSON or, with `format=csv`, as CSV · 400 · 403 not the caller's · 503.
pub async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let services = &call.state.services;
    let as_csv = match call.query.get("format") {
        None | Some("json") => false,
        Some("csv") => true,
        Some(_) => return Err(ApiError::query("format", "must be json or csv")),
    };
    let [from, to, by] = ["from", "to", "by"].map(|name| call.query.get(name).map(str::to_owned));
    let report = services.usage.report(&Request { namespace: Some(namespace.to_string()), from, to, by }).await?;
    if !as_csv {
        return Ok(respond::ok(&report));
    }
    let csv = report.csv().map_err(|_| ApiError::default_of(ErrorCode::Internal))?;
    Ok(respond::with_type("text/csv; charset=utf-8", csv))
}

impl From<UsageError> for ApiError {
    fn from(error: UsageError) -> Self {
        match error {
            UsageError::Invalid(text) => Self::bad_request(text),
            UsageError::Unavailable(error) => error.into(),
        }
    }
}
