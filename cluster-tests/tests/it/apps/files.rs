//! Static files, alone and beside a server.

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition, deploy, roll_out},
    archive::Zip,
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    node::{Options, TestNode, program},
    wait,
};
use protocol::app::NATIVE_IMAGE;
use reqwest::{Method, blocking::Response};
use serde_json::{Value, json};

const CONFIG: &str = "[containers]\nprewarm = []\n[apps]\nstatic_disk = \"4MB\"\n";
pub const HTML: (&str, &str) = ("accept", "text/html,*/*;q=0.8");
const SERVER: &str = "require('http').createServer((request, response) => {
  response.statusCode = request.url.startsWith('/missing') ? 404 : 200
  response.end(`app: ${request.method} ${request.url}`)
}).on('upgrade', (_, socket) => socket.end('HTTP/1.1 403 Forbidden\\r\\ncontent-length: 0\\r\\n\\r\\n'))
  .listen(process.env.PORT)";

fn pages(index: &str) -> Zip {
    let files = [("index.html", index), ("docs/index.html", "docs"), ("404.html", "lost"), (".env", "secret")];
    files.into_iter().fold(Zip::default(), |zip, (name, text)| zip.file(&format!("dist/{name}"), 0o644, text))
}

pub fn site(files: Zip, settings: Value) -> Value {
    let mut site = definition("blackbox", files, json!({ "form": "static", "static": settings }));
    site["exec"]["image"] = NATIVE_IMAGE.into();
    site
}

pub fn send(visitor: &Visitor, method: Method, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = visitor.request(method, path);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().unwrap()
}

/// The status and the body.
pub fn text(response: Response) -> String {
    format!("{} {}", response.status().as_u16(), response.text().unwrap())
}

#[test]
fn files_answer_before_a_server_and_the_fallback_after_it() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let settings = json!({ "dir": "dist", "fallback": "index.html" });
    let app = json!({ "form": "server", "command": "node server.js", "static": settings });
    deploy(&node.api(), "shop", &definition("nodejs:default", pages("page").file("server.js", 0o644, SERVER), app));
    let visitor = Visitor::new(node.address(), "shop");
    for (method, path, headers, expected) in [
        (Method::GET, "/", &[][..], "200 page"),
        (Method::GET, "/docs/", &[], "200 docs"),
        (Method::POST, "/", &[], "200 app: POST /"),
        (Method::GET, "/server.js", &[HTML], "200 app: GET /server.js"),
        (Method::GET, "/.env", &[], "200 app: GET /.env"),
        (Method::GET, "/missing", &[HTML], "200 page"),
        (Method::HEAD, "/missing", &[HTML], "200 "),
        (Method::GET, "/missing", &[], "404 app: GET /missing"),
        (Method::POST, "/missing", &[HTML], "404 app: POST /missing"),
    ] {
        assert_eq!(text(send(&visitor, method.clone(), path, headers)), expected, "{method} {path} {headers:?}");
    }
    let (_, head) = visitor.upgrade("/");
    assert!(head.starts_with("HTTP/1.1 403"), "the server gets a WebSocket at the path of a page: {head}");

    ClientCommand::new(&node).json(&["api", "create", "/shop", "/{proxy+}", "any", "shop"]);
    let gateway = Visitor::new(node.address(), "gateway");
    for (path, page) in [("/api/tester/shop", "200 page"), ("/api/tester/shop/docs", "200 docs")] {
        let redirect = gateway.get(path);
        let to = redirect.url().join(redirect.headers()["location"].to_str().unwrap()).unwrap();
        assert_eq!(to.as_str(), gateway.url(&format!("{path}/")));
        assert_eq!(text(gateway.get(to.path())), page);
    }
}

#[test]
fn a_site_obeys_its_rules_and_a_deployment_names_the_others() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let user = ClientCommand::new(&node);
    user.write("site/index.html", "page");
    user.write(
        "site/_redirects",
        "/old/* /:splat 302\n/ /de 302! Language=de\nhttp://built.localhost/own /\n/app/* / 200\n",
    );
    user.write("site/_headers", "/*\n  X-Frame-Options: DENY\n  ETag: hunter2\n");
    let build = ["--build", "mkdir out && cp index.html _* out && echo /generated >>out/_redirects", "--static", "out"];
    for (app, flags, own_status) in [("plain", &[][..], 404), ("built", &build[..], 301)] {
        let finished = user.run(&[&["app", "deploy", app, "site"], flags].concat());
        assert_eq!(finished.code, 0, "{finished:#?}");
        let counts = ["_redirects:2: ", "_headers:3: ", "hunter2", "_redirects:5: "]
            .map(|said| finished.stderr.matches(said).count());
        assert_eq!(counts, [1, 1, 0, usize::from(app == "built")], "{finished:#?}");

        let visitor = Visitor::new(node.address(), app);
        assert_eq!(visitor.get("/old//a?b=1").headers()["location"], "/a?b=1");
        assert_eq!(visitor.get("/own").status(), own_status);
        assert_eq!(visitor.get("/_headers").status(), 404);
        let page = visitor.get("/app/users");
        assert_eq!(page.headers()["x-frame-options"], "DENY");
        assert_eq!(text(page), "200 page");
    }
    user.json(&["api", "create", "/shop", "/{proxy+}", "any", "plain"]);
    let redirect = Visitor::new(node.address(), "gateway").get("/api/tester/shop/old/a");
    assert_eq!(redirect.headers()["location"], "/api/tester/shop/a");
}

