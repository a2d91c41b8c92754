//! A Windows machine with the client, as a Wine prefix that belongs to one test.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{background::Background, client_command::ClientCommand, node::TestNode};
use tempfile::TempDir;

/// Wine would offer to download .NET and a browser engine, and would write desktop menus.
const DISABLED: &str = "mscoree,mshtml,winemenubuilder.exe=";
/// The server stays this many seconds after its last program, so it also ends if the test is killed.
const PERSISTENCE: &str = "-p120";

pub(super) struct Laptop {
    /// Runs `whisp.exe`.
    pub user: ClientCommand,
    pub program: PathBuf,
    prefix: TempDir,
}

impl Laptop {
    /// A machine whose user has saved the address and the key of `node`. Reports a skip if the client was not built.
    pub fn connected_to(node: &TestNode) -> Option<Self> {
        let Some(program) = env::var_os("WHISP_WINDOWS_BIN").map(PathBuf::from).filter(|path| path.exists()) else {
            whisp_testkit::skip("the client for Windows is not built; WHISP_WINDOWS_BIN names it");
            return None;
        };
        let prefix = tempfile::tempdir().unwrap();
        let launcher = prefix.path().join("whisp");
        fs::write(&launcher, format!("#!/bin/sh\nexec wine '{}' \"$@\"\n", program.display())).unwrap();
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();
        let mut user = ClientCommand::unconfigured(launcher);
        user.set_variable("WINEPREFIX", prefix.path());
        for (name, value) in
            [("WINEDLLOVERRIDES", DISABLED), ("WINEDEBUG", "-all"), ("LANG", "C.UTF-8"), ("USER", "ada")]
        {
            user.set_variable(name, value);
        }
        let laptop = Self { user, program, prefix };
        laptop.run("wineserver", &[PERSISTENCE]);
        laptop.run("wine", &["wineboot", "--init"]);
        laptop.user.ok(&["property", "set", "--apihost", &format!("http://{}", node.address()), "--auth", node.key()]);
        Some(laptop)
    }

    /// Where `C:\PATH` is.
    pub fn on_drive_c(&self, path: &str) -> PathBuf {
        self.prefix.path().join("drive_c").join(path)
    }

    /// Runs one of Wine's programs. Its output goes to a file, because the services that it starts would hold a pipe open.
    pub fn run(&self, program: &str, arguments: &[&str]) {
        let mut process = Background::start(self.command(program).args(arguments));
        assert!(process.wait().success(), "{program} {arguments:?}: {}", process.output());
    }

    fn command(&self, program: &str) -> Command {
        let (model, mut command) = (self.user.command(&[]), Command::new(program));
        let environment = model.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.env_clear().envs(environment).current_dir(self.user.home());
        command
    }
}

impl Drop for Laptop {
    fn drop(&mut self) {
        // Ends the processes of this prefix only.
        let _ = self.command("wineserver").arg("-k").status();
    }
}

/// The name that Windows programs have for the absolute `path`.
pub(super) fn windows_path(path: &Path) -> String {
    format!("Z:{}", path.display()).replace('/', r"\")
}
