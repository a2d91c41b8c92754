//! A rolling upgrade with real containers, after which the statistics must equal the calls that were answered.
//! Callers use a forking Python function, a Java function and an app, and queue calls.
//! A map, an alarm and an app's schedule run throughout.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread,
};

use cluster_tests::{
    apps,
    archive::Zip,
    client_command::ClientCommand,
    feeds::{HANDLER, TestFeed},
    maps, servers,
};

use super::{
    data_work::{INPUTS, set_item_time, start_map},
    *,
};

const PYTHON: &str = "import os
forks = []
os.register_at_fork(after_in_child=lambda: forks.append(1))
def main(args):
    return {'isFork': bool(forks)}
";
const JAVA: &str = r#"import com.google.gson.JsonObject;
public class Greet {
    public static JsonObject main(JsonObject args) {
        args.addProperty("greeting", "Hello");
        return args;
    }
}"#;
const SERVER: &str = "require('http').createServer((_, response) => response.end('open')).listen(process.env.PORT)";
/// Fails if it has already run for its planned time.
const TICK: &str = "const { __OW_STATE_URL, __OW_STATE_TOKEN, WHISP_SCHEDULED_TIME } = process.env;
const time = Date.parse(WHISP_SCHEDULED_TIME);
const headers = { authorization: `Bearer ${__OW_STATE_TOKEN}` };
fetch(`${__OW_STATE_URL}/data/tick-${time}?increment=1`, { method: 'POST', headers })
    .then((response) => response.json())
    .then(({ value }) => require('assert').ok(time > 0 && value === 1));
";
const TICK_SECONDS: i64 = 5;
const CALLS_PER_PHASE: u64 = 12;
/// Leaves processor time for the restarts.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Sends one kind of call to all nodes in turn, like a load balancer that retries nothing.
struct Caller {
    /// The action under which the statistics count the calls.
    name: &'static str,
    call: fn(&Api),
    answered: AtomicU64,
}

struct Traffic {
    callers: [Caller; 4],
    /// While it is set, the callers do not pause between their calls.
    is_at_full_speed: AtomicBool,
}

#[test]
fn each_call_is_counted_once_across_an_upgrade_a_rollback_and_finalize() {
    let (Some(previous), Some(_)) = (previous(), servers::program("mvn")) else { return };
    let start_ms = jiff::Timestamp::now().as_millisecond();
    let options =
        Options { memory: "3GB", config: format!("containers.prewarm = []\n{RELAXED}"), ..Options::default() };
    let mut cluster = Cluster::start_like(previous.clone(), 3, options);
    let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
    let api = &apis[0];
    deploy(&cluster.nodes[0]);
    let map = start_map(api);
    let schedules = Schedules::start(&cluster.nodes[0]);

    let traffic = Traffic::new();
    let wait_for_progress = || {
        let succeeded = maps::status(api, &map)["succeeded"].as_u64().expect("a count");
        traffic.wait_for_progress();
        schedules.wait_for_progress();
        maps::wait_for_outcomes(api, &map, succeeded + 4);
    };
    thread::scope(|scope| {
        let operator = scope.spawn(|| upgrade(&mut cluster, &previous, &traffic, wait_for_progress));
        thread::scope(|load| {
            let (operator, traffic, apis) = (&operator, &traffic, &apis);
            for caller in &traffic.callers {
                load.spawn(move || {
                    while !operator.is_finished() {
                        traffic.send_round(caller, apis);
                    }
                });
            }
        });
    });

    assert_eq!(maps::status(api, &map)["state"], "running", "the map must outlast the upgrade");
    let fires = schedules.finish();
    set_item_time(api, 0);
    maps::assert_completes(api, &map, INPUTS, 1);

    let mut expected = traffic.answered();
    expected.extend([("batch/item", INPUTS), (HANDLER, fires)]);
    println!("no request failed, and the statistics must show {expected:?}");
    for api in &apis {
        // Accepted work may still run.
        wait::eventually(TIMEOUT, &format!("the counts {expected:?}"), || {
            let counts: Vec<_> = expected.iter().map(|&(name, _)| (name, count(api, name, start_ms))).collect();
            if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
        });
    }
    assert_equal_replicas(&cluster.nodes[0]);
}

fn deploy(node: &TestNode) {
    let (api, user) = (node.api(), ClientCommand::new(node));
    user.write("model.py", PYTHON);
    user.ok(&words("action create model model.py --fork"));
    user.write("Greet.java", JAVA);
    user.ok(&words("action create greet Greet.java --kind java:17"));
    api.put_action("job", "nodejs:20", "function main() { return {} }", ActionOptions::default());
    let files = Zip::default().file("app.js", 0o644, SERVER).file("tick.js", 0o644, TICK);
    let app = apps::definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }));
    apps::deploy(&api, "shop", &app);
}

fn upgrade(cluster: &mut Cluster, previous: &Path, traffic: &Traffic, wait_for_progress: impl Fn()) {
    wait_for_progress();
    for (stage, program) in [("upgrade", current()), ("rollback", previous.to_owned()), ("second upgrade", current())] {
        for (number, node) in (1..).zip(&mut cluster.nodes) {
            println!("{stage} of n{number}");
            restart_as(node, &program);
            wait_for_progress();
        }
    }

    traffic.is_at_full_speed.store(true, SeqCst);
    traffic.wait_for_progress();
    let total = || traffic.answered().iter().map(|(_, count)| count).sum::<u64>();
    let before = total();
    finalize(&cluster.nodes[1]);
    let during = total() - before;
    println!("{during} calls were answered during finalize");
    assert!(during > 0);
    cluster.nodes.iter().for_each(|node| drop(wait_for_stage(node, NEWEST, "none")));
    traffic.is_at_full_speed.store(false, SeqCst);
    wait_for_progress();
}

