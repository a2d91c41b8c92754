//! Apps on the Docker backend.

use cluster_tests::apps::{deploy, roll_out, server};

use super::*;
use crate::apps::{
    access::own_code,
    density,
    images::{check_image, compile_server},
    stopping::{SOURCE, app, wait_for_log, with_grace},
};

mod slow {
    use super::*;

    #[test]
    fn an_image_runs_as_an_app_and_other_forms_are_refused() {
        let (Some(engine), Some(folder)) = (Engine::find(), compile_server()) else { return };
        let image = Image::compiled(engine, &folder.path().join("server"));
        let (mut node, _folder) = node(&image, "docker", &format!("local_images_prefix = \"{FOLDER}\""));
        check_image(&node, &image.name);
        let refused = roll_out(&node.api(), "folder", &server(&[])).expect(502);
        assert!(refused["error"].as_str().unwrap().contains("runs only apps that are images"), "{refused}");
        node.stop();
        assert_eq!(containers(engine, &node.data_dir()), [Value::Null; 0]);
    }

    #[test]
    fn a_task_gives_its_exact_output_and_its_exit_code() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::import(engine, &whisp_testkit::images::shell_and_nodejs_files(SOURCE), &[]);
        let (mut node, _folder) = node(&image, "docker", &format!("local_images_prefix = \"{FOLDER}\""));
        let mut version = app("one", 0);
        version["exec"] = json!({ "kind": "blackbox", "image": image.name });
        deploy(&node.api(), "shop", &version);
        let user = cluster_tests::client_command::ClientCommand::new(&node);
        let command = r"read line; echo err >&2; printf '%20000s\nend' x; exit 4";
        let ran = user.run(&["app", "run", "shop", "--", command]);
        assert_eq!((ran.code, ran.stdout.trim_start(), ran.stdout.len()), (4, "x\nend", 20_004), "{}", ran.stderr);
        assert!(ran.stderr.starts_with("err\n"), "{}", ran.stderr);
        node.stop();
    }

    #[test]
    fn a_server_behind_a_shell_gets_sigterm_and_its_grace_period() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::import(engine, &whisp_testkit::images::shell_and_nodejs_files(SOURCE), &[]);
        let (mut node, _folder) = node(&image, "docker", &format!("local_images_prefix = \"{FOLDER}\""));
        for mut version in [app("one", 2500), with_grace(app("two", 3_600_000), 1000), app("three", 0)] {
            version["exec"] = json!({ "kind": "blackbox", "image": image.name });
            deploy(&node.api(), "shop", &version);
        }
        wait_for_log(&node.api(), "one flushed after 1 signal, helper running");
        wait_for_log(&node.api(), "sending SIGKILL");
        node.stop();
        assert_eq!(containers(engine, &node.data_dir()), [Value::Null; 0]);
    }

    #[test]
    fn idle_apps_shrink_and_handle_sigterm_when_evicted() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::import(engine, &whisp_testkit::images::shell_and_nodejs_files(density::SOURCE), &[]);
        let config = format!("prewarm = []\n[containers.docker]\nlocal_images_prefix = '{FOLDER}'");
        let manifest =
            json!({"runtimes": {"nodejs": [{"kind": "nodejs:20", "default": true, "image": manifest_image(&image)}]}});
        let (config, _folder) = config_of(&manifest, &config);
        let mut node =
            TestNode::start(program(), Options { backend: "docker", memory: "512MB", config, ..Options::default() });
        let app = |name: &str| {
            let mut app = density::app(name);
            app["exec"] = json!({ "kind": "blackbox", "image": image.name });
            app
        };
        let limit = |container: &Value| {
            let path = format!("/containers/{}/json", container["Id"].as_str()?);
            let (_, body) = engine.ask("GET", &path, "application/json", b"").unwrap();
            let details: Value = serde_json::from_slice(&body).unwrap();
            details["HostConfig"]["Memory"].as_u64().filter(|_| details["State"]["Running"] == true)
        };
        density::check_shrinking(&node, app, || {
            containers(engine, &node.data_dir()).iter().filter_map(limit).collect()
        });
        node.stop();
    }

    #[test]
    fn containers_call_private_apps() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::import(engine, &whisp_testkit::images::shell_and_nodejs_files(&own_code::source()), &[]);
        let runtime = Image::nodejs(engine);
        let (mut node, _folder) = node(&runtime, "docker", &format!("local_images_prefix = \"{FOLDER}\""));
        own_code::check_every_process(&node, &json!({ "kind": "blackbox", "image": image.name }));
        node.stop();
    }
}
