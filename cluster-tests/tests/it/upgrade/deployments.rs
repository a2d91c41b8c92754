//! The clients of this release and the previous one deploy the same apps at every stage of an upgrade.

mod slow {
    use cluster_tests::{apps::Visitor, client_command::ClientCommand, node::Options};

    use super::super::{slow::previous, *};

    /// Deploys the project with each client at each stage. The app must answer with its file `mark`.
    fn deploy_at_every_stage(files: &[(&str, &str)], warning: Option<&str>) {
        let Some(previous) = previous() else { return };
        let mut node = TestNode::start(previous.clone(), Options::default());
        for stage in ["previous", "upgraded", "finalized"] {
            if stage == "upgraded" {
                node.stop();
                node.set_program(current());
                node.start_again();
            } else if stage == "finalized" {
                finalize(&node);
                wait_for_stage(&node, NEWEST, "none");
            }
            for (client, program) in [("new", current()), ("old", previous.clone())] {
                let mut user = ClientCommand::unconfigured(program);
                user.write(".wskprops", format!("APIHOST=http://{}\nAUTH={}\n", node.address(), node.key()));
                user.set_variable("GOCACHE", whisp_testkit::cache::root().join("go"));
                files.iter().for_each(|(name, text)| _ = user.write(&format!("shop/{name}"), text));
                let mark = format!("{client} client, {stage} node");
                user.write("shop/mark", &mark);
                let finished = user.run(&["app", "deploy", "shop", "shop"]);
                assert_eq!(finished.code, 0, "{mark}: {finished:#?}");
                assert_eq!(Visitor::new(node.address(), "shop").get("/").text().unwrap(), mark);
                if let Some(warning) = warning.filter(|_| client == "new") {
                    assert!(finished.stderr.contains(warning), "{mark}: {finished:#?}");
                }
            }
        }
    }

    #[test]
    fn a_node_js_server_with_a_build() {
        let package = r#"{"scripts": {"build": "cp mark made", "start": "node a.js"}}"#;
        let server = "const { readFileSync } = require('fs'); readFileSync('signing.key');
            require('http').createServer((_, response) => response.end(readFileSync('made'))).listen(3000);";
        let files =
            [("package.json", package), ("a.js", server), ("signing.key", "k"), (".whispignore", "!signing.key")];
        deploy_at_every_stage(&files, None);
    }

    #[test]
    fn a_flask_app_without_requirements() {
        let app = "from flask import Flask\napp = Flask(__name__)\napp.get('/')(lambda: open('mark').read())\n";
        deploy_at_every_stage(&[("app.py", app)], Some("requirements.txt"));
    }

    #[test]
    fn a_go_server() {
        let main = r#"package main
import ("net/http"; "os")
func main() {
    http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { mark, _ := os.ReadFile("mark"); w.Write(mark) })
    http.ListenAndServe(":"+os.Getenv("PORT"), nil)
}
"#;
        deploy_at_every_stage(&[("go.mod", "module example.test/shop\ngo 1.19\n"), ("main.go", main)], None);
    }
}
