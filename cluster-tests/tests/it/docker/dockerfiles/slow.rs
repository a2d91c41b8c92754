//! The projects in `inputs/dockerfiles`, with Debian's PHP, Apache and nginx.

use std::process::Command;

use cluster_tests::node::inputs;
use serde_json::json;
use whisp_testkit::{cache, images::Image};

use super::*;
use crate::apps::stopping::wait_for_log;

/// Only root can build it.
fn php_base(engine: Engine) -> Option<Image> {
    let script = inputs().join("dockerfiles/php-base.sh");
    let built = cache::directory("php-base", &fs::read(&script).unwrap(), |directory| {
        let output = Command::new("sh").arg(&script).arg(directory.join("root.tar")).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    });
    let directory = built.map_err(whisp_testkit::skip).ok()?;
    Some(Image::import(engine, &fs::read(directory.join("root.tar")).unwrap(), &[]))
}

/// Copies a project to the user's home, with each of `bases` as the default of its `ARG`.
fn copy_project(user: &ClientCommand, name: &str, bases: &[(&str, &Image)]) {
    for entry in fs::read_dir(inputs().join("dockerfiles").join(name)).unwrap() {
        let entry = entry.unwrap();
        let mut text = fs::read_to_string(entry.path()).unwrap();
        for (argument, base) in bases {
            text = text.replace(&format!("ARG {argument}"), &format!("ARG {argument}={}", base.name));
        }
        user.write(&format!("{name}/{}", entry.file_name().to_str().unwrap()), text);
    }
}

/// `server` is PHP's name for the way in which it runs.
#[track_caller]
fn assert_php_serves(node: &TestNode, server: &str) {
    let expected = json!({ "server": server, "written": 1, "root": false, "capabilities": 0 });
    assert_eq!(Visitor::new(node.address(), "blog").json("/"), expected);
}

fn check_entry_points_and_commands(backend: &'static str) {
    let Some(php) = Engine::find().and_then(php_base) else { return };
    let mut node = TestNode::start(program(), options(backend));
    let user = developer(&node);
    copy_project(&user, "php", &[("PHP", &php)]);
    let deploy = |flags: &[&str]| user.run(&[&["app", "deploy", "blog", "php", "--dockerfile"], flags].concat());

    let release = "chown www-data . && gosu www-data php -r 'echo \"migrated \", 6 * 7, PHP_EOL;'";
    let worker = "queue=gosu www-data php -r 'echo \"working \", 6 * 7, PHP_EOL; sleep(3600);'";
    let deployed = deploy(&["--release", release, "--worker", worker]);
    assert!(deployed.code == 0 && format!("{deployed:?}").contains("migrated 42"), "{deployed:#?}");
    assert_php_serves(&node, "apache2handler");
    assert_eq!(user.ok(&["app", "run", "blog", "--", "gosu www-data ls"]), "index.php\n");
    user.ok(&["app", "scale", "blog", "queue=1"]);
    wait_for_log(&node.api(), "working 42");
    user.ok(&["app", "scale", "blog", "queue=0"]);

    for (way, server) in [("gosu", "cli-server"), ("setpriv", "cli-server"), ("nginx", "fpm-fcgi")] {
        let deployed = deploy(&["--drop-flags", "--command", &format!("/entrypoint.sh {way}")]);
        assert_eq!(deployed.code, 0, "{deployed:#?}");
        assert_php_serves(&node, server);
    }

    let with_su = deploy(&["--command", "/entrypoint.sh su"]);
    assert!(with_su.code != 0 && with_su.stderr.contains("replace su, runuser or sudo with"), "{with_su:#?}");
    assert_php_serves(&node, "fpm-fcgi");
    node.stop();
}

#[test]
fn entry_points_tasks_and_workers_run_in_the_sandbox() {
    check_entry_points_and_commands("process");
}

#[test]
fn entry_points_tasks_and_workers_run_on_docker() {
    check_entry_points_and_commands("docker");
}

mod cluster {
    use std::time::Duration;

    use cluster_tests::{cluster::Cluster, wait};
    use whisp_testkit::images::shell_and_nodejs_files;

    use super::*;

    #[track_caller]
    fn assert_all_serve(node: &TestNode) {
        assert_php_serves(node, "apache2handler");
        assert_eq!(page(node, "site"), "built by node\n");
        let record = node.api().invoke_to_record("greet", &json!({ "name": "Ada" }));
        assert_eq!(record["response"]["result"], json!({ "greeting": "Hello Ada" }), "{record}");
    }

    #[test]
    fn images_serve_after_their_node_is_killed_and_after_a_restore() {
        let Some(engine) = Engine::find() else { return };
        let Some(php) = php_base(engine) else { return };
        let nodejs = Image::import(engine, &shell_and_nodejs_files(""), &[]);
        let python = Image::python(engine);
        let mut cluster = Cluster::start_like(program(), 3, options("process"));
        let user = developer(&cluster.nodes[0]);
        for name in ["php", "stages", "action"] {
            copy_project(&user, name, &[("PHP", &php), ("NODE", &nodejs), ("PYTHON", &python)]);
        }
        user.ok(&["app", "deploy", "blog", "php", "--dockerfile"]);
        user.ok(&["app", "deploy", "site", "stages", "--dockerfile"]);
        let sent = chunks_sent(&user, &["action", "create", "greet", "action", "--dockerfile"]);
        assert_eq!(sent, 2, "the action shares its base with the app");
        assert_all_serve(&cluster.nodes[0]);
        let backup = back_up(&cluster.nodes[0], &user, "backup");

        // Any node may have the containers, so each is killed in turn.
        for index in 0..3 {
            cluster.nodes[index].kill();
            let survivor = &cluster.nodes[(index + 1) % 3];
            wait::until(Duration::from_secs(60), "the killed node's session to end", || {
                survivor.status()["sessions"].as_array().is_some_and(|sessions| sessions.len() == 2)
            });
            assert_all_serve(survivor);
            cluster.nodes[index].start_again();
            cluster.settle();
        }
        let key = cluster.nodes[0].key().to_owned();
        drop(cluster);

        for backend in ["process", "docker"] {
            let mut node = TestNode::start_on(program(), options(backend), |data_dir| {
                user.ok(&["cluster", "restore", backup.to_str().unwrap(), "--data-dir", data_dir.to_str().unwrap()]);
            });
            node.use_key(&key);
            assert_all_serve(&node);
            node.kill();
            node.start_again();
            assert_all_serve(&node);
            node.stop();
        }
    }
}