#[test]
fn a_site_that_asks_for_a_login_is_never_public() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let headers = "/*\n  Basic-Auth: team:hunter2\n";
    user.write("wiki/index.html", "salaries");
    user.write("wiki/_headers", headers);
    user.write("manifest.yaml", "apps: {wiki: {source: wiki}}");
    user.write("built/index.html", "salaries");
    let build = "mkdir out && cp index.html out && echo '/* 200! Role=staff' >out/_redirects";
    for (command, position) in [
        (&["app", "deploy", "wiki", "wiki"][..], "_headers:2 "),
        (&["app", "deploy", "wiki", "wiki", "--dry-run"], "_headers:2 "),
        (&["deploy", "--dry-run"], "_headers:2 "),
        (&["app", "deploy", "wiki", "built", "--build", build, "--static", "out"], "out/_redirects:1 "),
    ] {
        let run = user.run(command);
        assert!(run.code != 0 && run.stderr.contains(position) && run.stderr.contains("--access team"), "{run:#?}");
        assert!(!run.stderr.contains("hunter2"), "{run:#?}");
    }
    let by_api = site(pages("salaries").file("dist/_headers", 0o644, headers), json!({ "dir": "dist" }));
    assert!(api.put("/actions/wiki", &by_api).expect(400)["error"].to_string().contains("dist/_headers:2 "));
    api.get("/actions/wiki").expect(404);

    user.ok(&["app", "deploy", "wiki", "wiki", "--access", "private"]);
    user.ok(&["app", "deploy", "wiki", "wiki"]);
    assert_eq!(Visitor::new(node.address(), "wiki").get("/").status(), 401);
    assert!(user.fails(1, &["app", "deploy", "wiki", "wiki", "--access", "public"]).contains("_headers:2 "));
}

#[test]
fn a_site_is_not_deployed_without_a_rule_that_hides_files() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let user = ClientCommand::new(&node);
    user.write("site/index.html", "draft");
    user.write("site/_redirects", "index.html /404.html 404!\n");
    for flags in [&[][..], &["--build", "mkdir out && cp index.html _* out", "--static", "out"]] {
        let run = user.run(&[&["app", "deploy", "site", "site"], flags].concat());
        assert!(run.code != 0 && run.stderr.contains("_redirects:1: "), "{run:#?}");
        node.api().get("/actions/site").expect(404);
    }
}

#[test]
fn a_site_is_not_deployed_without_its_security_headers() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let headers = "/*\n  X-Frame-Options: DENY\n";
    user.write("site/index.html", "page");
    user.write("site/_headers", headers);
    let build = |files: &str| {
        let command = format!("mkdir out && cp {files} out");
        user.run(&["app", "deploy", "site", "site", "--build", &command, "--static", "out"])
    };
    let run = build("index.html");
    assert!(
        run.code != 0 && run.stderr.contains("_headers:2: the line is not applied: the build does not"),
        "{run:#?}"
    );

    for (path, text, problem) in [
        ("dist/_headers", "X-Frame-Options: DENY", "dist/_headers:1: "),
        ("dist/_redirects", "/docs/ /404.html 404", "dist/_redirects:1: "),
        ("_headers", headers, "Whisp reads only `dist/_headers`"),
        ("vercel.json", "{", "vercel.json is not valid JSON"),
        ("netlify.toml", "[[headers]]\nfor = '/*'\nvalues.X-Frame-Options = 'DENY'", "the headers for `/*`"),
    ] {
        let by_api = site(pages("page").file(path, 0o644, text), json!({ "dir": "dist" }));
        let refusal = api.put("/actions/site", &by_api).expect(400)["error"].to_string();
        assert!(refusal.contains(problem), "{refusal}");
    }
    api.get("/actions/site").expect(404);

    let excluded = pages("page").file("vercel.json", 0o644, "{").file(".whispignore", 0o644, "vercel.json");
    deploy(&api, "excluded", &site(excluded, json!({ "dir": "dist" })));
    assert_eq!(build("index.html _headers").code, 0);
    assert_eq!(Visitor::new(node.address(), "site").get("/").headers()["x-frame-options"], "DENY");
}

