//! The Serverless Framework with `serverless-openwhisk`, following `examples/serverless/README.md`.

mod slow {
    use std::{fs, os::unix::fs::symlink, path::Path, time::Duration};

    use cluster_tests::{https, packages};
    use serde_json::{Value, json};
    use whisp_testkit::skip;

    use crate::clients::{User, examples, stdout};

    const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn the_example_project_is_deployed_updated_invoked_and_removed() {
        let tools = match packages::deployment_tools() {
            Ok(folder) => folder,
            Err(why) => return skip(&why),
        };
        let (user, others) = User::on_cluster("process");
        let (host, ca_file) = (format!("https://{}", https::address(&user.node)), https::ca_file(&user.node));
        let api = user.node.api();
        install_example(&tools, user.home());
        let serverless = |arguments: &[&str]| {
            stdout(
                user.command(tools.join("node_modules/.bin/serverless"))
                    .args(arguments)
                    .env("OW_APIHOST", &host)
                    .env("NODE_EXTRA_CA_CERTS", &ca_file)
                    .env("OW_AUTH", user.node.key())
                    .env("SLS_TELEMETRY_DISABLED", "1")
                    .env("SLS_NOTIFICATIONS_MODE", "off"),
            )
        };
        let reading_time =
            || parse(&serverless(&["invoke", "-f", "readingTime", "-d", r#"{"text": "Functions in one binary"}"#]));

        let summary = serverless(&["deploy"]);
        assert!(summary.contains("blog_published_to_readingTime"), "the summary lists the rule: {summary}");
        assert_eq!(
            user.names("actions"),
            ["blog-dev-count", "blog-dev-estimate", "blog-dev-readingTime", "blog-dev-slug"]
        );
        assert_eq!(reading_time(), json!({ "words": 4, "seconds": 2 }));

        let info = serverless(&["info"]);
        assert!(info.contains(&format!("GET {host}/api/tester/blog/slug --> blog-dev-slug")), "{info}");
        let anyone = https::client(&https::cluster_ca(&user.node));
        let get = |node: usize, path: &str| {
            let url = format!("https://{}/api/{path}?title=Hello,+World", https::address(&others.nodes[node]));
            anyone.get(url).send().expect("a response")
        };
        let slug = || parse(&get(0, "tester/blog/slug").text().expect("a body"));
        assert_eq!(slug(), json!({ "slug": "hello-world" }));
        assert_eq!(get(1, "v1/web/tester/default/blog-dev-slug.json").status(), 401, "only the gateway has the secret");

        let manifest = user.home().join("serverless.yml");
        let slower = read(&manifest).replace("wordsPerMinute: 200", "wordsPerMinute: 20");
        fs::write(&manifest, slower).expect("the copy is writable");
        serverless(&["deploy"]);
        assert_eq!(reading_time(), json!({ "words": 4, "seconds": 12 }));
        assert_eq!(slug(), json!({ "slug": "hello-world" }), "the API follows the new secret");

        let fire = api.post("/triggers/published", &json!({ "text": "A new post" })).expect(202);
        let fire = api.record(fire["activationId"].as_str().expect("an ID"), RECORD_TIMEOUT);
        let outcome = parse(fire["logs"][0].as_str().expect("one log line for the rule"));
        let sequence = api.record(outcome["activationId"].as_str().expect("the rule ran"), RECORD_TIMEOUT);
        assert_eq!(sequence["response"]["result"], json!({ "words": 3, "seconds": 9 }));

        // `remove` succeeds even when a deletion fails.
        serverless(&["remove"]);
        user.assert_namespace_is_empty();
        assert_eq!(api.get("/apis").expect(200)["apis"], json!([]));
    }

    /// Copies the example, and links the pinned packages in place of `npm install`.
    fn install_example(tools: &Path, project: &Path) {
        for file in ["serverless.yml", "handler.js", "package.json"] {
            fs::copy(examples().join("serverless").join(file), project.join(file)).expect("the example has the file");
        }
        symlink(tools.join("node_modules"), project.join("node_modules")).expect("the project is writable");
        let pinned = parse(&read(&tools.join("package.json")));
        let example = parse(&read(&project.join("package.json")));
        for (package, version) in example["devDependencies"].as_object().expect("the example has dependencies") {
            assert_eq!(&pinned["dependencies"][package], version, "the example names the tested version of {package}");
        }
    }

    fn read(path: &Path) -> String {
        fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    fn parse(text: &str) -> Value {
        serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}
