//! Folders and archives as the code of actions that really run.

use std::{fs, os::unix::fs::symlink};

use cluster_tests::{apps::Visitor, node::Options};
use rand::{RngCore, SeedableRng, rngs::StdRng};
use serde_json::json;

use super::{start_with, words};

#[test]
fn a_folder_is_zipped_and_runs() {
    let (_node, user) = start_with(Options::default());
    let index = "const fs = require('fs');
        exports.main = () => ({
            files: fs.readdirSync(__dirname).filter((name) => name !== 'package.json').sort(),
            values: [require('./alias'), require('./shared/value')],
            noise: fs.statSync(`${__dirname}/noise`).size,
        });";
    // Incompressible, and large enough for a streamed upload.
    let mut noise = vec![0; 256 << 10];
    StdRng::seed_from_u64(1).fill_bytes(&mut noise);
    user.write("app/noise", noise);
    for (name, text) in [
        ("app/index.js", index),
        ("app/lib/real.js", "module.exports = 'inside'"),
        ("shared/value.js", "module.exports = 'outside'"),
        ("app/.env", "SECRET=1"),
        ("app/debug.log", ""),
        ("app/.whispignore", "*.log\r\n"),
    ] {
        user.write(name, text);
    }
    symlink("lib/real.js", user.home().join("app/alias.js")).unwrap();
    symlink("../shared", user.home().join("app/shared")).unwrap();

    let created = user.run(&words("action create app app"));
    assert_eq!((created.code, created.stdout.as_str()), (0, "ok: created action app\n"), "{created:?}");
    assert!(created.stderr.contains("shared', which a link") && created.stderr.contains("lacks .env;"), "{created:?}");
    let files = ["alias.js", "index.js", "lib", "noise", "shared"];
    let expected = json!({ "files": files, "values": ["inside", "outside"], "noise": 256 << 10 });
    assert_eq!(user.json(&words("action invoke app -r")), expected);

    user.ok(&words("action get app --save"));
    assert!(user.fails(2, &words("action create again app.zip")).contains("--kind"));
    assert!(user.fails(145, &words("action create again app.zip --kind nodejs:default -u a:b")).contains("--auth"));
    user.ok(&words("action create again app.zip --kind nodejs:default"));
    assert_eq!(user.json(&words("action invoke again -r")), expected);

    user.write("script/__main__.py", "def main(args):\n    return {'language': 'python'}\n");
    user.ok(&words("action create script script/"));
    assert_eq!(user.json(&words("action invoke script -r")), json!({ "language": "python" }));

    // The size is checked before any request.
    fs::File::create(user.home().join("huge.zip")).unwrap().set_len(37 << 20).unwrap();
    assert!(user.fails(2, &words("action create huge huge.zip --native -v")).contains("limit of 36 MB"));
}

#[test]
fn a_key_leaves_the_machine_only_by_its_name() {
    let (node, user) = super::start();
    let stored = |name: &str| {
        user.ok(&["action", "get", name, "--save-as", &format!("{name}.zip")]);
        let path = user.home().join(format!("{name}.zip"));
        let zip = zip::ZipArchive::new(fs::File::open(&path).unwrap()).unwrap();
        fs::remove_file(path).unwrap();
        zip.file_names().map(|name| name.unwrap().into_owned()).collect::<Vec<_>>().join(" ")
    };
    for name in ["job/deploy.pem", "job/.ssh/id_ed25519", "shared/sign.pem"] {
        user.write(name, "-----BEGIN PRIVATE KEY-----\nAAAA\n");
    }
    user.write("job/index.js", "exports.main = () => ({}) // 'deploy.pem'");
    let created = user.run(&words("action create job job"));
    assert!(created.code == 0 && created.stderr.contains("lacks .ssh, deploy.pem;"), "{created:?}");
    assert_eq!(stored("job"), "index.js");

    user.write("job/index.js", "exports.main = () => ({ key: require('fs').readFileSync('deploy.pem') })");
    let refusal = user.fails(2, &words("action update job job"));
    for said in ["index.js:1 names `deploy.pem`", "whisp secret set", "`!deploy.pem`"] {
        assert!(refusal.contains(said), "{refusal}");
    }
    assert_eq!(node.api().get("/actions/job").expect(200)["version"], "0.0.1");

    user.write("job/.whispignore", "!deploy.pem");
    user.write("manifest.yaml", "packages: {default: {actions: {all: {function: job, include: [[shared/sign.pem]]}}}}");
    let refused = user.run(&words("deploy --no-check"));
    assert!(refused.code != 0 && refused.stderr.contains("`!shared/sign.pem`"), "{refused:?}");
    user.write(".whispignore", "!shared/sign.pem");
    user.ok(&words("deploy --no-check"));
    assert_eq!(stored("all"), "deploy.pem index.js shared/sign.pem");
}

#[test]
fn a_site_publishes_a_password_or_a_server_only_by_its_name() {
    let (node, user) = start_with(Options { config: "containers.prewarm = []".to_owned(), ..Options::default() });
    let status = |path: &str| Visitor::new(node.address(), "shop").get(path).status().as_u16();
    user.write("shop/index.html", "home");
    user.write("shop/en.json", r#"{"password": "Password"}"#);
    user.write("shop/params.json", r#"{"password": "hunter2"}"#);
    user.write("shop/index.php", "<?php order();");
    let detected = user.run(&words("app deploy shop shop"));
    assert!(detected.code != 0 && detected.stderr.contains("`index.php` is a sign of a server"), "{detected:?}");

    let given = user.run(&words("app deploy shop shop --static ."));
    assert!(given.stderr.contains("lacks params.json;") && given.stderr.contains("lacks index.php;"), "{given:?}");
    assert_eq!(["/en.json", "/params.json", "/index.php"].map(status), [200, 404, 404]);

    let copy = ["--build", "mkdir out && cp index.* out", "--static", "out"];
    let built = user.run(&[&words("app deploy built shop")[..], &copy].concat());
    assert!(built.code != 0 && built.stderr.contains("could download `out/index.php`"), "{built:?}");

    user.write("shop/.whispignore", "!params.json\n!index.php");
    user.ok(&words("app deploy shop shop --static ."));
    assert_eq!(["/params.json", "/index.php"].map(status), [200, 200]);
}
