use proptest::prelude::*;
use url::Url;

use super::*;

const FILES: [&str; 4] = ["index.html", "about.html", "docs/index.html", "404.html"];

fn load(file: &str, content: impl AsRef<[u8]>) -> SiteRules {
    let head = || content.as_ref().iter().copied().take(READ_LIMIT as usize).collect();
    SiteRules::load(|name| (name == file).then(head), |path| FILES.contains(&path))
}

/// A path is requested from `https://site.test`.
fn request(url: &str) -> RequestUrl<'_> {
    let (is_https, host, target) = request_url::split_origin(url).unwrap_or((true, "site.test", url));
    RequestUrl::new(is_https, host, target).unwrap()
}

fn action(rules: &SiteRules, url: &str) -> String {
    match rules.redirects.find(&request(url), Shadowing::Nothing, |path| FILES.contains(&&path[1..])) {
        Some(RuleAction::Redirect { status, location: to } | RuleAction::Rewrite { status, path: to }) => {
            format!("{status} {to}")
        }
        None => String::new(),
    }
}

fn headers(rules: &SiteRules, url: &str) -> Vec<String> {
    let url = request(url);
    rules.headers.changes(&url).unwrap().iter().map(|it| format!("{}: {}", it.name, it.values.join(" | "))).collect()
}

#[test]
fn the_first_matching_rule_decides() {
    for (text, url, expected) in [
        ("/a /b", "/a/?x=1", "301 /b?x=1"),
        ("/a/\t/b#c  302 # moved", "/a?x=1", "302 /b?x=1#c"),
        ("/a /b?y=2 308", "/a?x=1", "308 /b?y=2"),
        ("/a /b", "/A", ""),
        ("/a /b", "//a", ""),
        ("/a/b /c", "/a%2Fb", ""),
        ("/é/a /ü", "/%c3%a9/%61", "301 /%C3%BC"),
        ("/a/* /1\n/a/b /2", "/a/b", "301 /1"),
        ("/a/b /1\n/a/* /2\n/a/b /3", "/a/b", "301 /1"),
        ("/a/* /b/:splat", "/a/x/y%20z/", "301 /b/x/y%20z/"),
        ("/a/* /b/:splat", "/a", "301 /b/"),
        ("/a/* /b/:splat", "/ab", ""),
        ("/a* /b:splat", "/ax/y", "301 /bx/y"),
        ("/*.php /:splat", "/a/b.php", "301 /a/b"),
        ("/*/ /:splat", "/a/b/", "301 /a/b"),
        ("/*/ /x", "/a/b", ""),
        ("/:a/*/:b /:b/:splat/:a", "/1/2/3/4", "301 /4/2/3/1"),
        ("/:y-:id/:id2.html /:id2/:id/:y", "/a-b-c/d.html", "301 /d/c/a-b"),
        ("/a/:x /b", "/a/", ""),
        ("/a/:x /b", "/a/1/2", ""),
        ("/Help:Index /b", "/Help:Other", ""),
        ("/a https://x.test:8443/:f:/g", "/a", "301 https://x.test:8443/:f:/g"),
        ("/s id=:id role=x /i/:id", "/s?role=x&id=a+b", "301 /i/a%20b"),
        ("/s id=:id /i/:id", "/s?id=1&more=2", ""),
        ("/s p=1 /one\n/s p=2 /two\n/s /none", "/s?p=2", "301 /two"),
        ("https://WWW.a.test/* https://a.test/:splat 301!", "https://www.a.test/x", "301 https://a.test/x"),
        ("https://www.a.test/* https://a.test/:splat 301!", "/x", ""),
        ("http://site.test/* https://site.test/:splat", "http://site.test/x", "301 https://site.test/x"),
        ("http://site.test/* /y", "/x", ""),
        ("https://:user.a.test/* /:user/:splat", "https://bo.a.test/x", "301 /bo/x"),
        ("/* ./index.html?a=b 200", "/x", "200 /index.html"),
        ("/* /:splat.html 200\n/* /404.html 404", "/x", "404 /404.html"),
        ("/a 410", "/a", "410 /404.html"),
        // A redirect to the same URL would never end.
        ("/a /a/", "/a", "301 /a/"),
        ("/a /a/", "/a/", ""),
        ("/* https://site.test/:splat 301!", "/x?y", ""),
        // What a request supplies stays within its part of the destination.
        ("/a/* /:splat", "/a//other.test", "301 /other.test"),
        ("/a/* /:splat", "/a/\\other.test%0d%0a%3f", "301 /%5Cother.test%0D%0A%3F"),
        ("/a/:x /b?x=:x", "/a/1&admin=1", "301 /b?x=1%26admin%3D1"),
        ("/a to=:to https://x.test/own/:to", "/a?to=%2e./other", ""),
    ] {
        let rules = load(REDIRECTS_FILE, text);
        assert_eq!((action(&rules, url).as_str(), rules.warnings), (expected, vec![]), "{text} at {url}");
    }
}

