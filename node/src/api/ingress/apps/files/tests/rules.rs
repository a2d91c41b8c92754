//! How `_redirects` and `_headers` combine with files, a server and the gateway. Their crate tests the formats.

use super::*;

fn site_with(redirects: &str, headers: &str) -> Site {
    let names = [
        "index.html",
        "about.html",
        "docs/index.html",
        "404.html",
        "de/404.html",
        "_astro/a.js",
        "_astro/a.js.gz",
        "_headers.gz",
        "netlify.toml",
    ];
    let mut entries: Vec<_> = names.iter().map(|name| (*name, name.as_bytes())).collect();
    entries.extend([("_redirects", redirects.as_bytes()), ("_headers", headers.as_bytes())]);
    site(&zip(&entries), ".")
}

/// The status, with the location or the body.
async fn outcome(response: impl Into<Option<HttpResponse>>) -> String {
    let Some(response) = response.into() else { return String::new() };
    match response.status().is_redirection() {
        true => format!("{} {}", response.status().as_u16(), header(&response, "location")),
        false => text(response).await,
    }
}

#[actix_rt::test]
async fn files_shadow_rules_that_are_not_forced() {
    for (rules, target, expected) in [
        ("", "/about/?a=1", "307 ../about?a=1"),
        ("/* /docs 200", "/other.js", "200 docs/index.html"),
        ("/* / 200", "/about", "200 about.html"),
        ("/* / 200", "/docs", "307 ./docs/"),
        ("/* / 200!", "/about", "200 index.html"),
        ("/* / 200\n/docs/* /missing 404!", "/%64ocs/index.html", "404 404.html"),
        ("/de/* /de/404.html 404", "/de/other", "404 de/404.html"),
        ("/old /missing 410", "/old", "410 410 Gone\n"),
        ("/a /about 200\n/about / 302!", "/a", "200 about.html"),
        ("/about /about/ 301!", "/about", "301 /about/"),
        ("/about /about/ 301!", "/about/", "200 about.html"),
        ("/docs/ /docs 301!", "/docs", "200 docs/index.html"),
        ("https://site.test/* https://new.test/:splat 301!", "/about", "301 https://new.test/about"),
        ("/docs/* 200! Role=admin\n/docs/* /about 401!", "/docs/", "401 about.html"),
        ("\0\u{1}\n/* /missing 200!", "/", "200 index.html"),
    ] {
        assert_eq!(outcome(get(&site_with(rules, ""), target, &[])).await, expected, "{rules} at {target}");
    }
    let site = site_with("/form /new 308\n/raw/* /:splat 200", "");
    assert_eq!(outcome(send(&site, None, Method::POST, "/form", &[])).await, "308 /new");
    assert_eq!(send(&site, None, Method::POST, "/raw/about", &[]).status(), 405);
    assert_eq!(get(&site, &"/a".repeat(2049), &[]).status(), 414);
    for target in ["/_redirects", "/%5Fheaders", "/_headers.gz", "/netlify.toml", "/raw/_headers"] {
        assert_eq!(get(&site, target, &[]).status(), 404, "{target}");
    }
}

#[test]
fn only_a_forced_rule_withholds_the_asset_of_another_version() {
    let target = "/_astro/old.js";
    let request =
        Request { method: &Method::GET, target, client_path: target, headers: &HeaderMap::new(), origin: &origin };
    assert!(routing::is_unclaimed(&site_with("/* / 200", ""), request));
    let forced = site_with("/_astro/old.js 404!", "");
    assert!(!routing::is_unclaimed(&forced, request));
    assert!(answer_before_server(&forced, request).unwrap().extensions().contains::<routing::ForcedByRule>());
}

#[actix_rt::test]
async fn a_server_precedes_rewrites_but_not_redirects() {
    let (site, headers) = (site_with("/old /new\n/forced /about 200!\n/* /index.html 200", ""), HeaderMap::new());
    let request =
        |target| Request { method: &Method::GET, target, client_path: target, headers: &headers, origin: &origin };
    for (target, expected) in [("/old", "301 /new"), ("/forced", "200 about.html"), ("/api", ""), ("/about/", "")] {
        assert_eq!(outcome(answer_before_server(&site, request(target))).await, expected, "{target}");
    }
    for (target, expected) in [("/api", "200 index.html"), ("/about/", "307 ../about")] {
        assert_eq!(outcome(answer_after_server(&site, &settings(None), request(target))).await, expected, "{target}");
    }
}

#[test]
fn a_local_redirect_stays_below_the_base_path_of_a_gateway() {
    let site = site_with("/ /de/ 302!\n/out https://new.test/a\n/de/old/* /de/:splat", "");
    for (client_path, target, expected) in [
        ("/api/shop", "/", "/api/shop/de/"),
        ("/api/shop/out", "/out", "https://new.test/a"),
        ("/api/shop/de/old/a/", "/de/old/a/?b", "/api/shop/de/a/?b"),
        ("/api/shop/old/a", "/de/old/a", "/api/shop/a"),
        ("/old//other.test", "/de/old//other.test", "/other.test"),
    ] {
        let request =
            Request { method: &Method::GET, target, client_path, headers: &HeaderMap::new(), origin: &origin };
        assert_eq!(header(&answer_alone(&site, &settings(None), request), "location"), expected);
    }
}

#[test]
fn custom_caching_applies_only_to_the_requested_content() {
    let headers = "/*\n Cache-Control: max-age=60\n X-Frame-Options: DENY\n Vary: Origin\n ! X-Content-Type-Options";
    let site = site_with("/old /new\n/app/* / 200\n/latest.js /_astro/a.js 200", headers);
    for (target, caching) in [
        ("/_astro/a.js", "max-age=60"),
        ("/latest.js", "max-age=60"),
        ("/app/users", "max-age=60"),
        ("/app/missing.js", "no-cache"),
        ("/missing", "no-cache"),
        ("/old", "no-cache"),
    ] {
        for conditions in [&[][..], &[("if-none-match", "*")]] {
            let response = get(&site, target, conditions);
            let found =
                ["cache-control", "x-frame-options", "x-content-type-options"].map(|name| header(&response, name));
            assert_eq!(found, [caching, "DENY", ""], "{target}");
        }
    }
    assert_eq!(header(&get(&site, "/_astro/a.js", &[]), "vary"), "Accept-Encoding, Origin");
    let alias = get(&site_with("/latest.js /_astro/a.js 200", ""), "/latest.js", &[]);
    assert_eq!(header(&alias, "cache-control"), "no-cache");
    assert_eq!(get(&site_with("", &"/*\n A: 1\n".repeat(257)), "/", &[]).status(), 500);
}
