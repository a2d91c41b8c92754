//! Keeps a browser on one side of a canary.
//!
//! The cookie holds a bucket from 0 to 99 instead of a version, and the stored weight decides which buckets get the
//! candidate. So the cookie needs no signature, and the apps behind one gateway host can share it.

use std::net::IpAddr;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        StatusCode,
        header::{HeaderMap, HeaderValue, SET_COOKIE, USER_AGENT},
    },
};
use whisp_apps::sites::AssetPath;
use whisp_base::stable_hash::StableHasher;

use super::{caching::make_private, cookies, files::other_versions};
use crate::api::transport::{headers::accepts_html, proxies, tls};

const BUCKETS: u8 = 100;

/// The bucket of one request during a canary.
pub(super) struct Affinity {
    pub bucket: u8,
    /// Set if the client needs one.
    new_cookie: Option<HeaderValue>,
}

impl Affinity {
    pub fn of(request: &HttpRequest) -> Self {
        let (name, scope) = if tls::is_secure(request) {
            ("__Host-whisp-canary", "SameSite=None; Secure")
        } else {
            ("whisp-canary", "SameSite=Lax")
        };
        if let Some(bucket) = read_bucket(request.headers(), name) {
            return Self { bucket, new_cookie: None };
        }
        let bucket = draw_bucket(request);
        // A browser may withhold the cookie from another site's form. A new one would replace it.
        if !request.method().is_safe() && accepts_html(request.headers()) {
            return Self { bucket, new_cookie: None };
        }
        let cookie = format!("{name}={bucket}; Path=/; HttpOnly; {scope}");
        Self { bucket, new_cookie: Some(HeaderValue::try_from(cookie).expect("the cookie is ASCII")) }
    }

    /// Adds the cookie to the `response` for the path and query `target`, and keeps shared caches from giving it to the
    /// other side. A hashed asset is the same for both sides, so it stays cacheable.
    pub fn apply(self, target: &str, response: &mut HttpResponse) {
        let is_found = response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED;
        if is_found && AssetPath::of_request(target).is_some() && !other_versions::is_miss(response) {
            return;
        }
        make_private(response.headers_mut());
        if let Some(cookie) = self.new_cookie {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
    }
}

fn read_bucket(headers: &HeaderMap, name: &str) -> Option<u8> {
    cookies::values(headers, name).filter_map(|value| value.parse().ok()).find(|bucket| *bucket < BUCKETS)
}

/// A page that was loaded before the canary, or from another site, sends concurrent requests without the cookie. A hash
/// of the client gives them all one bucket.
fn draw_bucket(request: &HttpRequest) -> u8 {
    let is_from_page = request.headers().get("sec-fetch-dest").is_some_and(|destination| destination != "document");
    if !is_from_page {
        return rand::random_range(0..BUCKETS);
    }
    client_bucket(proxies::client_address(request), request.headers().get(USER_AGENT).map(HeaderValue::as_bytes))
}

/// A page's requests may reach nodes of different releases, which must all compute the same bucket.
fn client_bucket(address: IpAddr, user_agent: Option<&[u8]>) -> u8 {
    // The zero stands for the header's flag `is_sensitive`, which earlier releases hashed too.
    let hasher = StableHasher::new().address(address).option(user_agent, |hasher, agent| hasher.bytes(agent).raw(&[0]));
    (hasher.finish() % u64::from(BUCKETS)) as u8
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{CACHE_CONTROL, COOKIE};

    use super::*;

    #[test]
    fn the_bucket_of_a_client_is_frozen() {
        let agent = Some(&b"Mozilla/5.0"[..]);
        let clients = [("192.0.2.1", agent), ("192.0.2.1", None), ("2001:db8::1", agent)];
        assert_eq!(clients.map(|(address, agent)| client_bucket(address.parse().unwrap(), agent)), [62, 19, 5]);
    }

    #[test]
    fn only_a_number_below_100_is_a_bucket() {
        for (line, expected) in [
            (&b"a=\xff; whisp-canary=7;b"[..], Some(7)),
            (b"whisp-canary=100; whisp-canary=99", Some(99)),
            (b"whisp-canary=-1; whisp-canary=; whisp-canary=0.0.2; whisp-canary", None),
            (b"my-whisp-canary=1; whisp-canary2=1", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(COOKIE, HeaderValue::from_bytes(line).unwrap());
            assert_eq!(read_bucket(&headers, "whisp-canary"), expected, "{headers:?}");
        }
    }

    #[test]
    fn shared_caches_keep_only_hashed_assets() {
        const ASSET: &str = "/assets/a-BxK3_a9Q.js?v=1";
        for (target, content_type, given, expected) in [
            ("/", "text/html", "Public, max-age=60, s-maxage=600", "private, max-age=60"),
            ("/", "text/html", "private=\"a, b\", no-store", "private, no-store"),
            ("/app.js", "text/javascript", "", "private"),
            (ASSET, "text/html", "public", "private"),
            (ASSET, "text/javascript", "public", "public"),
        ] {
            let mut response = HttpResponse::Ok()
                .content_type(content_type)
                .insert_header((CACHE_CONTROL, given))
                .insert_header(("cdn-cache-control", "max-age=60"))
                .finish();
            Affinity { bucket: 1, new_cookie: Some(HeaderValue::from_static("a=1")) }.apply(target, &mut response);
            let (headers, is_shared) = (response.headers(), expected == "public");
            assert_eq!(headers.get(CACHE_CONTROL).unwrap(), expected);
            assert_eq!(headers.contains_key("cdn-cache-control"), is_shared);
            assert_eq!(headers.contains_key(SET_COOKIE), !is_shared);
        }
    }
}
