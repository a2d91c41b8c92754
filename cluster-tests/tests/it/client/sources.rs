//! Folders and archives as the code of actions that really run.

use std::{fs, os::unix::fs::symlink};

use cluster_tests::node::Options;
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
    assert!(created.stderr.lines().count() == 1 && created.stderr.contains("shared', which a link"), "{created:?}");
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
