//! Python projects, deployed without flags. Only the slow tests use a package index.

use cluster_tests::{
    apps::Visitor,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};

mod slow;

const PROCFILE: (&str, &str) = ("Procfile", "web: python serve.py");

struct Site {
    node: TestNode,
    user: ClientCommand,
}

impl Site {
    fn start(config: &str) -> Self {
        let config = format!("containers.prewarm = []\n{config}");
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        Self { user: ClientCommand::new(&node), node }
    }

    /// Adds `files` to the project `name`, deploys it, and returns what the command said.
    #[track_caller]
    fn deploy(&self, name: &str, files: &[(&str, &str)]) -> String {
        self.deploy_with(name, files, &[])
    }

    #[track_caller]
    fn deploy_with(&self, name: &str, files: &[(&str, &str)], flags: &[&str]) -> String {
        files.iter().for_each(|(file, text)| _ = self.user.write(&format!("{name}/{file}"), text));
        let finished = self.user.run(&[&["app", "deploy", name, name], flags].concat());
        assert_eq!(finished.code, 0, "{name}: {}", finished.stderr);
        finished.stderr
    }

    #[track_caller]
    fn page(&self, name: &str, path: &str) -> String {
        let response = Visitor::new(self.node.address(), name).get(path);
        let (status, text) = (response.status(), response.text().unwrap());
        assert_eq!(status, 200, "{name}{path}: {text:.2000}");
        text
    }
}

/// A server that imports `modules` and answers with the value of `expression`.
fn server(modules: &str, expression: &str) -> String {
    format!(
        "import os, wsgiref.simple_server, {modules}
def page(environ, start):
    start('200 OK', [])
    return [str({expression}).encode()]
def run():
    wsgiref.simple_server.make_server('127.0.0.1', int(os.environ['PORT']), page).serve_forever()
if __name__ == '__main__':
    run()
"
    )
}

#[test]
fn a_hook_patches_a_package_of_the_virtual_environment_in_every_build() {
    let site = Site::start("");
    site.user.write("shop/wheels/tiny-1-py3-none-any.whl", crate::code_cache::wheel());
    let source = server("sys, tiny", "(sys.prefix, '/site-packages/' in tiny.__file__, tiny.patches)");
    for number in [1, 2] {
        let patch = format!("\npatches = globals().get('patches', []) + [{number}]\n");
        let files = [
            ("Procfile", "web: . .venv/bin/activate && uv run --frozen /app/serve.py"),
            ("serve.py", &source),
            ("requirements.txt", "--no-index\n--find-links wheels\ntiny\n"),
            ("bin/post_compile", "cat patch >> $(python -c 'import tiny; print(tiny.__file__)')"),
            ("patch", &patch),
            (".venv/pyvenv.cfg", ""),
            (".venv/bin/activate", "exit 1"),
        ];
        site.deploy("shop", &files);
        assert_eq!(site.page("shop", "/"), format!("('/app/.venv', True, [{number}])"));
    }
}

#[test]
fn a_failed_part_of_a_build_leaves_the_previous_version() {
    let site = Site::start("");
    site.deploy("shop", &[PROCFILE, ("serve.py", &server("sys", "1"))]);
    site.user.write("shop/serve.py", server("sys", "2"));
    for (name, text, advice) in [
        ("bin/post_compile", "exit 3", "bin/post_compile failed; correct it"),
        ("frontend/package.json", r#"{"scripts": {"build": "exit 1"}}"#, "the front end was not built; --no-build"),
    ] {
        let file = site.user.write(&format!("shop/{name}"), text);
        let finished = site.user.run(&["app", "deploy", "shop", "shop"]);
        assert!(finished.code != 0 && finished.stderr.contains(advice), "{finished:#?}");
        assert_eq!(site.page("shop", "/"), "1");
        std::fs::remove_file(file).unwrap();
    }
}
