//! Performs operations on a real node, and observes the app. Every process notes its start and its end in a journal.

use std::{collections::BTreeMap, fs, io::Write};

use cluster_tests::{
    apps::{Visitor, definition},
    archive::Zip,
    client::{Api, Reply},
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    model::Model,
    operation::{Fate, Operation, TaskName},
};
use crate::{
    driver::{create_user, done, pairs},
    operation::{Arguments, Index},
};

const CONFIG: &str = r#"
    drain_timeout = "1s"
    containers.prewarm = []
    raft.shards = 1
    limits.memory = { min = "128MB", standard = "128MB", max = "128MB" }
    limits.timeout = { min = "100ms", standard = "300s", max = "300s" }
"#;
const JOURNAL: &str = "journal";
const SCHEDULE: &str = "/schedules/shop?name=job";

/// Starts a node for any number of histories. `regression` names a fault to inject.
pub fn start_node(regression: Option<&str>) -> TestNode {
    let mut environment = Vec::from_iter(regression.map(|name| (raft_store::mistakes::VARIABLE, name.to_owned())));
    environment.push(("WHISP_TEST_WORKER_TRIAL_MS", "20".to_owned()));
    let config = CONFIG.to_owned();
    TestNode::start(
        program(),
        Options { backend: "simulated", memory: "4GB", config, environment, ..Options::default() },
    )
}

pub struct Driver<'a> {
    node: &'a mut TestNode,
    api: Api,
    visitor: Visitor,
    /// Holds the journal and the gates. A gate is open once its file exists.
    directory: TempDir,
    /// The names of tasks, by command.
    names: BTreeMap<String, TaskName>,
    /// The name and state of each attempt that has been listed, by ID.
    attempts: BTreeMap<String, (TaskName, String)>,
}

/// The processes that the journal names.
#[derive(Default)]
pub struct Journal {
    pub started: Vec<String>,
    pub running: Vec<String>,
}

