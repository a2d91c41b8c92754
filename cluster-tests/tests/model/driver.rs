//! Performs operations on a real node, through its API and its admin socket.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, Reply, annotation, rule_activations},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    entities::{action_parameters, binding_parameters, package_parameters, secret_value},
    model::{Model, Profile},
    observation::{FEED_ACTION, Observation, Records, TRIGGER_PREFIX},
    operation::{
        Arguments, Backoff, Body, Call, CancelBy, Definition, Index, Namespace, Operation, Role, SECRET, Target,
    },
    ordering::rule_has_pointer,
};

pub const TIMEOUT: Duration = Duration::from_secs(30);
const HOOK_TOKEN: &str = "0123456789abcdef0123456789abcdef";
const NODE_MB: u64 = 2048;
const ACTION_MB: u64 = 128;
/// For the calls that are held, and so outlast any wait.
const SHORT_WAIT: Duration = Duration::from_millis(50);

/// Starts a node for any number of histories. `regression` names a fix to take out.
pub fn start_node(profile: Profile, regression: Option<&str>) -> TestNode {
    let backlog = profile.backlog();
    let config = format!(
        r#"
        drain_timeout = "1s"
        containers.prewarm = []
        raft.shards = 1
        auth.failed_logins_per_minute = 0
        activations.backlog = {backlog}
        limits.memory = {{ min = "{ACTION_MB}MB", standard = "{ACTION_MB}MB", max = "{NODE_MB}MB" }}
        limits.timeout = {{ min = "100ms", standard = "300s", max = "300s" }}
        "#
    );
    let environment = Vec::from_iter(regression.map(|name| (raft_store::mistakes::VARIABLE, name.to_owned())));
    TestNode::start(
        program(),
        Options { backend: "simulated", memory: "2048MB", config, environment, ..Options::default() },
    )
}

/// The users and files of one history.
pub struct Driver<'a> {
    node: &'a mut TestNode,
    seed: u64,
    /// Submits the work, and is blocked and deleted.
    caller: Api,
    /// The caller with the key from its creation, which manages its named key.
    caller_as_owner: Api,
    has_named_key: bool,
    /// Makes the changes in the caller's namespace: the colleague, except in an `AsCaller`.
    manager: Api,
    /// Another user of the caller's namespace, who manages and reads it.
    colleague: Api,
    provider: Api,
    /// Holds the gates, and the log of starts for each code.
    directory: TempDir,
    /// The operation that last filled the memory.
    filler: Index,
    records: Rc<RefCell<Records>>,
    /// The activation ID of each piece of work.
    pub ids: BTreeMap<Index, String>,
}

impl<'a> Driver<'a> {
    pub fn new(node: &'a mut TestNode, seed: u64) -> Self {
        let (caller, provider) = (format!("caller-{seed}"), format!("provider-{seed}"));
        let caller_as_owner = create_user(node, &caller, &caller);
        let colleague = create_user(node, &format!("colleague-{seed}"), &caller);
        Self {
            caller: caller_as_owner.clone(),
            caller_as_owner,
            has_named_key: false,
            manager: colleague.clone(),
            colleague,
            provider: create_user(node, &provider, &provider),
            directory: tempfile::tempdir().expect("a temporary directory"),
            node,
            seed,
            filler: 0,
            records: Rc::default(),
            ids: BTreeMap::new(),
        }
    }

    /// Creates a trigger and a rule for each target, which must exist, and a sequence of the feed action.
    pub fn create_rules(&self, profile: Profile) {
        wait::until(TIMEOUT, "the feed action", || self.colleague.get(&feed_action_path()).status == 200);
        let exec = json!({ "kind": "sequence", "components": [format!("/whisk.system/webhook/{FEED_ACTION}")] });
        self.colleague.put(&format!("/actions/{FEED_ACTION}"), &json!({ "exec": exec })).expect(200);
        for target in Target::ALL {
            let trigger = trigger(target);
            self.colleague.put(&format!("/triggers/{trigger}"), &json!({})).expect(200);
            let mut rule = json!({ "trigger": format!("/_/{trigger}"), "action": self.qualified(target) });
            if profile == Profile::Ordered {
                let ordered = if rule_has_pointer(target) { json!("/key") } else { json!(true) };
                rule["annotations"] = json!([{ "key": "ordered", "value": ordered }]);
            }
            self.colleague.put(&format!("/rules/to-{target:?}"), &rule).expect(200);
        }
    }

