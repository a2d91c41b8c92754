//! Projects of common frameworks, deployed to three nodes without changes. They come from the framework's generator if
//! it works without GitHub, and otherwise follow its first tutorial.

mod slow {
    use std::process::Command;

    use cluster_tests::{
        apps::{Visitor, read_until},
        client_command::ClientCommand,
        cluster::{Cluster, RELAXED},
        node::{Options, inputs, program},
        packages,
    };
    use reqwest::Method;
    use serde_json::{Value, json};

    struct Site {
        cluster: Cluster,
        user: ClientCommand,
    }

    impl Site {
        fn start() -> Self {
            let config = format!("containers.prewarm = []\n{RELAXED}");
            let cluster = Cluster::start_like(program(), 3, Options { config, ..Options::default() });
            let mut user = ClientCommand::new(&cluster.nodes[0]);
            user.set_variable("GOCACHE", whisp_testkit::cache::root().join("go"));
            Self { cluster, user }
        }

        /// Writes the files of the project `name`, deploys it, and returns a visitor for each node.
        #[track_caller]
        fn deploy_files(&self, name: &str, files: &[(&str, &str)], form: &str) -> Vec<Visitor> {
            files.iter().for_each(|(file, text)| _ = self.user.write(&format!("{name}/{file}"), text));
            self.deploy(name, &[name], form)
        }

        #[track_caller]
        fn deploy_generated(&self, name: &str, script: &str, options: &[&str], form: &str) -> Vec<Visitor> {
            let folder = packages::generated(name, script).unwrap().join(name);
            self.deploy(name, &[&[folder.to_str().unwrap()], options].concat(), form)
        }

        #[track_caller]
        fn deploy(&self, name: &str, arguments: &[&str], form: &str) -> Vec<Visitor> {
            let deployed = self.user.json(&[&["app", "deploy", name], arguments].concat());
            assert_eq!(self.cluster.nodes[1].api().get(&format!("/apps/{name}")).expect(200)["form"], form);
            let visitors: Vec<_> = self.cluster.nodes.iter().map(|node| Visitor::new(node.address(), name)).collect();
            assert_eq!(deployed["url"], visitors[0].url(""));
            visitors
        }
    }

    #[track_caller]
    fn page(visitor: &Visitor, path: &str, expected: &str) -> String {
        let response = visitor.get(path);
        let (status, text) = (response.status(), response.text().unwrap());
        assert!(status == 200 && text.contains(expected), "{path}: {status} {text:.2000}");
        text
    }