#[test]
fn any_other_redirect_is_named_with_its_line() {
    for (line, cause) in [
        ("/a", "must have the form"),
        ("/a b /c 301", "must have the form"),
        ("/a /b 301 Other=1", "must have the form"),
        ("/a 200", "no destination"),
        ("a /b", "source must begin"),
        ("/a?x=1 /b", "has a `?`"),
        ("/a#x /b", "after `#`"),
        ("https://site.test:8/a /b", "port"),
        ("/:path* /b", "share a segment"),
        ("/a /b 304", "status must be"),
        ("/a x.test/b", "destination must begin"),
        ("/a //x.test", "destination must begin"),
        ("/a /b/:splat", "`:splat`"),
        ("/* /b/*", "write `:splat`"),
        ("/a* https://x.test:splat", "without placeholders"),
        ("/* https:///:splat", "without placeholders"),
        ("/a https://x.test/?key=hunter2 200", "proxying"),
        ("/a /b 302 Country=au, nz", "`Country`"),
        ("/a /b language=de", "`Language`"),
        ("  Basic-Auth: me:hunter2", "is not applied"),
        ("/a https://x.test\\b", "host name in ASCII"),
        ("/a 200! Country=au Role=admin", "`Role`"),
        ("/a /b\u{1b}", "control character"),
        ("/a /missing 200", "no file at its destination"),
        ("/* /.netlify/functions/:splat 200!", "Netlify's functions"),
        ("/about /b", "add `!`"),
    ] {
        let rules =
            load(REDIRECTS_FILE, format!("# comment\n\n{line}\n/about /about.html 200\n/docs /docs/\n/a /last"));
        let [warning] = &rules.warnings[..] else { panic!("{line}: {:?}", rules.warnings) };
        assert!(warning.starts_with("_redirects:3: ") && warning.contains(cause), "{line}: {warning}");
        assert!(!warning.contains("hunter2"), "{warning}");
        assert_eq!(action(&rules, "/a"), "301 /last", "{line}");
    }
}

#[test]
fn all_matching_blocks_add_headers() {
    let text = "/*\n  A: 1\n  X-Frame-Options: DENY\n\n/e/:name # embeds\na: 2\nA: 1\nX-Frame-Options: SAMEORIGIN\n\
                Link: <https://x.test/:name>\n  /*.*.js\n\t! A\nhttps://:app.b.test/\n Set-Cookie: a=:app\n Set-Cookie: b=2";
    let rules = load(HEADERS_FILE, text);
    assert_eq!(rules.warnings, [""; 0]);
    assert_eq!(headers(&rules, "/"), ["a: 1", "x-frame-options: DENY"]);
    assert_eq!(headers(&rules, "/x/y.min.js"), ["a: ", "x-frame-options: DENY"]);
    assert_eq!(headers(&rules, "http://shop.b.test/")[1], "set-cookie: a=shop | b=2");
    assert_eq!(
        headers(&rules, "/e/a>;b,%0a"),
        ["a: 1, 2", "link: <https://x.test/a%3E%3Bb%2C%0A>", "x-frame-options: SAMEORIGIN"]
    );
}

