//! The redirects and pages of signing in and out.

use std::time::Duration;

use actix_web::{
    HttpResponse, HttpResponseBuilder,
    http::{
        StatusCode,
        header::{
            CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY, SET_COOKIE,
        },
    },
};
use protocol::{ErrorCode, TransactionId};
use url::form_urlencoded;

use super::{SIGN_IN_PATH, SIGN_OUT_PATH};
use crate::{
    api::{
        ingress::error_page::{escape, with_page},
        request::error::{ApiError, status},
    },
    sso::{Provider, random_text},
};

/// Follows the page's link, with the fragment appended unless the URL would be too long for a request.
const FRAGMENT_SCRIPT: &str = "const link = document.links[0].href, url = link + encodeURIComponent(location.hash); \
                               location.replace(url.length < 7000 ? url : link);";

pub(super) fn redirect(location: &str) -> HttpResponseBuilder {
    let mut response = private(StatusCode::SEE_OTHER);
    response.insert_header((LOCATION, location));
    response
}

/// `SameSite=Strict` would withhold the cookie after the provider's redirect, and from links on other sites.
pub(super) fn set_cookie(name: &str, value: &str, lifetime: Duration) -> (HeaderName, String) {
    (SET_COOKIE, format!("{name}={value}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Lax", lifetime.as_secs()))
}

/// The path and query that begin a sign-in. The parameters are encoded, so it is safe in an attribute.
pub(super) fn sign_in_path(target: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.append_pair("return", target).extend_pairs(parameters);
    format!("{SIGN_IN_PATH}?{}", query.finish())
}

/// Repeats the request with the parameter `fragment`. Only a script can read a URL's fragment, and the browser would
/// lose it at the provider's form.
pub(super) fn fragment_reader(target: &str, parameters: &[(&str, &str)]) -> HttpResponse {
    let parameters = [parameters, &[("fragment", "")]].concat();
    let nonce = random_text();
    let html =
        format!(r#"{}<script nonce="{nonce}">{FRAGMENT_SCRIPT}</script>"#, link("Continue", target, &parameters));
    let policy = format!("default-src 'none'; style-src 'unsafe-inline'; script-src 'nonce-{nonce}'");
    let mut response = page(StatusCode::OK, "Sign in", &html);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::try_from(policy).expect("a nonce is ASCII"));
    response
}

pub(super) fn choice(providers: &[&Provider], target: &str, parameters: &[(&str, &str)]) -> HttpResponse {
    let links = providers.iter().map(|provider| {
        let parameters = [parameters, &[("provider", provider.name()), ("fragment", "")]].concat();
        link(&format!("Continue with {}", provider.name()), target, &parameters)
    });
    page(StatusCode::OK, "Sign in", &links.collect::<String>())
}

/// Offers a link to begin again. A redirect would loop, because the provider remembers the person.
pub(super) fn failure(error: ApiError, target: &str, transaction: &TransactionId) -> HttpResponse {
    let code = error.code();
    let mut links = link("Try again", target, &[]);
    if code == ErrorCode::Forbidden {
        links += &other_account_link(target);
    }
    let (text, id) = (escape(&error.into_text()), escape(&transaction.0));
    page(status(code), "Sign-in failed", &format!("<p>{text}</p>\n{links}<p>Request ID: <code>{id}</code></p>"))
}

pub(super) fn sign_out_form(person: &str) -> HttpResponse {
    let form = format!(r#"<form method="post" action="{SIGN_OUT_PATH}"><button>Sign out</button></form>"#);
    page(StatusCode::OK, "Sign out", &format!("<p>You are signed in as {}.</p>\n{form}", escape(person)))
}

pub(super) fn signed_out() -> HttpResponse {
    page(StatusCode::OK, "Signed out", &(link("Sign in again", "/", &[]) + &other_account_link("/")))
}

fn other_account_link(target: &str) -> String {
    link("Use another account", target, &[("prompt", "login")])
}

fn link(text: &str, target: &str, parameters: &[(&str, &str)]) -> String {
    format!("<p><a href=\"{}\">{}</a></p>\n", escape(&sign_in_path(target, parameters)), escape(text))
}

fn page(status: StatusCode, title: &str, html: &str) -> HttpResponse {
    with_page(private(status).finish(), title, html)
}

/// The request's URL may hold a code, which must not reach a cache or a `Referer` header.
fn private(status: StatusCode) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(status);
    response.insert_header((CACHE_CONTROL, "no-store")).insert_header((REFERRER_POLICY, "strict-origin"));
    response
}