    /// Returns the node's answer, or 200 for an operation that is not a request. `model` is the state before it.
    pub fn perform(&mut self, index: Index, operation: &Operation, model: &Model) -> Reply {
        let caller = format!("caller-{}", self.seed);
        let canary = |target: &Target| format!("/canaries/{}", target.path());
        match operation {
            Operation::Invoke(call, pin) => self.invoke(index, call, *pin, "actions", "blocking=false"),
            Operation::InvokeDelayed(call, pin) => {
                let reply = self.invoke(index, call, *pin, "delayed-calls", "delay=20ms");
                wait::until(TIMEOUT, "the due time", || self.colleague.get("/delayed-calls").expect(200) == json!([]));
                reply
            }
            Operation::InvokeBlocking(call, pin) => {
                let wait = if model.awaited_outcome(call, *pin).is_some() { TIMEOUT } else { SHORT_WAIT };
                self.invoke(index, call, *pin, "actions", &format!("blocking=true&timeout={}", wait.as_millis()))
            }
            Operation::Fire(call) => {
                self.fire(index, call, &self.caller.clone(), &format!("/triggers/{}", trigger(call.target)))
            }
            Operation::Event(call) => {
                let path = format!("//api/v1/hooks/{caller}/{}/{HOOK_TOKEN}", trigger(call.target));
                self.fire(index, call, &Api::new(self.node.address(), ""), &path)
            }
            Operation::CreateFeeds => self.create_feeds(),
            Operation::ReadFeedInSequence => self
                .caller
                .invoke(FEED_ACTION, &json!({ "lifecycleEvent": "READ", "triggerName": trigger(Target::Alpha) })),
            Operation::Cancel(work, by) => self.cancel(*work, *by),
            Operation::Redrive(work, target) => self.redrive(index, *work, *target),
            Operation::Deploy(target, definition, weight) => {
                let canary = weight.map(|weight| format!("&canary={}", weight as u8)).unwrap_or_default();
                let path = format!("/actions/{}?overwrite=true{canary}", target.path());
                self.set_gate(index, Gate::Open);
                self.owner(*target).put(&path, &self.action(index, *target, definition))
            }
            Operation::Delete(target) => self.owner(*target).delete(&format!("/actions/{}", target.path())),
            Operation::SetWeight(target, weight) => {
                self.owner(*target).put(&canary(target), &json!({ "weight": *weight as u8 }))
            }
            Operation::Abort(target) => self.owner(*target).post(&canary(target), &json!({ "decision": "abort" })),
            Operation::Promote(target) => self.owner(*target).post(&canary(target), &json!({ "decision": "promote" })),
            Operation::Bind => {
                let package = json!({ "namespace": format!("provider-{}", self.seed), "name": "library" });
                let body = json!({ "binding": package, "parameters": pairs(binding_parameters(index)) });
                self.manager.put("/packages/binding?overwrite=true", &body)
            }
            Operation::Unbind => self.manager.delete("/packages/binding"),
            Operation::Share | Operation::Unshare => {
                let publish = *operation == Operation::Share;
                let body = json!({ "publish": publish, "parameters": pairs(package_parameters(index)) });
                self.provider.put("/packages/library?overwrite=true", &body)
            }
            Operation::SetSecret(namespace) => {
                self.manager_of(*namespace).put(&format!("/secrets/{SECRET}"), &json!({ "value": secret_value(index) }))
            }
            Operation::DeleteSecret { namespace, force } => {
                self.manager_of(*namespace).delete(&format!("/secrets/{SECRET}?force={force}"))
            }
            Operation::SwitchKey(role) => self.switch_key(*role),
            Operation::AsCaller(request) => {
                self.manager = self.caller.clone();
                let reply = self.perform(index, request, model);
                self.manager = self.colleague.clone();
                reply
            }
            Operation::Block | Operation::Unblock => admin(
                self.node,
                "/users/block",
                &json!({ "subject": caller, "blocked": *operation == Operation::Block }),
            ),
            Operation::DeleteUser => admin(self.node, "/users/delete", &json!({ "subject": caller })),
            Operation::CreateUser => {
                self.caller_as_owner = create_user(self.node, &caller, &caller);
                // The deleted user's key does not return with its name.
                self.caller.get("/actions").expect(401);
                (self.caller, self.has_named_key) = (self.caller_as_owner.clone(), false);
                done()
            }
            Operation::Rotate => self.rotate(&caller),
            Operation::ReplaceUsers => {
                let colleague = format!("colleague-{}", self.seed);
                for subject in [&caller, &colleague] {
                    admin(self.node, "/users/delete", &json!({ "subject": subject })).expect(200);
                }
                self.colleague = create_user(self.node, &colleague, &caller);
                self.manager = self.colleague.clone();
                self.perform(index, &Operation::CreateUser, model)
            }
            Operation::Restart => self.restart(),
            Operation::FillMemory => self.fill_memory(index, model),
            Operation::FreeMemory => self.set_gate(self.filler, Gate::Open),
            Operation::CloseGate(code) => self.set_gate(*code, Gate::Closed),
            Operation::OpenGate(code) => self.set_gate(*code, Gate::Open),
        }
    }

