//! What a Docker container gets of P18, although its runtime is not one of Whisp's launchers.

use cluster_tests::client::logs;

use super::*;
use crate::lifecycle::idle_log;

const CODE: &str = "process.prependListener('SIGTERM', () => console.log('pool closed'));
function main({ how }) {
  if (how === 'exit') process.exit(37);
  if (how === 'late') setTimeout(() => { throw new Error('the relay refused'); }, 300);
  for (let n = 0; how === 'leak' && n < 260; n++) require('fs').openSync('/', 'r');
  return how === 'leak' ? { error: 'busy' } : {};
}";

#[test]
fn exits_idle_output_limits_and_sigterm() {
    let Some(engine) = Engine::find() else { return };
    let image = Image::nodejs(engine);
    let manifest =
        json!({"runtimes": {"nodejs": [{"kind": "nodejs:20", "default": true, "image": manifest_image(&image)}]}});
    let more = "prewarm = []\npause_grace = \"1s\"\n[containers.docker.extra_args]\nulimit = [\"nofile=300:300\"]";
    let (config, _folder) = config_of(&manifest, more);
    let node = TestNode::start(program(), Options { backend: "docker", config, ..Options::default() });
    let api = node.api();
    let parameters = Some(json!([{ "key": "NODE_OPTIONS", "value": "--trace-warnings", "init": true }]));
    api.put_action("a", "nodejs:20", CODE, ActionOptions { parameters, ..ActionOptions::default() });

    let record = api.invoke_to_record("a", &json!({ "how": "exit" }));
    assert_eq!(annotation(&record, "errorCause").unwrap(), "The process exited with code 37");
    assert!(logs(&record).join("\n").contains("the runtime's image ignores NODE_OPTIONS"), "{record:#}");

    let record = api.invoke_to_record("a", &json!({ "how": "late" }));
    assert!(annotation(&record, "peakMemory").unwrap().as_u64() > Some(0));
    let log = idle_log(&api, "a", "The container ended between calls. The process exited with code 1");
    assert!(log.contains("the relay refused"), "{log}");

    api.invoke("a", &json!({})).expect(200);
    api.delete("/actions/a").expect(200);
    idle_log(&api, "a", "pool closed");

    api.put_action("b", "nodejs:20", CODE, ActionOptions::default());
    let record = api.invoke_to_record("b", &json!({ "how": "leak" }));
    assert!(logs(&record).join("\n").contains("of its 300 file descriptors"), "{record:#}");
}

mod slow {
    use super::*;

    #[test]
    fn a_purge_removes_the_containers_of_its_namespace() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::nodejs(engine);
        let (node, _folder) = node(&image, "docker", "");
        let api = Api::new(node.address(), &node.create_user("team-a"));
        api.put_action("a", "nodejs:20", CODE, ActionOptions::default());
        api.invoke_to_record("a", &json!({}));
        assert_eq!(containers(engine, &node.data_dir()).len(), 1);

        node.command(&["user", "delete", "team-a"]);
        node.command(&["user", "purge", "team-a", "--yes"]);
        assert_eq!(containers(engine, &node.data_dir()), [Value::Null; 0]);
    }
}
