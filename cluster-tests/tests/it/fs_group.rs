//! A data directory that the kubelet treats as the volume of a pod with `fsGroup`.

use std::{fs, os::unix::fs::MetadataExt};

use cluster_tests::{
    archive::Zip,
    client::ActionOptions,
    machine,
    node::{Options, TestNode, program},
};
use serde_json::json;
use whisp_testkit::{
    oci::{Image, Layer},
    registry::Registry,
};

/// Changes a cached file, which copies it and its directory with their owners.
const APPEND: &str = "
def main(args):
    with open(args['path'], 'a') as file:
        file.write('b')
    return {'text': open(args['path']).read()}
";

fn mount_volume(node: &TestNode) {
    let script = "chgrp -hR 2000 $0; chmod -R ug+rw $0; find $0 -type d -exec chmod ug+x,g+s {} +";
    machine::run("sh", &["-ec", script, node.data_dir().to_str().unwrap()]);
}

#[test]
fn a_node_restarts_with_its_key_and_caches_after_each_mount() {
    if !cluster_tests::is_root() {
        return whisp_testkit::skip("giving files to another group needs root");
    }
    let Some(registry) = Registry::start() else { return };
    let image = registry.push("app:1", &Image::python(&[]).with_layer(Layer::default().file("data/note", "a")));
    let config = format!(
        "dev = true\n[images]\nenabled = true\ninsecure_registries = ['{0}']\n[containers.docker]\nuser_images_registry = '{0}'",
        registry.address
    );
    let mut node = TestNode::new(program(), Options { config, ..Options::default() });
    mount_volume(&node);
    node.start_again();
    node.use_key(&node.create_user("alice"));
    let archive = Zip::default().file("__main__.py", 0o644, APPEND).file("data/note", 0o644, "a");
    let archive = archive.file("padding", 0o644, vec![0; 4 << 20]);
    node.api().put_action("archive", "python:default", &archive.code(), ActionOptions::default());
    node.api()
        .put("/actions/image", &json!({ "exec": { "kind": "blackbox", "image": image, "code": APPEND } }))
        .expect(200);
    let assert_actions_run = |node: &TestNode| {
        for (name, path) in [("archive", "data/note"), ("image", "/data/note")] {
            let record = node.api().invoke_to_record(name, &json!({ "path": path }));
            assert_eq!(record["response"]["result"], json!({ "text": "ab" }), "{record}");
        }
    };
    assert_actions_run(&node);

    node.stop();
    mount_volume(&node);
    node.start_again();
    assert_actions_run(&node);
    assert_eq!(node.log().matches("added code to the cache").count(), 1);
    assert_eq!(node.metric("node_image_download_seconds_count"), 0.0);
    assert_eq!(fs::metadata(node.data_dir().join("data.key")).unwrap().mode() & 0o777, 0o600);
    assert!(node.log().contains("the data key was accessible to its group"));
}
