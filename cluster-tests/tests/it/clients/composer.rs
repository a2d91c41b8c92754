//! `openwhisk-composer`: its `compose` and `deploy` commands, and the conductor actions that they generate.

use std::{fs, path::PathBuf, time::Duration};

use cluster_tests::{
    client::annotation,
    node::{Options, program},
    packages,
    servers::redis::Redis,
};
use serde_json::{Value, json};
use whisp_testkit::skip;

use super::{User, stdout};

const RECORD_TIMEOUT: Duration = Duration::from_secs(60);

struct Composer {
    user: User,
    commands: PathBuf,
}

impl Composer {
    /// Generated conductors require the `openwhisk` package, which is a stock library.
    fn start(config: &str) -> Result<Self, String> {
        let commands = packages::composer()?.join("node_modules/.bin");
        let config = packages::stock_libraries(&program(), &["nodejs"], "")? + config;
        Ok(Self { user: User::with_options(Options { config, ..Options::default() }), commands })
    }

    fn deploy(&self, name: &str, composition: &str) {
        let source = format!("const composer = require('openwhisk-composer')\nmodule.exports = {composition}");
        fs::write(self.user.home().join("composition.js"), source).expect("the home directory is writable");
        stdout(self.user.command(self.commands.join("compose")).args(["composition.js", "--file"]));
        let printed = stdout(
            self.user.command(self.commands.join("deploy")).args([name, "composition.json", "--overwrite"]).args([
                "--apihost",
                &self.user.host(),
                "--auth",
                self.user.node.key(),
            ]),
        );
        assert!(printed.starts_with("ok: created action") && printed.contains(name), "{printed}");
    }

    fn invoke(&self, name: &str, arguments: &Value, status: u16) -> Value {
        self.user.node.api().post(&format!("/actions/{name}?blocking=true"), arguments).expect(status)
    }

    fn result(&self, name: &str, arguments: &Value) -> Value {
        self.invoke(name, arguments, 200)["response"]["result"].take()
    }
}

fn branches_and_loops(composer: &Composer) {
    composer.deploy(
        "collatz",
        "composer.let({ steps: 0 },
            composer.while(({ n }) => n !== 1, composer.sequence(
                composer.if(({ n }) => n % 2 === 0,
                    composer.action('halve', { action: ({ n }) => ({ n: n / 2 }) }),
                    composer.action('triple', { action: ({ n }) => ({ n: 3 * n + 1 }) })),
                () => { steps++ })),
            () => ({ steps }))",
    );
    let record = composer.invoke("collatz", &json!({ "n": 5 }), 200);
    assert_eq!(record["response"]["result"], json!({ "steps": 5 }));
    assert_eq!(annotation(&record, "conductor"), Some(&json!(true)));

    let api = composer.user.node.api();
    let ids = record["logs"].as_array().expect("a composition's logs are activation IDs");
    let steps: Vec<_> = ids.iter().map(|id| api.record(id.as_str().expect("an ID"), RECORD_TIMEOUT)).collect();
    assert!(steps.iter().all(|step| step["cause"] == record["activationId"]), "{steps:?}");
    let names: Vec<_> = steps.iter().filter_map(|step| step["name"].as_str()).collect();
    assert_eq!(names.join(" "), "collatz triple collatz halve collatz halve collatz halve collatz halve collatz");

    // 27 needs 111 steps, and a composition may run 50 actions.
    let endless = composer.invoke("collatz", &json!({ "n": 27 }), 502);
    assert_eq!(endless["response"]["result"], json!({ "error": "Too many actions in the composition." }));
}

