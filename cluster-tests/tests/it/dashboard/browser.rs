//! Runs the scripts of `inputs/dashboard/` in Chromium. `harness.js` there describes what a script gets.

mod actions;
mod active;
mod admin;
mod apps;
mod attention;
mod dead_letters;
mod dependents;
mod events;
mod http2;
mod images;
mod maps;
mod sso;
mod state;
mod team;

use std::{env, path::PathBuf, process::Command};

use cluster_tests::{
    machine,
    node::{TestNode, inputs},
    packages,
};
use serde_json::Value;
use whisp_testkit::{host, skip};

/// Runs `test` in a network namespace of its own. Chromium aborts pending requests, even to loopback, whenever an address
/// of its host changes, as it does when another test starts a container. Only root's tests change addresses.
pub fn test(test: impl FnOnce(Browser) + Send + 'static) {
    whisp_testkit::assert_in_module(&["browser"]);
    if !env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join("chromium").exists()) {
        return skip("chromium is not installed");
    }
    // The namespace has no route to the registry.
    match packages::browser_driver() {
        Ok(packages) if host::is_privileged() => machine::own(|| {
            disable_ipv6_on_new_links();
            test(Browser { packages });
        }),
        Ok(packages) => test(Browser { packages }),
        Err(why) => skip(&why),
    }
}

/// A container's link would get its link-local address a second or two after the start, which is such a change too.
fn disable_ipv6_on_new_links() {
    let setting = PathBuf::from("/proc/sys/net/ipv6/conf/default/disable_ipv6");
    if setting.exists() {
        std::fs::write(setting, "1").unwrap();
    }
}

pub struct Browser {
    packages: PathBuf,
}

impl Browser {
    /// Runs `script` against the dashboard of `node`, with the node's key and `input`.
    pub fn run(&self, node: &TestNode, script: &str, input: Value) {
        let home = tempfile::tempdir().unwrap();
        let output = Command::new("node")
            .arg(inputs().join("dashboard").join(script))
            .env("NODE_PATH", self.packages.join("node_modules"))
            .env("HOME", home.path())
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("XDG_CACHE_HOME")
            .env("DASHBOARD_URL", super::url(node))
            .env("DASHBOARD_KEY", node.key())
            .env("DASHBOARD_INPUT", input.to_string())
            .output()
            .expect("node is installed, or npm would not have worked");
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(output.status.success(), "{script} failed:\n{stdout}\n{stderr}");
    }
}
