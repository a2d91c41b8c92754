//! The app `jobs`, whose workers and schedule run on a downloaded toolchain during a rolling upgrade.

use cluster_tests::{client::Api, client_command::ClientCommand, wait, workers};
use serde_json::Value;

use crate::{
    state,
    upgrade::{TIMEOUT, words},
};

const WORKERS: usize = 2;
/// Increments the state's key that its first argument names. With a second argument, it repeats at that interval.
const COUNT: &str = "
const { TOOLCHAIN_VERSION, __OW_STATE_URL, __OW_STATE_TOKEN } = process.env;
require('assert').equal(TOOLCHAIN_VERSION, '98.1.0');
const [key, interval] = process.argv.slice(2);
const headers = { authorization: `Bearer ${__OW_STATE_TOKEN}` };
const count = async () => {
  const response = await fetch(`${__OW_STATE_URL}/data/${key}?increment=1`, { method: 'POST', headers });
  require('assert').ok(response.ok, await response.text());
};
interval ? setInterval(count, interval) : count();
";

pub fn deploy(user: &ClientCommand) {
    user.write("jobs/package.json", r#"{"engines": {"node": "98.1"}}"#);
    user.write("jobs/Procfile", "worker: node count.js heartbeats 500");
    user.write("jobs/count.js", COUNT);
    user.ok(&words("app deploy jobs jobs --no-web"));
    user.ok(&["app", "scale", "jobs", &format!("worker={WORKERS}")]);
    user.ok(&["app", "schedule", "set", "jobs", "tick", "--cron", "*/5 * * * * *", "--", "node", "count.js", "ticks"]);
}

/// Scales the workers, reads the schedule and runs a task.
pub fn operate(user: &ClientCommand, api: &Api) {
    for count in [WORKERS + 1, WORKERS] {
        user.ok(&["app", "scale", "jobs", &format!("worker={count}")]);
        workers::wait_until_settled(api, "jobs", count);
    }
    assert!(user.ok(&words("app schedule list jobs")).contains("count.js ticks"));
    assert_eq!(user.ok(&words("app run jobs -- node -p process.env.TOOLCHAIN_VERSION")).trim(), "98.1.0");
}

/// Waits until all workers run, and both they and the schedule have counted again.
pub fn wait_for_progress(api: &Api) {
    workers::wait_until_settled(api, "jobs", WORKERS);
    for (key, before) in ["heartbeats", "ticks"].map(|key| (key, counter(api, key))) {
        wait::until(TIMEOUT, &format!("more {key}"), || counter(api, key) > before);
    }
}

/// Removes the schedule, and checks that each of its tasks ran once or was skipped.
pub fn finish(user: &ClientCommand, api: &Api) {
    user.ok(&words("app schedule remove jobs tick"));
    wait::eventually(TIMEOUT, "one count for each scheduled task", || {
        let tasks = api.get("/tasks?app=jobs&process=schedule.tick&limit=200").expect(200);
        let runs = tasks.as_array().expect("a list").iter().filter(|task| task["state"] != "skipped");
        let (succeeded, others): (Vec<&Value>, Vec<&Value>) = runs.partition(|task| task["state"] == "succeeded");
        let ticks = counter(api, "ticks");
        if others.is_empty() && succeeded.len() == ticks {
            return Ok(());
        }
        Err(format!("{ticks} counts, {} successes and {others:#?}", succeeded.len()))
    });
}

fn counter(api: &Api, key: &str) -> usize {
    let reply = api.get(&state::at(key));
    if reply.status == 404 { 0 } else { serde_json::from_value(reply.expect(200)).expect("a count") }
}