#[test]
fn any_other_header_is_named_and_passwords_are_not() {
    for (lines, cause) in [
        ("  Basic-Auth: me:hunter2", "`Basic-Auth`"),
        ("/* basic-auth: me:hunter2", "one path"),
        ("  Set-Cookie: __Host-whisp-session=hunter2; Secure", "own cookies"),
        ("  set-cookie: whisp-canary=1", "own cookies"),
        ("  Content-Length: 1", "`content-length`"),
        ("  ! X-Whisp-Stale", "`x-whisp-stale`"),
        ("  Content-Encoding: gzip", "`content-encoding`"),
        ("  B:\n    img-src data:;", "on one line"),
        ("assets/*\n  B: 1", "source must begin"),
        ("sw.js\n  B: 1", "source must begin"),
        ("/a /b\n  B: 1", "one path"),
    ] {
        let rules = load(HEADERS_FILE, format!("/*\n  A: 1\n{lines}\n/*.br\n  Content-Encoding: br"));
        let warning = &rules.warnings[0];
        assert!(warning.starts_with("_headers:3: ") && warning.contains(cause), "{lines}: {warning}");
        assert!(!warning.contains("hunter2"), "{warning}");
        assert_eq!(rules.warnings.len(), lines.lines().count(), "{lines}");
        assert_eq!(headers(&rules, "/a"), ["a: 1"], "{lines}");
    }
}

#[test]
fn only_a_skipped_rule_that_visitors_depend_on_is_a_refusal() {
    for (file, text, is_refused) in [
        (REDIRECTS_FILE, "drafts/* /404.html 404!", true),
        (REDIRECTS_FILE, "/drafts/* /404.html 404! Country=au", true),
        (REDIRECTS_FILE, "/admin?a=1 /404.html 401", true),
        (REDIRECTS_FILE, "/about /404.html 404", true),
        (REDIRECTS_FILE, "/beta/* /login 302! Cookie=guest", true),
        (REDIRECTS_FILE, "/api/* https://x.test/:splat?key=hunter2 200", true),
        (REDIRECTS_FILE, &"/a /b\n".repeat(20_001), true),
        (HEADERS_FILE, "admin/*\n  X-Frame-Options: DENY", true),
        (HEADERS_FILE, "/* X-Frame-Options: DENY", true),
        (HEADERS_FILE, "/*\n  Content-Security-Policy: img-src *;\n    script-src 'self'", true),
        (REDIRECTS_FILE, "/drafts/* /404.html 404!\n/404 /404.html 404", false),
        (REDIRECTS_FILE, "/ /de 302! Language=de\n/* /de/404 404 Language=de", false),
        (REDIRECTS_FILE, "/old x.test/new\n/about /b", false),
        (REDIRECTS_FILE, "/* 200! Role=staff\n/* /no 403! Country=au", false),
        (HEADERS_FILE, "/*\n  ETag: 1\n  Basic-Auth: a:b\n  X-Frame-Options: DENY", false),
        (HEADERS_FILE, "a/*\n  Cache-Control: max-age=60\n  ! X-Frame-Options", false),
    ] {
        let refusal = load(file, text).refusal;
        assert_eq!(refusal.is_some(), is_refused, "{text:.80}");
        assert!(refusal.is_none_or(|said| said.starts_with(file) && !said.contains("hunter2")), "{text:.80}");
    }
}

#[test]
fn encodings_and_line_ends_do_not_matter() {
    let utf16: Vec<u8> = "\u{feff}#\r\n/a /b\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [&utf16[..], b"#\r/a /b\r", b"# caf\xe9\n/a /b # \xe9", "#\n\u{feff}/a\u{a0}/b".as_bytes()] {
        let rules = load(REDIRECTS_FILE, bytes);
        assert_eq!((action(&rules, "/a").as_str(), rules.warnings), ("301 /b", vec![]), "{bytes:?}");
    }
}

#[test]
fn a_garbled_rule_is_a_refusal() {
    for (file, bytes) in [(REDIRECTS_FILE, &b"#\n/caf\xe9 /b"[..]), ("_headers", b"/*\n \0X\0:\0 \0a\0")] {
        let refusal = load(file, bytes).refusal.unwrap();
        assert!(refusal.starts_with(&format!("{file}:2:")), "{refusal}");
    }
}

