//! The page that a browser gets for one of the node's own errors on an app's host.

use actix_web::{
    HttpResponse,
    body::BoxBody,
    http::header::{ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap, HeaderValue},
};
use protocol::TransactionId;

use crate::api::{
    request::respond::ErrorText,
    transport::headers::{accepts_html, weight},
};

const POLICY: HeaderValue = HeaderValue::from_static("default-src 'none'; style-src 'unsafe-inline'");

/// Replaces the JSON of the node's error if `request` prefers HTML. An app's own responses pass unchanged.
pub(crate) fn negotiate(request: &HeaderMap, mut response: HttpResponse, transaction: &TransactionId) -> HttpResponse {
    let Some(ErrorText(text)) = response.extensions_mut().remove() else { return response };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if !accepts_html(request) || weight(request, ACCEPT, "application/json") >= weight(request, ACCEPT, "text/html") {
        return response;
    }
    // The client may have chosen the ID.
    let html = format!("<p>{}</p>\n<p>Request ID: <code>{}</code></p>", escape(&text), escape(&transaction.0));
    let title = response.status().to_string();
    with_page(response, &title, &html)
}

/// Makes a page the body of `response`. `title` and `html` must be escaped already.
pub(crate) fn with_page(mut response: HttpResponse, title: &str, html: &str) -> HttpResponse {
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, POLICY);
    response.set_body(BoxBody::new(format!(
        r#"<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<style>body {{ font: 1rem/1.5 system-ui, sans-serif; max-width: 36rem; margin: 15vh auto; padding: 0 1rem; overflow-wrap: anywhere }}</style>
<h1>{title}</h1>
{html}
</html>
"#
    )))
}

/// Escapes the content of an element, or of an attribute in double quotes.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use actix_web::body::MessageBody;

    use super::*;
    use crate::api::request::error::ApiError;

    fn body(accept: &'static str) -> String {
        let transaction = TransactionId("<i>".into());
        let request = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
        let response = negotiate(&request, ApiError::bad_request("<b>&").respond(&transaction), &transaction);
        String::from_utf8(response.into_body().try_into_bytes().unwrap().into()).unwrap()
    }

    #[test]
    fn only_a_client_that_prefers_html_gets_the_escaped_page() {
        for accept in ["text/html,application/xml;q=0.9,*/*;q=0.8", "application/json;q=0.5, TEXT/HTML"] {
            assert!(body(accept).contains("<p>&lt;b&gt;&amp;</p>\n<p>Request ID: <code>&lt;i&gt;</code>"), "{accept}");
        }
        for accept in ["", "*/*", "text/html;q=0", "text/html, application/json"] {
            assert_eq!(body(accept), r#"{"error":"<b>&","code":"<i>"}"#, "{accept}");
        }
    }
}
