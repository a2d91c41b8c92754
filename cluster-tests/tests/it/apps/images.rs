//! Apps that are images. `docker/apps.rs` repeats the check on the Docker backend.

use std::{fs, os::unix::fs::PermissionsExt};

use cluster_tests::{
    apps::{Visitor, deploy, roll_out},
    archive::{compile, input},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use whisp_testkit::{oci::Image, registry::Registry};

/// A folder with the executable `server`.
pub fn compile_server() -> Option<TempDir> {
    let program = compile("go", &["build"], &input("app.go")).map_err(whisp_testkit::skip).ok()?;
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("server"), program).unwrap();
    fs::set_permissions(folder.path().join("server"), fs::Permissions::from_mode(0o755)).unwrap();
    Some(folder)
}

fn definition(image: &str, variable: &str, value: &str) -> Value {
    json!({
        "exec": { "kind": "blackbox", "image": image },
        "annotations": [{ "key": "whisp-app", "value": { "form": "server", "port": 3000 } }],
        "parameters": [{ "key": variable, "value": value }],
    })
}

/// `image` runs the program of [`compile_server`].
pub fn check_image(node: &TestNode, image: &str) {
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    deploy(&api, "shop", &definition(image, "GREETING", "hello"));
    assert_eq!(visitor.get("/").text().unwrap(), "hello on 3000");
    let failed = roll_out(&api, "shop", &definition(image, "START", "fail")).expect(502);
    assert_eq!(failed["error"], "The app exited with code 1 before it listened on port 3000.");
    assert!(failed["output"][0].as_str().unwrap().ends_with("cannot reach the database"), "{failed}");
    assert_eq!(visitor.get("/crash").status(), 502);
    assert_eq!(visitor.get("/").text().unwrap(), "hello on 3000");

    for private_port in ["80", "8081"] {
        let mut with_private_port = definition(image, "PRIVATE_PORT", private_port);
        with_private_port["annotations"][0]["value"] = json!({ "form": "server" });
        // The private port answers 404.
        assert_eq!(roll_out(&api, "shop", &with_private_port).expect(200)["probeStatus"], 200, "{private_port}");
        assert_eq!(visitor.get("/").text().unwrap(), " on 8080");
    }

    // The image has no shell.
    let mut with_command = definition(image, "GREETING", "direct");
    with_command["annotations"][0]["value"]["command"] = "/server 'a b'".into();
    deploy(&api, "shop", &with_command);
    assert_eq!(visitor.get("/").text().unwrap(), "direct on 3000");
    let user = ClientCommand::new(node);
    let refused = user.run(&["app", "run", "shop", "--", "/server | cat"]).stderr;
    assert!(refused.contains("has no /bin/sh"), "{refused}");
}

#[test]
fn an_image_runs_as_an_app() {
    let (Some(registry), Some(folder)) = (Registry::start(), compile_server()) else { return };
    registry.push("shop:1", &Image::compiled(&folder.path().join("server")));
    let config =
        format!("dev = true\n[images]\nenabled = true\nkinds = []\ninsecure_registries = ['{}']", registry.address);
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    check_image(&node, &format!("{}/shop:1", registry.address));

    let exposed = json!({ "80/tcp": {}, "443/tcp": {} });
    registry.push("web:1", &Image::compiled(&folder.path().join("server")).with("ExposedPorts", exposed));
    let mut on_port_80 = definition(&format!("{}/web:1", registry.address), "FIXED_PORT", "80");
    on_port_80["annotations"][0]["value"] = json!({ "form": "server" });
    deploy(&node.api(), "shop", &on_port_80);
    assert_eq!(Visitor::new(node.address(), "shop").get("/").text().unwrap(), " on 80");

    let missing = roll_out(&node.api(), "shop", &definition(&format!("{}/absent:1", registry.address), "A", ""));
    assert!(missing.expect(502)["error"].as_str().unwrap().contains("Failed to pull"));
}
