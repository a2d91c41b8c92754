//! The tutorial, followed as its reader would. The package tests cover installation.

use std::process::Command;

use cluster_tests::{
    node::{free_address, program},
    transcript::Reader,
};
use whisp_testkit::skip;

use crate::clients::User;

#[test]
fn the_tutorial_prints_what_it_shows() {
    let Some(mut reader) = reader() else { return };
    let (api, dashboard) = (free_address(), free_address());
    reader.set_variable("WHISP_DEV_PORT", api.port());
    reader.set_variable("WHISP_DEV_DASHBOARD_PORT", dashboard.port());
    reader.set_variable("WHISP_API_ADDR", api);
    reader.replace("127.0.0.1:3233", api);
    reader.replace("127.0.0.1:3280", dashboard);
    let commands = reader.follow(include_str!("../../../docs/start/tutorial.md"));
    // A change to the page's format must not turn its commands into text that nothing runs.
    assert!(commands >= 15, "only {commands} commands were found");
}

/// `None` if the test has to be skipped.
pub(crate) fn reader() -> Option<Reader> {
    for tool in ["curl", "jq"] {
        if let Err(error) = Command::new(tool).arg("--version").output() {
            skip(format!("the documentation's commands need {tool}: {error}"));
            return None;
        }
    }
    Some(Reader::new(&program()))
}

/// Makes `reader` act as `user`, on a page that shows the address and the namespace of `./dev run`.
pub(crate) fn connect(reader: &mut Reader, user: &User) {
    reader.set_variable("WHISK_APIHOST", user.host());
    reader.set_variable("WHISK_AUTH", user.node.key());
    reader.replace("http://127.0.0.1:3233", user.host());
    reader.replace(".localhost:3233", format!(".localhost:{}", user.node.address().port()));
    reader.replace("guest", "tester");
}
