use whisp_plan::FileTree;

use super::*;

const DENY: &str = "/*\n X-Frame-Options: DENY";

/// The warnings about a project with these `files`, whose site is in `web/dist`.
fn checked(files: &[(&str, &str)], is_built: bool, ignore_file: &str) -> Result<Vec<String>, String> {
    let tree = FileTree::memory(files.iter().copied());
    let project =
        Project { head: &|path, limit| tree.head(path, limit), is_excluded: &|path| is_named_in(ignore_file, path) };
    project.check_sources("web/dist", is_built, |name| tree.head(&join("web/dist", name), READ_LIMIT))?;
    project.check_foreign(Some("web/dist"))
}

#[test]
fn essential_rules_outside_the_site_are_refused_unless_their_file_is_excluded() {
    for (path, text) in [
        ("_redirects", "/drafts/* 404!"),
        ("_headers", "# old\r/*\r X-Frame-Options: DENY"),
        ("src/_headers", DENY),
        ("web/_headers", DENY),
        ("web/public/_headers", DENY),
        ("netlify.toml", "[[redirects]]\nfrom = '/a/*'\nto = '/404.html'\nstatus = 404\nforce = true"),
        ("netlify.toml", "[[redirects]]\nfrom = '/a/*'\nto = 'https://x.test'\nstatus = 200"),
        ("netlify.toml", "[[headers]]\nfor = '/*'\nvalues.X-Frame-Options = 'DENY'"),
        ("netlify.toml", "[headers]\nfor = '/*'\nvalues.X-Frame-Options = 'DENY'"),
        ("netlify.toml", "token = hunter2"),
        ("vercel.json", r#"{"headers": [{"source": "/", "headers": [{"key": "X-Robots-Tag", "value": "none"}]}]}"#),
        ("vercel.json", r#"{"token": "hunter2",}"#),
        ("vercel.json", r#"["hunter2"]"#),
        ("web/dist/vercel.json", r#"{"routes": [{"src": "/a", "status": 404}]}"#),
    ] {
        for is_built in [false, true] {
            let refusal = checked(&[(path, text)], is_built, "").unwrap_err();
            assert!(refusal.contains(&format!("write `{path}` in")) && !refusal.contains("hunter2"), "{refusal}");
            for line in [file_name(path), &format!("/{path}")] {
                assert_eq!(checked(&[(path, text)], is_built, line), Ok(Vec::new()), "{text}");
            }
        }
    }
}

#[test]
fn other_rules_get_at_most_a_warning() {
    for (path, text, expected) in [
        ("_headers", "/*\n Cache-Control: max-age=60\n# X-Frame-Options: DENY", ""),
        ("examples/_headers", DENY, ""),
        ("netlify.toml", "[build]\npublish = 'dist'", ""),
        (
            "netlify.toml",
            "[[redirects]]\nfrom = '/*'\nto = '/404.html'\nstatus = 404",
            "the redirects for `/*` are not",
        ),
        (
            "netlify.toml",
            "[[headers]]\nfor = '/*'\nvalues.Cache-Control = 'max-age=60'",
            "the headers for `/*` are not",
        ),
        ("vercel.json", "\n", ""),
        ("vercel.json", "\u{feff}{\"trailingSlash\": true}", "`trailingSlash` is not applied"),
        ("vercel.json", r#"{"rewrites": [{"source": "/(.*)"}]}"#, "the rewrites for `/(.*)` are not applied"),
        ("vercel.json", r#"{"routes": [{"handle": "filesystem"}, {"src": "/.*", "status": 404}]}"#, "the routes for"),
    ] {
        let said = checked(&[(path, text)], true, "").unwrap().concat();
        assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{text}: {said}");
    }
}

#[test]
fn the_site_must_have_each_essential_rule_but_may_change_its_value() {
    let headers = "/admin/*\n Content-Security-Policy: script-src HASH\n Link: </a.css>";
    let redirects = "/old /new\n/drafts/* 404!";
    for (name, source, output, position) in [
        ("_headers", headers, "/a\n A: 1\n/admin/*\n content-security-policy: script-src 'sha256-1'", None),
        ("_headers", headers, "/admin/*\n X-Frame-Options: DENY", Some("_headers:2: ")),
        ("_headers", headers, "/assets/*\n Content-Security-Policy: sandbox", Some("_headers:2: ")),
        ("_redirects", redirects, "/drafts/* /404.html 404!", None),
        ("_redirects", redirects, "/* /index.html 200", Some("_redirects:2: the rule for `/drafts/*`")),
    ] {
        let refusal = checked(&[(name, source), (&join("web/dist", name), output)], true, "").err();
        assert_eq!(refusal.is_some(), position.is_some(), "{output}: {refusal:?}");
        assert!(refusal.unwrap_or_default().starts_with(position.unwrap_or_default()), "{output}");
    }
}

#[test]
fn a_finished_site_beside_this_one_keeps_its_rules() {
    let files = [("public/index.html", "page"), ("public/_headers", DENY)];
    assert_eq!(checked(&files, false, ""), Ok(Vec::new()));
    assert!(checked(&files, true, "").unwrap_err().contains("the build does not copy"));
}
