//! `whisp init`. The tutorial and the tests of `whisp dev` run what it writes.

use std::{fs, os::unix::fs::symlink};

use cluster_tests::{client_command::ClientCommand, node::program, proc};
use serde_json::json;

#[test]
fn it_writes_a_project_and_never_overwrites() {
    let user = ClientCommand::unconfigured(program());
    let printed = user.ok(&["init", "new/it's mine", "--template", "Python"]);
    assert!(printed.ends_with("cd 'new/it'\\''s mine' && whisp dev\n"), "{printed}");
    assert!(user.home().join("new/it's mine/actions/greet.py").is_file());

    let readme = user.write("existing/README.md", "mine");
    let files = ["existing/manifest.yaml", "existing/actions/greet.js"];
    assert_eq!(user.json(&["init", "existing"]), json!({ "name": "existing", "files": files }));
    assert_eq!(fs::read_to_string(readme).unwrap(), "mine");

    for (directory, file) in
        [("a", "a/manifest.yaml"), ("b", "b/manifest.yml"), ("c", "c/actions/greet.js"), ("d", "d/actions"), ("e", "e")]
    {
        let path = user.write(file, "mine");
        let before = proc::files(user.home());
        let refusal = user.fails(1, &["init", directory]);
        assert!(refusal.contains(&format!("`{file}")), "{refusal}");
        assert_eq!((proc::files(user.home()), fs::read_to_string(path).unwrap()), (before, "mine".to_owned()));
    }

    symlink("elsewhere.yaml", user.home().join("manifest.yaml")).unwrap();
    assert!(user.fails(1, &["init"]).contains("`manifest.yaml` exists, so nothing was written"));
    assert!(!user.home().join("elsewhere.yaml").exists());
}
