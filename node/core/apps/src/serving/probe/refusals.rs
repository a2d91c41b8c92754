//! Recognizes the responses and log lines with which frameworks reject a host name. No I/O.

use crate::launch::probe::Response;

/// In lower case.
const PHRASES: [&str; 11] = [
    // Django. The first is its page in production, which does not name the cause.
    "<title>bad request (400)</title>",
    "disallowedhost",
    "invalid http_host header",
    // Starlette, webpack and ASP.NET.
    "invalid host",
    // Rails.
    "blocked host",
    // Vite.
    "blocked request. this host",
    // Sinatra.
    "host not permitted",
    // Werkzeug and Symfony.
    "is not trusted",
    "untrusted host",
    // Play and Express's middleware.
    "host not allowed",
    "host is not allowed",
];

pub(super) fn page_blames_host(response: &Response) -> bool {
    response.status == 421 || has_phrase(&String::from_utf8_lossy(&response.refusal))
}

pub(super) fn log_blames_host(lines: &[String], host: &str) -> bool {
    lines.iter().any(|line| line.contains(host) && has_phrase(line))
}

fn has_phrase(text: &str) -> bool {
    let text = text.to_lowercase();
    PHRASES.iter().any(|phrase| text.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_page_about_the_host_name_blames_it() {
        for (status, body, expected) in [
            (400, "<head>\n  <title>Bad Request (400)</title>", true),
            (400, "Invalid host header", true),
            (403, "<h1>Blocked hosts: shop.test</h1>", true),
            (403, "Blocked request. This host (\"shop.test\") is not allowed.", true),
            (421, "", true),
            (400, "<title>400 Bad Request</title>", false),
            (400, r#"{"error": "the parameter host is missing"}"#, false),
            (403, "Forbidden", false),
        ] {
            let response = Response { status, refusal: body.into(), ..Response::default() };
            assert_eq!(page_blames_host(&response), expected, "{body}");
        }
    }

    #[test]
    fn a_log_line_must_name_the_host() {
        let lines = ["GET shop.test 403".to_owned(), "[HostAuthorization] Blocked hosts: blog.test:80".to_owned()];
        assert!(log_blames_host(&lines, "blog.test") && !log_blames_host(&lines, "shop.test"));
    }
}
