//! Decides which redirects the first request of a version follows. Every request goes to that version's own server: a
//! `Location` supplies only the path and the forwarded headers, and is never resolved or connected to.

use std::collections::BTreeMap;

use url::{Position, Url};

use crate::launch::probe::{Response, request};

/// As many as browsers follow.
pub(super) const MAX_REDIRECTS: usize = 20;

/// What a browser remembers from one redirect to the next.
pub(super) struct Visit {
    url: Url,
    origins: Vec<Url>,
    cookies: BTreeMap<String, String>,
}

impl Visit {
    /// `url` was requested first. The app also has the `origins`.
    pub fn new(url: Url, origins: &[Url]) -> Self {
        let origins = origins.iter().chain([&url]).cloned().collect();
        Self { url, origins, cookies: BTreeMap::new() }
    }

    /// The next request, if `response` redirects to a page of the app.
    pub fn follow(&mut self, response: &Response) -> Option<String> {
        let location = response.location.as_deref().filter(|_| matches!(response.status, 301..=303 | 307 | 308))?;
        self.url = self.url.join(location).ok().filter(|url| self.is_own(url))?;
        let pairs = response.cookies.iter().filter_map(|cookie| cookie.split(';').next()?.split_once('='));
        self.cookies.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let cookies: Vec<String> = self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let origin = (self.url.scheme(), &self.url[Position::BeforeHost..Position::AfterPort]);
        Some(request(origin, &self.url[Position::BeforePath..Position::AfterQuery], &cookies))
    }

    /// The scheme may differ, because a proxy in front of the cluster may provide HTTPS.
    fn is_own(&self, url: &Url) -> bool {
        matches!(url.scheme(), "http" | "https")
            && self.origins.iter().any(|origin| origin.host() == url.host() && origin.port() == url.port())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_redirects_within_the_app_are_followed() {
        for (status, location, expected) in [
            (302, "sign in?next=/#top", Some("/sign%20in?next=/")),
            (301, "https://shop.test/a", Some("/a")),
            (308, "http://WWW.shop.test:81", Some("/")),
            (201, "/a", None),
            (302, "//other.test/a", None),
            (302, "http://shop.test@other.test/", None),
            (302, "http://shop.test:82/", None),
            (302, "ftp://shop.test/", None),
            (302, "http://[", None),
        ] {
            let [first, second] = ["http://shop.test", "http://www.shop.test:81"].map(|url| Url::parse(url).unwrap());
            let cookies = vec!["a=1; Path=/".to_owned()];
            let response = Response { status, location: Some(location.to_owned()), cookies, ..Response::default() };
            let next = Visit::new(first, &[second]).follow(&response);
            assert_eq!(next.as_deref().and_then(|head| head.split(' ').nth(1)), expected, "{location}");
            assert!(next.is_none_or(|head| head.contains("\r\ncookie: a=1\r\n")));
        }
    }
}