impl<'a> Driver<'a> {
    pub fn new(node: &'a mut TestNode, seed: u64) -> Self {
        let user = format!("owner-{seed}");
        let api = create_user(node, &user, &user);
        api.put("/secrets/TOKEN", &json!({ "value": "0" })).expect(200);
        api.put(&format!("/hosts/{user}"), &json!({ "action": "shop" })).expect(200);
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join(JOURNAL), "").expect("a journal");
        let visitor = Visitor::new(node.address(), &user);
        Self { node, api, visitor, directory, names: BTreeMap::new(), attempts: BTreeMap::new() }
    }

    /// Returns the node's answer, or 200 for an operation that is not a request. `model` is the state before it.
    pub fn perform(&mut self, index: Index, operation: Operation, model: &Model) -> Reply {
        let api = self.api.clone();
        match operation {
            Operation::Deploy { release, server, has_worker, is_canary } => {
                let weight = if is_canary { "&weight=100" } else { "" };
                let body = self.app(index, release, server, has_worker);
                api.put(&format!("/actions/shop?overwrite=true&rollout=true{weight}"), &body)
            }
            Operation::SetVariables { server } => {
                api.put("/rollouts/shop", &json!({ "operation": "env", "set": self.variables(index, server) }))
            }
            Operation::Restart => api.put("/rollouts/shop", &json!({ "operation": "restart" })),
            Operation::Rollback => api.put("/rollouts/shop", &json!({ "operation": "rollback" })),
            Operation::Proceed => match model.release() {
                Some(release) => self.open_gate(&format!("{release:?}")),
                None => self.open_gate(&model.app.rollout.as_ref().expect("a rollout").version.variables.to_string()),
            },
            Operation::CancelRollout => api.delete("/rollouts/shop"),
            Operation::Promote => api.post("/canaries/shop", &json!({ "decision": "promote" })),
            Operation::Abort => api.post("/canaries/shop", &json!({ "decision": "abort" })),
            Operation::Update => api.put("/actions/shop?overwrite=true", &self.app(index, None, Fate::Succeeds, true)),
            Operation::Delete => api.delete("/actions/shop"),
            Operation::Scale(count) => api.put("/scales/shop", &json!({ "workers": { "worker": count } })),
            Operation::Run { fate, retries } => {
                let command = self.task_command(TaskName::Run(index), fate);
                api.post("/tasks", &json!({ "app": "shop", "command": command, "retries": retries }))
            }
            Operation::EndTask(task) => self.open_gate(&format!("{:?}", TaskName::Run(task))),
            Operation::CancelTask(task) => {
                let running = self.attempts.iter().find(|(_, (name, state))| *name == task && state == "running");
                api.post(&format!("/activations/{}/cancel", running.expect("a running task").0), &json!({}))
            }
            Operation::RedriveOrphan(task) => {
                // A dead letter has the ID of its first attempt.
                let (first, _) = self.attempts.iter().find(|(_, (name, _))| *name == task).expect("an attempt");
                api.post(&format!("/dead-letters/{first}/redrive"), &json!({}))
            }
            Operation::Schedule => {
                let command = self.task_command(TaskName::Tick, Fate::Succeeds);
                api.put(SCHEDULE, &json!({ "command": command, "cron": "* * * * * *" }))
            }
            Operation::Unschedule => api.delete(SCHEDULE),
            Operation::RotateSecret => api.put("/secrets/TOKEN?force=true", &json!({ "value": index.to_string() })),
            Operation::Crash => {
                self.node.kill();
                let mut journal = fs::File::options().append(true).open(self.path(JOURNAL)).expect("the journal");
                journal.write_all(b"crash\n").expect("a note");
                self.node.start_again();
                done()
            }
        }
    }

    /// The variables of the version that answers a request, or the error page.
    pub fn visit(&self) -> Result<Index, String> {
        let body = self.visitor.get("/").text().expect("a body");
        body.parse().map_err(|_| body)
    }

    pub fn rollout(&self) -> Value {
        self.api.get("/rollouts/shop").json()
    }

    /// Every attempt that was not skipped, with its state.
    pub fn attempts(&mut self) -> Vec<(TaskName, String)> {
        let Value::Array(mut tasks) = self.api.get("/tasks?app=shop&limit=200").expect(200) else { panic!("no list") };
        // Skipped ticks push older tasks out of the list.
        for id in self.attempts.keys() {
            if tasks.iter().all(|task| task["id"] != **id) {
                tasks.push(self.api.get(&format!("/tasks/{id}")).expect(200));
            }
        }
        for task in tasks.iter().filter(|task| task["state"] != "skipped") {
            let [id, command, state] = ["id", "command", "state"].map(|member| task[member].as_str().expect("a text"));
            self.attempts.insert(id.to_owned(), (self.names[command], state.to_owned()));
        }
        self.attempts.values().cloned().collect()
    }

    pub fn journal(&self) -> Journal {
        let (text, mut journal) = (fs::read_to_string(self.path(JOURNAL)).expect("the journal"), Journal::default());
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            match line.split_once(' ') {
                Some(("start", process)) => {
                    journal.started.push(process.to_owned());
                    journal.running.push(process.to_owned());
                }
                Some((_, process)) => {
                    let position = journal.running.iter().position(|running| running == process);
                    journal.running.remove(position.expect("its start"));
                }
                None => journal.running.clear(),
            }
        }
        journal
    }

    fn app(&mut self, index: Index, release: Option<Fate>, server: Fate, has_worker: bool) -> Value {
        let mut processes = json!({});
        if let Some(fate) = release {
            processes["release"] = self.task_command(TaskName::Release(index), fate).into();
        }
        if has_worker {
            let notes = self.notes("$WHISP_PROCESS $ANSWER $__OW_ACTION_VERSION $TOKEN");
            processes["workers"] = json!({ "worker": format!("{notes}; sleep infinity") });
        }
        let command = format!("{}; until $GATE; $LAST_STEP 1", self.notes("web $ANSWER $__OW_ACTION_VERSION"));
        let files = Zip::default().file("app.js", 0o644, "");
        let mut body = definition("nodejs:20", files, json!({ "form": "server", "command": command }));
        body["parameters"] = pairs(self.variables(index, server));
        let annotations = body["annotations"].as_array_mut().expect("annotations");
        annotations.push(json!({ "key": "whisp-processes", "value": processes }));
        annotations.push(json!({ "key": "whisp-secrets", "value": ["TOKEN"] }));
        body
    }

    fn variables(&self, index: Index, server: Fate) -> Arguments {
        let last_step = if server == Fate::Fails { "exit" } else { "echo" };
        let (answer, gate) = (index.to_string(), self.path(&index.to_string()));
        let variables = [("ANSWER", answer.as_str()), ("GATE", gate.as_str()), ("LAST_STEP", last_step)];
        variables.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()
    }

    fn task_command(&mut self, name: TaskName, fate: Fate) -> String {
        let notes = self.notes(&format!("{name:?} $ANSWER $__OW_ACTION_VERSION $TOKEN"));
        let (gate, code) = (self.path(&format!("{name:?}")), u8::from(fate == Fate::Fails));
        let command = format!("{notes}; until {gate}; exit {code}");
        self.names.insert(command.clone(), name);
        command
    }

    /// The steps with which a simulated command notes the start and the end of `process`.
    fn notes(&self, process: &str) -> String {
        let journal = self.path(JOURNAL);
        format!("note {journal} start {process}; atexit {journal} end {process}")
    }

    fn open_gate(&self, name: &str) -> Reply {
        fs::write(self.path(name), "").expect("the gate opens");
        done()
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }
}