    #[test]
    fn express_and_hono() {
        let site = Site::start();
        for visitor in
            site.deploy_generated("express", "npx --yes express-generator@4.16.1 --view pug express", &[], "server")
        {
            page(&visitor, "/", "Welcome to Express");
            page(&visitor, "/stylesheets/style.css", "font:");
        }

        let app = "import { Hono } from 'hono'\nconst app = new Hono()\napp.get('/', (c) => c.text('Hello Hono!'))\n\
                   app.post('/size', async (c) => c.json((await c.req.arrayBuffer()).byteLength))\n";
        let worker = format!("{app}export default app\n");
        let server =
            format!("import {{ serve }} from '@hono/node-server'\n{app}serve({{ fetch: app.fetch, port: 3000 }})\n");
        let for_workers = json!({ "type": "module", "dependencies": { "hono": "4.13" } }).to_string();
        let for_node = json!({
            "type": "module",
            "scripts": { "build": "tsc", "start": "node dist/index.js" },
            "dependencies": { "hono": "4.13", "@hono/node-server": "2.1" },
            "devDependencies": { "typescript": "5.9", "@types/node": "20" },
        });
        let tsconfig = r#"{"compilerOptions": {"target": "ESNext", "module": "NodeNext", "skipLibCheck": true, "outDir": "./dist"}}"#;
        let workers = [
            ("package.json", &*for_workers),
            ("wrangler.jsonc", r#"{"main": "src/index.ts"}"#),
            ("src/index.ts", &worker),
        ];
        let node = [("package.json", &*for_node.to_string()), ("tsconfig.json", tsconfig), ("src/index.ts", &server)];
        for visitor in
            [site.deploy_files("worker", &workers, "fetch"), site.deploy_files("hono", &node, "server")].concat()
        {
            page(&visitor, "/", "Hello Hono!");
            let size = visitor.request(Method::POST, "/size").body(vec![0; 5 << 20]).send().unwrap();
            assert_eq!(size.text().unwrap(), "5242880");
        }
    }

    #[test]
    fn next_js() {
        // The default template downloads its fonts from Google during the build.
        let script =
            "npx --yes create-next-app@16.4.3 next --empty --ts --app --use-npm --skip-install --disable-git --yes";
        let site = Site::start();
        let visitors = site.deploy_generated("next", script, &[], "server");
        for visitor in &visitors {
            let html = page(visitor, "/", "Hello world!");
            let script = html.split('"').find(|part| part.starts_with("/_next/static/") && part.ends_with(".js"));
            assert_eq!(visitor.get(script.unwrap()).status(), 200);
            assert_eq!(visitor.get("/absent").status(), 404);
        }

        // Each build has a directory of its own, which stays available after the next deployment.
        let manifest = || {
            let html = page(&visitors[0], "/", "Hello world!");
            let build_id = html.split(r#"\"b\":\""#).nth(1).and_then(|rest| rest.split('\\').next());
            format!("/_next/static/{}/_buildManifest.js", build_id.expect(&html))
        };
        let replaced = manifest();
        site.deploy_generated("next", script, &["--build", "next build"], "server");
        assert_ne!(manifest(), replaced);
        for visitor in &visitors {
            page(visitor, &replaced, "__BUILD_MANIFEST");
        }
    }

    #[test]
    fn socket_io_in_chromium() {
        let server = "const express = require('express');\nconst app = express();\n\
                      const server = require('node:http').createServer(app);\n\
                      const io = new (require('socket.io').Server)(server);\n\
                      app.get('/', (req, res) => res.sendFile(__dirname + '/index.html'));\n\
                      io.on('connection', (socket) => socket.on('chat', (text) => io.emit('chat', text)));\n\
                      server.listen(3000);\n";
        let html = r#"<ul></ul><form><input></form><script src="/socket.io/socket.io.js"></script><script>
            const socket = io(), $ = (name) => document.querySelector(name);
            $('form').onsubmit = (event) => { event.preventDefault(); socket.emit('chat', $('input').value) };
            socket.on('chat', (text) => { $('ul').appendChild(document.createElement('li')).textContent = text });
            </script>"#;
        let package = r#"{"main": "index.js", "dependencies": {"express": "4.21.2", "socket.io": "4.8.4"}}"#;
        let site = Site::start();
        let visitors = site.deploy_files(
            "chat",
            &[("package.json", package), ("index.js", server), ("index.html", html)],
            "server",
        );
        // Chromium aborts its requests when a container starts, because that changes the host's addresses.
        visitors.iter().for_each(|visitor| _ = page(visitor, "/", "<form>"));
        let output = Command::new("node")
            .arg(inputs().join("chat-in-browser.js"))
            .args(visitors.iter().map(|visitor| visitor.url("/")))
            .env("NODE_PATH", packages::browser_driver().unwrap().join("node_modules"))
            .env("HOME", site.user.home())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    #[test]
    fn fastapi_flask_and_django() {
        let site = Site::start();
        let main = "from fastapi import FastAPI, WebSocket\napp = FastAPI()\n\n\
                    @app.get('/items/{item}')\nasync def read(item: int):\n    return {'item': item}\n\n\
                    @app.websocket('/ws')\nasync def greet(socket: WebSocket):\n    await socket.accept()\n    \
                    await socket.send_text('welcome')\n    await socket.close()\n";
        for visitor in site.deploy_files("fastapi", &[("requirements.txt", "fastapi\n"), ("main.py", main)], "asgi") {
            assert_eq!(visitor.json("/items/5"), json!({ "item": 5 }));
            let redirect = visitor.get("/items/5/");
            assert_eq!(redirect.headers()["location"], visitor.url("/items/5"));
            read_until(&mut visitor.upgrade("/ws").0, "welcome");
        }

        let app = "from flask import Flask, request\napp = Flask(__name__)\n\n\
                   @app.post('/upload')\ndef upload():\n    return {'size': len(request.get_data())}\n";
        for visitor in site.deploy_files("flask", &[("requirements.txt", "Flask\n"), ("app.py", app)], "wsgi") {
            let uploaded = visitor.request(Method::POST, "/upload").body(vec![0; 5 << 20]).send().unwrap();
            assert_eq!(uploaded.json::<Value>().unwrap(), json!({ "size": 5 << 20 }));
        }

        let script = "python3 -m venv venv && venv/bin/pip install --quiet django==5.2.20 && mkdir django && \
                      venv/bin/django-admin startproject mysite django && echo django==5.2.20 > django/requirements.txt";
        for visitor in site.deploy_generated("django", script, &["--temporary-data"], "wsgi") {
            page(&visitor, "/", "The install worked successfully!");
            let login = visitor.get("/admin/login/");
            assert!(login.headers()["set-cookie"].to_str().unwrap().starts_with("csrftoken="));
        }
    }

    #[test]
    fn go_net_http() {
        let site = Site::start();
        let files =
            [("go.mod", "module example.com/hello\n\ngo 1.19\n"), ("main.go", include_str!("../../../inputs/app.go"))];
        for visitor in site.deploy_files("go", &files, "server") {
            page(&visitor, "/", " on 8080");
        }
    }
}