    pub fn observe(&self) -> Observation {
        Observation::new(
            self.colleague.clone(),
            self.ids.values().cloned().collect(),
            self.directory.path().join("starts"),
            self.records.clone(),
        )
    }

    fn switch_key(&mut self, role: Role) -> Reply {
        if std::mem::replace(&mut self.has_named_key, true) {
            self.caller_as_owner.delete("/keys/named").expect(200);
            self.caller.get("/actions").expect(401);
        }
        let key = self.caller_as_owner.create_key("named", &format!("{role:?}").to_lowercase());
        self.caller = Api::new(self.node.address(), &key);
        done()
    }

    fn invoke(&mut self, index: Index, call: &Call, pin: Option<u32>, route: &str, query: &str) -> Reply {
        let version = pin.map(|number| format!("&version=0.0.{number}")).unwrap_or_default();
        let (namespace, action) = (self.namespace(call.target), call.target.path());
        let path = format!("//api/v1/namespaces/{namespace}/{route}/{action}?{query}{version}");
        let with_key = call.key.map(|key| self.caller.with_header("x-whisp-ordering-key", key));
        let reply = with_key.as_ref().unwrap_or(&self.caller).post(&path, &json!(call.payload(index)));
        self.ids.extend(reply.headers.get("x-openwhisk-activation-id").map(|id| (index, id.clone())));
        reply
    }

    fn rotate(&mut self, subject: &str) -> Reply {
        let rotated = admin(self.node, "/users/rotate", &json!({ "subject": subject })).expect(200);
        self.caller_as_owner.get("/actions").expect(401);
        self.caller_as_owner = Api::new(self.node.address(), rotated["credentials"].as_str().expect("a key"));
        if !self.has_named_key {
            self.caller = self.caller_as_owner.clone();
        }
        done()
    }

    /// Without `authKey`, the feeds' creator is the first user by name, which is the caller.
    fn create_feeds(&self) -> Reply {
        for target in Target::ALL {
            let create = json!({ "lifecycleEvent": "CREATE", "triggerName": trigger(target), "token": HOOK_TOKEN });
            self.caller_as_owner.post(&format!("{}?blocking=true", feed_action_path()), &create).expect(200);
        }
        done()
    }

    fn fire(&mut self, index: Index, call: &Call, client: &Api, path: &str) -> Reply {
        let reply = client.post(path, &json!(call.payload(index)));
        if reply.status == 202 {
            let record = self.colleague.record(&reply.activation_id(), TIMEOUT);
            let id =
                rule_activations(&record).into_values().next().unwrap_or_else(|| panic!("no activation: {record}"));
            self.ids.insert(index, id);
        }
        reply
    }

    fn cancel(&self, work: Index, by: CancelBy) -> Reply {
        let observation = self.observe();
        let current = || observation.current_id(&self.ids[&work]).expect("the work is active");
        let id = match by {
            CancelBy::Work => &self.ids[&work],
            CancelBy::CurrentAttempt => current(),
            CancelBy::PreviousAttempt => {
                let is_previous = |record: &&Rc<Value>| annotation(record, "nextAttempt") == Some(&json!(current()));
                let previous = observation.records().values().find(is_previous).expect("a previous attempt");
                previous["activationId"].as_str().expect("an ID")
            }
        };
        self.manager.post(&format!("/activations/{id}/cancel"), &json!({}))
    }

    fn redrive(&mut self, index: Index, work: Index, target: Target) -> Reply {
        let letters = self.observe().dead_letters_of(Some(&self.ids[&work]));
        let (id, _) = letters.iter().find(|(_, action)| action == target.name()).expect("the dead letter is listed");
        let reply = self.caller.post(&format!("/dead-letters/{id}/redrive"), &json!({}));
        if reply.status == 202 {
            self.ids.insert(index, reply.activation_id());
        }
        reply
    }

    /// Also waits for the recovery of running attempts, which look unchanged until then.
    fn restart(&mut self) -> Reply {
        let running = self.observe().running_ids();
        self.node.kill();
        self.node.start_again();
        for id in running {
            self.colleague.record(&id, TIMEOUT);
        }
        done()
    }

