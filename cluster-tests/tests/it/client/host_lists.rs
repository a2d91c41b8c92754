//! Several API hosts. The client's unit tests cover which requests are repeated.

use std::{fs, net::TcpListener};

use cluster_tests::{
    client_command::ClientCommand,
    node::{free_address, program},
};
use serde_json::json;

use super::{start, words};

#[test]
fn commands_pass_a_refusing_and_a_silent_host() {
    let (mut node, owner) = start();
    // Like a frozen node, it accepts connections and never answers.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts =
        [free_address(), frozen.local_addr().unwrap(), node.address()].map(|address| format!("http://{address}"));
    let [refusing, silent, working] = &hosts;
    let list = hosts.join(",");
    let mut user = ClientCommand::unconfigured(program());
    user.ok(&["property", "set", "--apihost", &list, "--auth", node.key()]);
    let file = fs::read_to_string(user.home().join(".wskprops")).unwrap();
    assert!(file.contains(&format!("\nAPIHOST={refusing}\n")), "wsk reads one host: {file}");
    assert_eq!(user.json(&words("property get --apihost")), json!({ "apihost": list }));

    owner.ok(&words("action create echo echo.js"));
    let call = user.run(&words("action invoke echo --result --param name Ada"));
    assert!(call.code == 0 && call.stdout.contains("Ada"), "{call:?}");
    assert!(call.stderr.contains(refusing) && call.stderr.contains(silent), "{call:?}");
    drop(frozen);
    assert!(user.ok(&words("action get echo --url")).contains(&format!("\n{working}/api/v1/")));

    user.set_variable("WHISP_ADMIN_URL", &list);
    user.set_variable("WHISP_ADMIN_TOKEN", node.command(&words("admin-token create ops")));
    user.ok(&words("user create alice"));

    node.stop();
    for command in ["action list", "node list"] {
        let failed = user.run(&words(command));
        assert!(failed.code == 3 && hosts.iter().all(|host| failed.stderr.contains(host)), "{failed:?}");
    }
}