/// The calls of `name`, none of which may be an error. The app's tasks are left out.
fn count(api: &Api, name: &str, since_ms: i64) -> u64 {
    let call_type = if name == "shop" { "app" } else { "function" };
    let stats = api.get(&format!("/activationstats?name={name}&type={call_type}&since={since_ms}")).expect(200);
    assert!(stats["source"] == "counts" && stats["total"]["errors"] == 0, "{name}: {stats}");
    stats["total"]["activations"].as_u64().expect("a count")
}

impl Traffic {
    fn new() -> Self {
        let caller = |name, call: fn(&Api)| Caller { name, call, answered: AtomicU64::new(0) };
        let callers = [
            caller("model", |api| assert_eq!(result_of(api, "model"), json!({ "isFork": true }))),
            caller("greet", |api| assert_eq!(result_of(api, "greet"), json!({ "greeting": "Hello" }))),
            caller("shop", |api| assert_eq!(api.with_header("host", "shop.localhost").get("//").expect(200), "open")),
            caller("job", |api| drop(api.fire("job", &json!({})))),
        ];
        Self { callers, is_at_full_speed: AtomicBool::new(false) }
    }

    fn send_round(&self, caller: &Caller, apis: &[Api]) {
        for api in apis {
            if !self.is_at_full_speed.load(SeqCst) {
                thread::sleep(CALL_INTERVAL);
            }
            if api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200) {
                (caller.call)(api);
                caller.answered.fetch_add(1, SeqCst);
            }
        }
    }

    fn answered(&self) -> Vec<(&'static str, u64)> {
        self.callers.iter().map(|caller| (caller.name, caller.answered.load(SeqCst))).collect()
    }

    fn wait_for_progress(&self) {
        for (caller, (name, before)) in self.callers.iter().zip(self.answered()) {
            let has_progressed = || caller.answered.load(SeqCst) >= before + CALLS_PER_PHASE;
            wait::until(TIMEOUT, &format!("more calls of {name}"), has_progressed);
        }
    }
}

#[track_caller]
fn result_of(api: &Api, action: &str) -> Value {
    api.invoke(action, &json!({})).expect(200)["response"]["result"].take()
}

/// An alarm, and the schedule `tick` of the app.
struct Schedules {
    api: Api,
    alarm: TestFeed,
    start_second: i64,
}

impl Schedules {
    fn start(node: &TestNode) -> Self {
        let (api, start_second) = (node.api(), jiff::Timestamp::now().as_second());
        let schedule = json!({ "command": "node tick.js", "cron": format!("*/{TICK_SECONDS} * * * * *") });
        api.put("/schedules/shop?name=tick", &schedule).expect(200);
        let every_second = json!({ "cron": "* * * * * *", "includeTime": true });
        Self { api, alarm: TestFeed::create(node, "clock", "alarms/alarm", &every_second), start_second }
    }

    fn task_states(&self) -> Vec<String> {
        let tasks = self.api.get("/tasks?app=shop&process=schedule.tick&limit=200").expect(200);
        let state = |task: &Value| task["state"].as_str().expect("a state").to_owned();
        tasks.as_array().expect("a list").iter().map(state).collect()
    }

    fn wait_for_progress(&self) {
        let counts = || {
            let fires = self.api.get("/activations?name=clock&count=true").expect(200)["activations"].as_u64();
            (fires.expect("a count"), self.task_states().iter().filter(|state| *state == "succeeded").count())
        };
        let before = counts();
        wait::eventually(TIMEOUT, &format!("more fires and tasks than {before:?}"), || match counts() {
            (fires, tasks) if fires > before.0 && tasks > before.1 => Ok(()),
            now => Err(format!("{now:?}, with the tasks {:?}", self.task_states())),
        });
    }

    /// Removes both, checks that neither has fired twice for one time, and returns the number of the alarm's fires.
    fn finish(self) -> u64 {
        self.api.delete("/schedules/shop?name=tick").expect(200);
        let ticks = jiff::Timestamp::now().as_second() / TICK_SECONDS - self.start_second / TICK_SECONDS;
        self.alarm.succeeds("DELETE", &json!({}));

        let states = wait::eventually(TIMEOUT, "each task to succeed or be skipped", || {
            let states = self.task_states();
            let is_settled = states.iter().all(|state| state == "succeeded" || state == "skipped");
            if is_settled { Ok(states) } else { Err(format!("{states:?}")) }
        });
        // A second task for one time would not run its command if it overlapped with the first.
        assert!(states.len() as i64 <= ticks, "there are more tasks than the {ticks} ticks: {states:?}");

        let mut times = BTreeSet::new();
        for payload in self.alarm.payloads() {
            let time = payload["scheduledTime"].as_str().expect("a time").to_owned();
            assert!(times.insert(time), "the alarm has fired twice with {payload}");
        }
        times.len() as u64
    }
}