    fn fill_memory(&mut self, index: Index, model: &Model) -> Reply {
        let running = model.work.values().filter(|work| work.is_running()).count() as u64;
        let started = self.directory.path().join(format!("filler-{index}"));
        let script = json!({ "run": { "noted_in": started, "until": self.gate(index) } });
        let options = ActionOptions { memory_mb: Some(NODE_MB - running * ACTION_MB), ..ActionOptions::default() };
        self.provider.put_action("filler", "nodejs:20", &script.to_string(), options);
        self.provider.fire("filler", &json!({}));
        wait::until(TIMEOUT, "the filler to start", || started.exists());
        self.filler = index;
        done()
    }

    fn action(&self, code: Index, target: Target, definition: &Definition) -> Value {
        let starts = self.directory.path().join("starts");
        fs::create_dir_all(&starts).expect("a directory");
        let script = |then: Value| {
            let run = json!({ "noted_in": starts.join(code.to_string()), "until": self.gate(code), "then": then });
            json!({ "kind": "nodejs:20", "code": json!({ "run": run }).to_string() })
        };
        let exec = match &definition.body {
            Body::Echo => script(json!("echo")),
            Body::Fail => script(json!({ "answer": { "status": 200, "body": { "error": "the code failed" } } })),
            Body::Sequence(components) => {
                let components: Vec<String> = components.iter().map(|component| self.qualified(*component)).collect();
                json!({ "kind": "sequence", "components": components })
            }
        };
        let mut annotations = Arguments::new();
        annotations.insert("keep-versions".to_owned(), json!(if definition.keeps_history { 50 } else { 0 }));
        annotations.insert("whisp-secrets".to_owned(), definition.names_secret.then_some(SECRET).into_iter().collect());
        if target == Target::Conductor {
            annotations.insert("conductor".to_owned(), json!(true));
        }
        if let Some(retry) = definition.retry {
            let backoff = if retry.backoff == Backoff::Zero { "0ms" } else { "1h" };
            annotations.insert("retry".to_owned(), json!({ "max": retry.max, "backoff": backoff }));
        }
        json!({
            "exec": exec,
            "parameters": pairs(action_parameters(target, code, definition)),
            "annotations": pairs(annotations),
            // An update inherits the annotations that it does not name.
            "delAnnotations": Vec::from_iter(definition.retry.is_none().then_some("retry")),
        })
    }

    fn set_gate(&self, code: Index, gate: Gate) -> Reply {
        match gate {
            Gate::Open => fs::write(self.gate(code), "").expect("the gate opens"),
            Gate::Closed => fs::remove_file(self.gate(code)).expect("the gate closes"),
        }
        done()
    }

    /// A gate is open while this file exists.
    fn gate(&self, code: Index) -> PathBuf {
        self.directory.path().join(format!("gate-{code}"))
    }

    fn owner(&self, target: Target) -> &Api {
        self.manager_of(target.namespace())
    }

    fn manager_of(&self, namespace: Namespace) -> &Api {
        if namespace == Namespace::Provider { &self.provider } else { &self.manager }
    }

    fn namespace(&self, target: Target) -> String {
        format!("{}-{}", if target == Target::Shared { "provider" } else { "caller" }, self.seed)
    }

    fn qualified(&self, target: Target) -> String {
        format!("/{}/{}", self.namespace(target), target.path())
    }
}

enum Gate {
    Open,
    Closed,
}

fn trigger(target: Target) -> String {
    format!("{TRIGGER_PREFIX}{target:?}")
}

fn feed_action_path() -> String {
    format!("//api/v1/namespaces/whisk.system/actions/webhook/{FEED_ACTION}")
}

pub fn done() -> Reply {
    Reply { status: 200, headers: Default::default(), text: String::new() }
}

pub fn pairs(values: Arguments) -> Value {
    values.into_iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

/// The model expects a user to get what the namespace's earlier users have left.
pub fn create_user(node: &TestNode, subject: &str, namespace: &str) -> Api {
    let created =
        admin(node, "/users/create?inherit=true", &json!({ "subject": subject, "namespace": namespace })).expect(200);
    Api::new(node.address(), created["credentials"].as_str().unwrap_or_else(|| panic!("no key: {created}")))
}

/// Uses the socket directly, because a `whisp user` process would cost more than the rest of an operation.
fn admin(node: &TestNode, path: &str, body: &Value) -> Reply {
    let mut socket = UnixStream::connect(node.data_dir().join("admin.sock")).expect("the admin socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let (body, mut response) = (body.to_string(), String::new());
    let headers =
        format!("Host: whisp\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    socket
        .write_all(format!("POST {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())
        .expect("the request is sent");
    socket.read_to_string(&mut response).expect("a response");
    let (head, text) = response.split_once("\r\n\r\n").expect("a response head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Reply { status, text: text.to_owned(), ..done() }
}
