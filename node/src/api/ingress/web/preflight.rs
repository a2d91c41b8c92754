//! `OPTIONS` without the credential that an action requires. Browsers send none with a preflight, so the request reaches
//! an action with `web-custom-options`. Anybody can send it, though, so it carries only headers in both directions.

use actix_web::{
    HttpResponse,
    http::header::{ALLOW, VARY},
};

use crate::api::request::respond::ACTIVATION_ID;

/// The status of `response`, and those of its headers that answer a preflight.
pub(super) fn answer(response: &HttpResponse) -> HttpResponse {
    let mut answer = HttpResponse::new(response.status());
    for (name, value) in response.headers() {
        if name.as_str().starts_with("access-control-") || [ALLOW, VARY, ACTIVATION_ID].contains(name) {
            answer.headers_mut().append(name.clone(), value.clone());
        }
    }
    answer
}