#[test]
fn a_site_publishes_a_dump_only_by_its_name() {
    let node = TestNode::start(program(), Options { config: CONFIG.to_owned(), ..Options::default() });
    let user = ClientCommand::new(&node);
    for name in ["index.html", "backup.sql", "terraform.tfstate", "secrets.json"] {
        user.write(&format!("site/{name}"), "content");
    }
    let status = |app: &str, path: &str| Visitor::new(node.address(), app).get(path).status().as_u16();
    let run = user.run(&["app", "deploy", "plain", "site"]);
    for name in ["backup.sql", "terraform.tfstate", "secrets.json"] {
        assert!(run.code == 0 && run.stderr.contains(name), "{run:#?}");
        assert_eq!(status("plain", &format!("/{name}")), 404);
    }
    let built =
        ["app", "deploy", "built", "site", "--build", "mkdir out && cp index.html *.sql out", "--static", "out"];
    let run = user.run(&built);
    assert!(run.code != 0 && run.stderr.contains("could download `out/backup.sql`"), "{run:#?}");
    node.api().get("/actions/built").expect(404);

    user.write("site/.whispignore", "!backup.sql\n");
    user.ok(&built);
    user.ok(&["app", "deploy", "plain", "site"]);
    assert_eq!([status("built", "/backup.sql"), status("plain", "/backup.sql")], [200, 200]);

    let files = || pages("page").file("backup.sql", 0o644, "content");
    deploy(&node.api(), "moved", &site(files(), json!({ "dir": "dist" })));
    let annotations = &site(files(), json!({ "dir": "." }))["annotations"];
    let refusal = node.api().put("/actions/moved?overwrite=true", &json!({ "annotations": annotations })).expect(400);
    assert!(refusal["error"].to_string().contains("send the app's files"), "{refusal}");
}

mod slow {
    use super::*;

    #[test]
    fn every_node_serves_a_site_and_a_broken_version_is_not_promoted() {
        let options = Options { config: format!("{RELAXED}\n{CONFIG}"), ..Options::default() };
        let cluster = Cluster::start_like(program(), 3, options);
        let api = cluster.nodes[0].api();
        // Large enough to be replicated as a blob and served from the disk.
        let script: String = (0..200_000).map(|number| format!("{number};")).collect();
        let dist = json!({ "dir": "dist" });
        deploy(&api, "site", &site(pages("one").file("dist/app.js", 0o644, &script), dist.clone()));
        let visitors: Vec<_> = cluster.nodes.iter().map(|node| Visitor::new(node.address(), "site")).collect();
        let get = |node: usize, path: &str, headers: &[(&str, &str)]| send(&visitors[node], Method::GET, path, headers);

        let head = send(&visitors[0], Method::HEAD, "/app.js", &[]);
        assert_eq!(head.headers()["content-length"], script.len().to_string());
        assert_eq!(head.headers()["content-type"], "text/javascript; charset=utf-8");
        let etag = head.headers()["etag"].to_str().unwrap();
        assert_eq!(text(get(1, "/app.js", &[("if-none-match", etag)])), "304 ");
        assert_eq!(text(get(2, "/app.js", &[("range", "bytes=-7"), ("if-range", etag)])), "206 199999;");
        assert!(get(1, "/app.js", &[]).text().unwrap() == script);
        let gzip = get(2, "/app.js", &[("accept-encoding", "gzip")]);
        assert_eq!(gzip.headers()["content-encoding"], "gzip");
        assert!(gzip.bytes().unwrap().len() < script.len() / 2);
        assert_eq!(get(0, "/docs?a=1", &[]).headers()["location"], "./docs/?a=1");
        assert_eq!(text(get(0, "/.env", &[HTML])), "404 lost");
        assert_eq!(visitors[0].request(Method::POST, "/").body("form").send().unwrap().status(), 405);
        let stats = api.get("/appstats/site").expect(200);
        let statuses = &stats["versions"][0]["statuses"];
        assert_eq!(
            [&statuses["2xx"], &statuses["3xx"], &statuses["4xx"], &stats["containers"]],
            [4, 2, 2, 0],
            "{stats}"
        );

        for (broken, cause) in [
            (site(pages("two"), json!({ "dir": "build" })), "no directory `build`"),
            (site(pages("two"), json!({ "dir": "dist", "fallback": "app.html" })), "the fallback `app.html`"),
            (site(pages("two").file("dist/big", 0o644, vec![0; 5 << 20]), dist), "`apps.static_disk` of 4 MB"),
        ] {
            let error = roll_out(&api, "site", &broken).expect(502)["error"].to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(text(get(1, "/", &[])), "200 one");
        }
        roll_out(&api, "site", &site(pages("two"), json!({ "dir": "dist", "fallback": "index.html" }))).expect(200);
        assert_eq!(text(get(2, "/users/7", &[HTML])), "200 two");
        assert_eq!(text(get(2, "/app.js", &[])), "404 lost");

        api.delete("/actions/site").expect(200);
        wait::until(TIMEOUT, "the site to be gone", || get(2, "/", &[]).status() == 404);
    }
}
