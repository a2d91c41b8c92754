//! Unmodified OpenWhisk clients against a node with the process backend. The npm client's tests are in `npm_client.rs`.

mod composer;
mod lithops;
mod serverless;

use std::{
    ffi::OsStr,
    path::Path,
    process::{Command, Stdio},
};

use cluster_tests::{
    archive::{input, input_text},
    cluster::{Cluster, RELAXED},
    https,
    node::{Options, TestNode, program},
    packages,
};
use tempfile::TempDir;
use whisp_testkit::skip;

#[test]
fn the_go_client_library_manages_and_runs_every_entity() {
    let client = match packages::go_client(&input_text("client.go")) {
        Ok(client) => client,
        Err(why) => return skip(&why),
    };
    let user = User::start();
    user.assert_viewer_is_refused(&mut user.program(&client));
    let deployer = user.node.api().create_key("ci", "deployer");
    assert_eq!(
        stdout(user.program(client).env("API_KEY", deployer)),
        "info\ndeploy\nlists\ninvocations\nrules\nundeploy\n"
    );
    user.assert_namespace_is_empty();
}

mod slow {
    use super::*;

    #[test]
    fn adobes_library_builds_deploys_syncs_and_undeploys_a_project() {
        let tools = match packages::deployment_tools() {
            Ok(folder) => folder,
            Err(why) => return skip(&why),
        };
        let user = User::start();
        let printed =
            stdout(user.program("node").arg(input("aio/project.js")).env("NODE_PATH", tools.join("node_modules")));
        assert_eq!(printed, "deploy\nuse\nsync\nundeploy\n");
        user.assert_namespace_is_empty();
    }
}

/// A node, and a user of it with an empty home directory.
pub(crate) struct User {
    pub(crate) node: TestNode,
    home: TempDir,
}

impl User {
    pub(crate) fn start() -> Self {
        Self::with_options(Options::default())
    }

    pub(crate) fn with_options(options: Options) -> Self {
        let node = TestNode::start(program(), options);
        Self { node, home: tempfile::tempdir().expect("the temporary directory is writable") }
    }

    /// A user of the first of three nodes with TLS listeners, and the other two nodes.
    pub(crate) fn on_cluster(backend: &'static str) -> (Self, Cluster) {
        let options = Options { backend, config: format!("{RELAXED}{}", https::LISTENER), ..Options::default() };
        let mut cluster = Cluster::start_like(program(), 3, options);
        let home = tempfile::tempdir().expect("the temporary directory is writable");
        (Self { node: cluster.nodes.remove(0), home }, cluster)
    }

    pub(crate) fn host(&self) -> String {
        format!("http://{}", self.node.address())
    }

    fn home(&self) -> &Path {
        self.home.path()
    }

    /// A command in the home directory. The environment is cleared so that the developer's `.wskprops`, credentials or
    /// proxy settings cannot send a client to another server.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("HOME", self.home())
            .current_dir(self.home())
            .stdin(Stdio::null());
        command
    }

    /// A command with the variables that the test programs in `inputs/` read. Those programs assert for themselves and print
    /// the name of each part that passed.
    pub(crate) fn program(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.command(program);
        command.env("API_HOST", self.host()).env("API_KEY", self.node.key()).env("NAMESPACE", "tester");
        command
    }

    /// Runs a [`Self::program`] that deploys, with a viewer's key. The client must show the reason for the refusal.
    pub(crate) fn assert_viewer_is_refused(&self, program: &mut Command) {
        let output =
            program.env("API_KEY", self.node.api().create_key("reader", "viewer")).output().expect("it starts");
        assert!(String::from_utf8_lossy(&output.stderr).contains("needs the role 'deployer'"), "{output:?}");
        self.assert_namespace_is_empty();
    }

    /// The sorted names of the entities in `collection`.
    fn names(&self, collection: &str) -> Vec<String> {
        let list = self.node.api().get(&format!("/{collection}")).expect(200);
        let entities = list.as_array().expect("a list is an array");
        let mut names: Vec<_> = entities.iter().map(|one| one["name"].as_str().expect("a name").to_owned()).collect();
        names.sort();
        names
    }

    pub(crate) fn assert_namespace_is_empty(&self) {
        for collection in ["actions", "packages", "triggers", "rules"] {
            assert_eq!(self.names(collection), [""; 0], "{collection} are left");
        }
    }
}

/// The standard output of `command`, which must succeed.
pub(crate) fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{stdout}\n{stderr}", output.status);
    stdout.into_owned()
}

/// The repository's `examples` directory.
pub(crate) fn examples() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples"))
}