fn errors(composer: &Composer) {
    composer.deploy(
        "guarded",
        "composer.finally(
            composer.try(
                composer.action('invert', { action: ({ n }) => n ? { n: 1 / n } : { error: 'division by zero' } }),
                ({ error }) => ({ caught: error })),
            result => ({ ...result, finished: true }))",
    );
    assert_eq!(composer.result("guarded", &json!({ "n": 4 })), json!({ "n": 0.25, "finished": true }));
    assert_eq!(
        composer.result("guarded", &json!({ "n": 0 })),
        json!({ "caught": "division by zero", "finished": true })
    );

    // Deploying again replaces the warm conductor. `retry` runs the action once and then twice more.
    composer.deploy("guarded", "composer.retry(2, 'invert')");
    let failed = composer.invoke("guarded", &json!({ "n": 0 }), 502);
    assert_eq!(failed["response"]["result"], json!({ "error": "division by zero" }));
    assert_eq!(failed["logs"].as_array().map(Vec::len), Some(7), "four conductor runs and three attempts: {failed}");
}

fn visitors_set_no_state(composer: &Composer) {
    let api = composer.user.node.api();
    composer.deploy("public", "composer.sequence('halve', 'halve')");
    let mut annotations = api.get("/actions/public").expect(200)["annotations"].as_array().expect("a list").clone();
    annotations.extend(["web-export", "protect-parameters"].map(|key| json!({ "key": key, "value": true })));
    let stored = api.put("/actions/public?overwrite=true", &json!({ "annotations": annotations })).expect(200);
    let url = format!("//api/v1/web/{}/default/public.json", stored["namespace"].as_str().expect("a name"));
    assert_eq!(api.post(&url, &json!({ "n": 8 })).expect(200), json!({ "n": 2 }));
    api.post(&url, &json!({ "n": 8, "$composer": { "state": 2 } })).expect(400);
}

fn nesting_and_async(composer: &Composer) {
    composer.deploy("outer", "composer.sequence(composer.repeat(2, 'halve'), composer.merge('collatz'))");
    assert_eq!(composer.result("outer", &json!({ "n": 32 })), json!({ "n": 8, "steps": 3 }));

    // `async` invokes the composition again through the API, with the key that the conductor is given.
    composer.deploy("background", "composer.async('triple')");
    let started = composer.result("background", &json!({ "n": 7 }));
    let id = started["activationId"].as_str().unwrap_or_else(|| panic!("no activation ID: {started}"));
    assert_eq!(composer.user.node.api().record(id, RECORD_TIMEOUT)["response"]["result"], json!({ "n": 22 }));
}

mod slow {
    use super::*;

    #[test]
    fn compositions_branch_loop_nest_and_handle_errors() {
        let composer = match Composer::start("") {
            Ok(composer) => composer,
            Err(why) => return skip(&why),
        };
        branches_and_loops(&composer);
        errors(&composer);
        visitors_set_no_state(&composer);
        nesting_and_async(&composer);
    }

    #[test]
    fn parallel_and_map_join_their_branches_in_redis() {
        let Some(redis) = Redis::start() else { return };
        let composer = match Composer::start(&format!("[containers]\nallowed_networks = ['{}']", redis.address())) {
            Ok(composer) => composer,
            Err(why) => return skip(&why),
        };
        let input =
            |uri: String| json!({ "value": [{ "n": 4 }, { "n": 0 }], "$composer": { "redis": { "uri": uri } } });
        let composition = "composer.map(composer.parallel(
            composer.action('invert', { action: ({ n }) => n ? { n: 1 / n } : { error: 'division by zero' } }),
            () => ({ isStockClient: 'lPush' in require('redis').createClient() })))";
        composer.deploy("fork", composition);
        let branches = [json!({ "n": 0.25 }), json!({ "error": "division by zero" })];
        let expected = branches.map(|first| json!({ "value": [first, { "isStockClient": true }] }));
        assert_eq!(composer.result("fork", &input(redis.url())), json!({ "value": expected }));

        // A warm conductor keeps its first URL.
        composer.deploy("refused", composition);
        let refused = composer.invoke("refused", &input(format!("redis://:wrong@{}", redis.address())), 502);
        assert!(refused["response"]["result"].to_string().contains("WRONGPASS"), "{refused}");
    }
}