#[test]
fn rules_within_the_limits_apply_and_the_rest_is_named() {
    for (rest, line, cause) in [
        ("/c /d\n".repeat(20_000), ":20001:", "20000 lines"),
        ("/c/* /d\n".repeat(1001), ":1002:", "1000 paths"),
        (format!("/c /{}", "d".repeat(8 << 10)), ":2:", "8 KB"),
        (format!("/c /{}", "d".repeat(2 << 20)), ":2:", "2 MB"),
        (format!("{} /d", "/*".repeat(17)), ":2:", "32 segments"),
        ("bad\n".repeat(500), ":2:", "is not applied"),
    ] {
        let rules = load(REDIRECTS_FILE, format!("/a /b\n{rest}"));
        assert!(rules.warnings[0].contains(line) && rules.warnings[0].contains(cause), "{}", rules.warnings[0]);
        assert!(rules.warnings.len() <= 102);
        assert_eq!(action(&rules, "/a"), "301 /b");
    }
    let path = "/a".repeat(2048);
    assert!(RequestUrl::new(true, "site.test", &format!("{path}a")).is_none());
    assert_eq!(action(&load(REDIRECTS_FILE, format!("/* {}", "/:splat".repeat(5))), &path), "");
    for text in ["/*\n A: :splat\n".repeat(17), "/*\n A: 1\n".repeat(257)] {
        assert_eq!(load(HEADERS_FILE, text).headers.changes(&request(&path)), None);
    }
}

/// A backtracking matcher, in which `?` stands for a placeholder.
fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).any(|end| matches_slowly(rest, &text[end..])),
        [b'?', rest @ ..] => {
            (1..=text.len()).any(|end| !text[..end].contains(&b'/') && matches_slowly(rest, &text[end..]))
        }
        [byte, rest @ ..] => text.first() == Some(byte) && matches_slowly(rest, &text[1..]),
    }
}

const HOSTILE: &str = r"(/|/|\\|\.|%2[eEfF5]|%5c|%0[0ad9]|%|@|:|;|,|\?|#|&|\r|\n|\t| |é|other\.test|https:){0,8}";

proptest! {
    #[test]
    fn patterns_match_as_a_backtracking_matcher_does(text in r"(/|-|\*|\?-|\?/){0,5}\.", path in r"[/.-]{0,7}\.") {
        if let Ok(pattern) = pattern::Pattern::parse(&text.replace('?', ":p"), '/') {
            let is_match = pattern.capture(&path, &mut Vec::new()).is_some();
            prop_assert_eq!(is_match, matches_slowly(text.as_bytes(), path.as_bytes()));
        }
    }

    #[test]
    fn a_request_cannot_choose_the_host(
        source in r"/a\*|/a/\*|/a q=:splat",
        to in r"(https://site\.test|/)?(/|/|\?|#|\\|:splat){0,3}:splat",
        start in r"/a/|/a\?q=",
        rest in HOSTILE,
    ) {
        let rules = load(REDIRECTS_FILE, format!("{source} {to}"));
        if let Some(location) = action(&rules, &format!("{start}{rest}")).strip_prefix("301 ") {
            prop_assert!(location.bytes().all(|byte| byte.is_ascii_graphic()), "{location}");
            let base = Url::parse("https://site.test/a").unwrap();
            prop_assert_eq!(base.join(location).unwrap().origin(), base.origin(), "{}", location);
        }
    }

    #[test]
    fn a_request_cannot_add_to_a_header(rest in HOSTILE) {
        let header = headers(&load(HEADERS_FILE, "/*\n A: :splat"), &format!("/{rest}")).concat();
        prop_assert!(header["a: ".len()..].bytes().all(|byte| byte.is_ascii_graphic() && !b",;\"\\".contains(&byte)));
    }

    #[test]
    fn any_line_is_applied_or_named(line in r"[/h*!a](/|\*|:a|:| | /|ttps://|=|#|\?|%|é|301|200!|\PC){0,12}", rest in HOSTILE) {
        for file in [REDIRECTS_FILE, HEADERS_FILE] {
            let rules = load(file, &line);
            prop_assert!(!rules.is_empty() || rules.warnings.len() == 1);
            let outcome = action(&rules, &format!("/{rest}"));
            prop_assert!(!outcome.contains(char::is_control));
        }
    }
}
