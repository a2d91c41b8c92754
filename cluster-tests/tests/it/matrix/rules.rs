//! The rules that must hold for every way. Each continues in the namespace where the one before it has ended.

use std::thread;

use cluster_tests::{
    client::{Api, annotation},
    client_command::ClientCommand,
    maps, wait,
};
use serde_json::{Value, json};

use super::{
    TIMEOUT,
    function::{AFTER_CALLS, Behavior, DURING_CALL, INPUT, Setup, VARIABLE, WORK},
    readers::{self, assert_no_leak, read_all, viewer_has_read},
    tenant::{Role, Tenant},
    ways::{RULE, Way},
};

/// Who sends the first inputs. The owner's key is rotated before the last.
const CALLERS: [Role; 3] = [Role::Invoker, Role::Owner, Role::Owner];

#[derive(Debug, Clone, Copy)]
pub enum Rule {
    FailuresAreCounted,
    KeysAreNoStrongerThanAllowed,
    FailuresHideCanaries,
    IdleOutputHidesKeys,
    RefusedInputIsReported,
    FailedStartsHideCanaries,
    WorkCanBeCancelled,
    FailedJobsAreFoundAndRunAgain,
    ExceptionsAreFailuresForVisitors,
    OutsideInputSetsNothing,
    PurgeLeavesNothing,
}

impl Rule {
    pub const ALL: [Self; 11] = [
        Self::FailuresAreCounted,
        Self::KeysAreNoStrongerThanAllowed,
        Self::FailuresHideCanaries,
        Self::IdleOutputHidesKeys,
        Self::RefusedInputIsReported,
        Self::FailedStartsHideCanaries,
        Self::WorkCanBeCancelled,
        Self::FailedJobsAreFoundAndRunAgain,
        Self::ExceptionsAreFailuresForVisitors,
        Self::OutsideInputSetsNothing,
        Self::PurgeLeavesNothing,
    ];

    /// Why the rule does not apply to `way`.
    pub fn exemption(self, way: Way) -> Option<&'static str> {
        use Way::{AcceptedConductorStep, AcceptedSequenceStep, ConductorStep, SequenceStep};
        match (self, way) {
            (
                Self::RefusedInputIsReported,
                SequenceStep | AcceptedSequenceStep | ConductorStep | AcceptedConductorStep,
            ) => Some("A flow that was called with a key may override final parameters, as in OpenWhisk."),
            (Self::ExceptionsAreFailuresForVisitors, _) if way.web_action().is_none() => {
                Some("No visitor waits for the result.")
            }
            _ => None,
        }
    }

    pub fn check(self, tenant: &mut Tenant<'_>) {
        match self {
            Self::FailuresAreCounted => failures_are_counted(tenant),
            Self::KeysAreNoStrongerThanAllowed => keys_are_no_stronger_than_allowed(tenant),
            Self::FailuresHideCanaries => failures_hide_canaries(tenant),
            Self::IdleOutputHidesKeys => idle_output_hides_keys(tenant),
            Self::RefusedInputIsReported => refused_input_is_reported(tenant),
            Self::FailedStartsHideCanaries => failed_starts_hide_canaries(tenant),
            Self::WorkCanBeCancelled => work_can_be_cancelled(tenant),
            Self::FailedJobsAreFoundAndRunAgain => failed_jobs_are_found_and_run_again(tenant),
            Self::ExceptionsAreFailuresForVisitors => exceptions_are_failures_for_visitors(tenant),
            Self::OutsideInputSetsNothing => outside_input_sets_nothing(tenant),
            Self::PurgeLeavesNothing => purge_leaves_nothing(tenant),
        }
    }
}

/// The input that `sender` sends, with its own key, as a client of a feed action does.
fn input_of(tenant: &Tenant<'_>, sender: Role) -> Value {
    json!({ "input": INPUT, "authKey": tenant.key(sender) })
}

/// Makes the failures that the first rules examine. Each ends before the next begins, so they can share a container.
pub fn fail_for_three_callers(tenant: &mut Tenant<'_>) {
    for (index, sender) in CALLERS.into_iter().enumerate() {
        if index + 1 == CALLERS.len() {
            tenant.rotate_owner_key();
        }
        tenant.way.send(tenant, sender, &input_of(tenant, sender), Behavior::Throws);
        tenant.await_records((index + 1) * tenant.way.attempts());
        await_end(tenant);
    }
    // An item that throws in a fork or in a shared container has its last run alone.
    let ends_alone = tenant.way == Way::MapItem && matches!(tenant.setup, Setup::Forks | Setup::SharedContainers);
    assert!(!ends_alone || tenant.repeated_runs() >= CALLERS.len());
    for (record, received) in tenant.records().iter().zip(tenant.received()) {
        assert_eq!(received.is_fork, tenant.setup == Setup::Forks && !ends_alone, "{record}");
        assert_eq!(received.is_shared, tenant.setup == Setup::SharedContainers && !ends_alone, "{record}");
        let node = &tenant.nodes.last().unwrap().status()["node_name"];
        assert_eq!(annotation(record, "node"), Some(node), "{record}");
    }
}

fn await_end(tenant: &Tenant<'_>) {
    wait::eventually(TIMEOUT, "all work to end", || {
        let running = tenant.list("/maps").into_iter().filter(|map| map["state"] == "running");
        let active: Vec<Value> = running.chain(tenant.list("/active-activations")).collect();
        if active.is_empty() { Ok(()) } else { Err(json!(active)) }
    });
}

/// What each view counts of the function.
#[derive(Debug, PartialEq, Eq)]
struct Counts {
    calls: u64,
    errors: u64,
    listed_errors: u64,
    usage: u64,
}

impl Counts {
    fn read(tenant: &Tenant<'_>) -> Self {
        let statistics = tenant.owner().get(&format!("/activationstats?name={WORK}")).expect(200);
        let report = tenant.owner().get("/usage?by=action").expect(200);
        let rows = report["rows"].as_array().unwrap_or_else(|| panic!("{report}"));
        let own = rows.iter().filter(|row| row["action"].as_str().unwrap().ends_with(WORK));
        Self {
            calls: statistics["total"]["activations"].as_u64().unwrap(),
            errors: statistics["total"]["errors"].as_u64().unwrap(),
            listed_errors: listed_errors(tenant, &[WORK]),
            usage: own.map(|row| row["activations"].as_u64().unwrap()).sum(),
        }
    }

    #[track_caller]
    fn expect(self, tenant: &Tenant<'_>) {
        wait::eventually(TIMEOUT, &format!("{self:?}"), || match Self::read(tenant) {
            counts if counts == self => Ok(()),
            counts => Err(format!("{counts:?}")),
        });
    }
}

fn listed_errors(tenant: &Tenant<'_>, arguments: &[&str]) -> u64 {
    let client = ClientCommand::with_key(tenant.node(), tenant.key(Role::Viewer));
    let listed = client.json(&[&["activation", "list", "--errors", "--limit", "200"], arguments].concat());
    listed.as_array().unwrap_or_else(|| panic!("{listed}")).len() as u64
}

/// The `count` of an incident, or 0 if it is not open.
fn incident_count(tenant: &Tenant<'_>, (kind, name): (&str, &str)) -> u64 {
    // A read of the statistics commits the counts of direct calls.
    tenant.owner().get("/activationstats").expect(200);
    let incidents = tenant.list("/incidents");
    let incident = incidents.iter().find(|incident| incident["kind"] == kind && incident["name"] == name);
    incident.map_or(0, |incident| incident["count"].as_u64().unwrap())
}

fn failures_are_counted(tenant: &Tenant<'_>) {
    let runs = (CALLERS.len() * tenant.way.attempts()) as u64;
    let calls = runs + tenant.repeated_runs() as u64;
    Counts { calls, errors: calls, listed_errors: calls, usage: calls }.expect(tenant);
    // An attempt that is retried is no final failure, whereas one that is redriven was.
    let final_failures = if tenant.way == Way::Retry { CALLERS.len() as u64 } else { runs };
    wait::eventually(TIMEOUT, &format!("an incident with {final_failures} failures"), || {
        let found = incident_count(tenant, tenant.way.incident());
        if found == final_failures { Ok(()) } else { Err(json!(tenant.list("/incidents"))) }
    });
}

/// The highest role whose routes `key` may call.
fn role_of(tenant: &Tenant<'_>, key: &str) -> Role {
    let api = Api::new(tenant.node().address(), key);
    let id = &tenant.records()[0]["activationId"];
    let result = format!("/activations/{}/result", id.as_str().unwrap());
    let routes = [(Role::Owner, "/keys"), (Role::Deployer, "/dead-letters"), (Role::Invoker, &result)];
    routes.into_iter().find(|(_, path)| api.get(path).status == 200).map_or(Role::Visitor, |(role, _)| role)
}

fn keys_are_no_stronger_than_allowed(tenant: &Tenant<'_>) {
    let received = tenant.received();
    assert_eq!(received.len(), CALLERS.len() * tenant.way.attempts(), "{:?}", tenant.records());
    for run in &received {
        assert_eq!(run.authorization, None, "the function has got the header with its caller's key");
    }
    let owners_runs = &received[tenant.way.attempts()..];
    for key in owners_runs.iter().flat_map(|run| [&run.api_key, &run.auth_key]) {
        assert!(tenant.caller_keys().all(|own| own != key), "the function has got the owner's own key");
    }
    // The keys of the second caller have ended with the rotation.
    let (of_invoker, of_owner) = (&received[tenant.way.attempts() - 1], received.last().unwrap());
    assert_eq!([&of_owner.api_key, &of_owner.auth_key].map(|key| role_of(tenant, key)), [Role::Deployer; 2]);
    assert_eq!(role_of(tenant, &of_invoker.auth_key), Role::Invoker);
    if !tenant.way.runs_as_owner() {
        assert_eq!(role_of(tenant, &of_invoker.api_key), Role::Invoker);
    }
}

fn failures_hide_canaries(tenant: &Tenant<'_>) {
    for map in tenant.list("/maps").iter().filter(|_| tenant.way == Way::Reducer) {
        let path = format!("/maps/{}/rerun", map["id"].as_str().unwrap());
        let refusal = tenant.api(Role::Invoker).post(&path, &json!({ "then": "/whisk.system/utils/echo" }));
        assert!(
            refusal.status == 403 && refusal.text.contains("'deployer'"),
            "an invoker has chosen who gets the parameters"
        );
    }
    let readings = read_all(tenant);
    assert_no_leak(tenant, &readings);
    assert!(viewer_has_read(&readings, DURING_CALL), "the search has not seen the logs");
    // The runtime of the image reports no causes.
    if tenant.setup != Setup::Docker {
        assert!(
            viewer_has_read(&readings, "Error: refused *** *** *** *** *** ***"),
            "the search has not seen a cause"
        );
    }
}

fn idle_output_hides_keys(tenant: &Tenant<'_>) {
    // A container survives a success in every language.
    let mut input = input_of(tenant, Role::Invoker);
    input["succeeds"] = true.into();
    let before = Counts::read(tenant);
    tenant.way.send(tenant, Role::Invoker, &input, Behavior::Throws);
    Counts { calls: before.calls + 1, usage: before.usage + 1, ..before }.expect(tenant);
    await_end(tenant);

    tenant.owner().post(&format!("/restarts/{WORK}"), &json!({})).expect(200);
    let search = || tenant.owner().get("/logsearch?limit=1000").text;
    wait::until(TIMEOUT, "the output of the stopping container", || search().contains(AFTER_CALLS));
    assert_no_leak(tenant, &read_all(tenant));
}

/// The input overrides a final parameter. Either its sender gets an error, or every view has one.
fn refused_input_is_reported(tenant: &Tenant<'_>) {
    let errors = || tenant.owner().get("/activationstats").expect(200)["total"]["errors"].as_u64().unwrap();
    let (errors_before, listed_before, before) = (errors(), listed_errors(tenant, &[]), Counts::read(tenant));
    let incident = if tenant.way == Way::MapItem { tenant.way.incident() } else { ("rule", RULE) };
    let failures_before = incident_count(tenant, incident);

    let reply = tenant.way.send(tenant, Role::Owner, &json!({ "parameter": INPUT }), Behavior::Throws);
    if !matches!(tenant.way, Way::Fire | Way::Schedule | Way::MapItem) {
        assert_eq!(reply.status, 400, "{}", reply.text);
        assert_eq!(Counts::read(tenant), before);
        return;
    }
    assert_eq!(reply.status, 202, "{}", reply.text);
    wait::until(TIMEOUT, "the incident", || incident_count(tenant, incident) > failures_before);
    wait::until(TIMEOUT, "the error in the statistics", || errors() == errors_before + 1);
    assert_eq!(listed_errors(tenant, &[]), listed_before + 1);
    // An item is a call of the function, whereas the rule has made none.
    assert_eq!(Counts::read(tenant).usage, before.usage + u64::from(tenant.way == Way::MapItem));
    assert_no_leak(tenant, &read_all(tenant));
}

fn failed_starts_hide_canaries(tenant: &Tenant<'_>) {
    let (records, failures) = (tenant.records().len(), incident_count(tenant, tenant.way.incident()));
    tenant.way.send(tenant, Role::Invoker, &input_of(tenant, Role::Invoker), Behavior::FailsToStart);
    tenant.await_records(records + tenant.way.attempts());
    await_end(tenant);
    wait::until(TIMEOUT, "the incident", || incident_count(tenant, tenant.way.incident()) > failures);
    if matches!(tenant.way, Way::Fire | Way::Feed | Way::Schedule) {
        assert_eq!(incident_count(tenant, ("rule", RULE)), 0, "the rule has run its action again");
    }
    assert_no_leak(tenant, &read_all(tenant));
    let last = tenant.records().pop().unwrap();
    assert!(last.to_string().contains("bad settings"), "{last}");
}

/// Calls `end` with the ID of the function's activation while that runs. Its caller must then get an answer.
fn while_running(tenant: &Tenant<'_>, end: impl FnOnce(&str)) {
    let started = || {
        let (logs, active) = (tenant.owner().get("/livelogs?tail=1000").json(), tenant.list("/active-activations"));
        let lines = logs["lines"].as_array().unwrap().iter();
        let lines = lines.filter(|line| line["text"].as_str().unwrap().contains(DURING_CALL));
        let mut ids = lines.filter_map(|line| line["activationId"].as_str());
        let is_running =
            |id: &&str| active.iter().any(|entry| entry["state"] == "running" && entry.to_string().contains(id));
        ids.find(is_running).map(str::to_owned).ok_or_else(|| json!(active))
    };
    let records = tenant.records().len();
    thread::scope(|scope| {
        let input = input_of(tenant, Role::Invoker);
        scope.spawn(move || tenant.way.send(tenant, Role::Invoker, &input, Behavior::NeverReturns));
        tenant.await_records(records + tenant.way.attempts() - 1);
        end(&wait::eventually(TIMEOUT, "the function to run", started));
    });
}

fn work_can_be_cancelled(tenant: &Tenant<'_>) {
    let (before, owner) = (Counts::read(tenant), tenant.owner());
    while_running(tenant, |id| {
        assert_no_leak(tenant, &read_all(tenant));
        if tenant.way == Way::MapItem {
            let map = tenant.list("/maps")[0]["id"].as_str().unwrap().to_owned();
            owner.post(&format!("/maps/{map}/cancel"), &json!({})).expect(200);
            assert_eq!(maps::wait_for_end(&owner, &map)["state"], "cancelled");
        } else {
            owner.post(&format!("/activations/{id}/cancel"), &json!({})).expect(200);
            let record = owner.record(id, TIMEOUT);
            assert_eq!(annotation(&record, "cancelled"), Some(&json!(true)), "{record}");
        }
    });
    await_end(tenant);
    // A cancelled run is a call, but no error.
    let (runs, errors) = (tenant.way.attempts() as u64, tenant.way.attempts() as u64 - 1);
    let (calls, usage) = (before.calls + runs, before.usage + runs);
    Counts { calls, usage, errors: before.errors + errors, listed_errors: before.listed_errors + errors }
        .expect(tenant);
}

fn failed_jobs_are_found_and_run_again(tenant: &Tenant<'_>) {
    let (way, owner, before) = (tenant.way, tenant.owner(), tenant.records().len());
    let mut input = input_of(tenant, Role::Invoker);
    input["customer"] = "cus_acme".into();
    way.send(tenant, Role::Invoker, &input, Behavior::Throws);
    let failed = tenant.await_records(before + way.attempts()).len();
    await_end(tenant);
    if !way.leaves_dead_letter() {
        return assert_eq!(tenant.list("/dead-letters"), [Value::Null; 0]);
    }
    let [letter]: [Value; 1] = tenant.list(&format!("/dead-letters?name={WORK}&search=cus_acme")).try_into().unwrap();
    let id = letter["activationId"].as_str().unwrap();
    let redriven = owner.post(&format!("/dead-letters/{id}/redrive"), &json!({})).activation_id();
    let again = tenant.await_records(failed + 1).pop().unwrap();
    assert_eq!(annotation(&again, "redriveOf"), Some(&json!(id)), "{again}");
    assert!(again.to_string().contains(DURING_CALL), "the function has not run: {again}");
    if way == Way::Retry {
        owner.post(&format!("/activations/{redriven}/retry"), &json!({})).expect(202);
        tenant.await_records(failed + 2);
    }
    await_end(tenant);
}

/// The function has OpenWhisk's web rules, as if `wsk` had created it.
fn exceptions_are_failures_for_visitors(tenant: &Tenant<'_>) {
    let (records, input) = (tenant.records().len(), input_of(tenant, Role::Invoker));
    let mut replies = vec![tenant.way.send(tenant, Role::Invoker, &input, Behavior::Throws)];
    let url = format!("//api/v1/web/{}/default/{}", tenant.name, tenant.way.web_action().unwrap());
    replies
        .extend([".http", ".text"].map(|extension| tenant.api(Role::Visitor).post(&(url.clone() + extension), &input)));
    tenant.await_records(records + replies.len());
    for reply in replies {
        assert_eq!(reply.status, 500, "{}", reply.text);
        assert!(!["refused", "canary", "Error", "main"].iter().any(|text| reply.text.contains(text)), "{}", reply.text);
    }
}

/// Without `final` and secrets, a caller with a key sets the variable, and nobody else sets it or the parameter.
fn outside_input_sets_nothing(tenant: &mut Tenant<'_>) {
    tenant.remove_protection();
    let records = tenant.records().len();
    let send = |name: &str| {
        let mut input = input_of(tenant, Role::Owner);
        input[name] = "sent".into();
        tenant.way.send(tenant, Role::Owner, &input, Behavior::Throws)
    };
    let expected = if tenant.way.is_open() {
        for name in ["VARIABLE", "parameter"] {
            let reply = send(name);
            assert_eq!(reply.status, 400, "{name}: {}", reply.text);
        }
        send("other");
        VARIABLE
    } else {
        send("VARIABLE");
        "sent"
    };
    tenant.await_records(records + tenant.way.attempts());
    await_end(tenant);
    assert_eq!(tenant.records().len(), records + tenant.way.attempts());
    assert_eq!(tenant.received().pop().unwrap().variable, expected);
}

fn purge_leaves_nothing(tenant: &Tenant<'_>) {
    let (node, name) = (tenant.node(), &tenant.name);
    let mut paths = Vec::new();
    while_running(tenant, |_| {
        paths = readers::paths(&tenant.owner());
        node.command(&["user", "delete", name, "--force"]);
        node.command(&["user", "purge", name, "--yes"]);
        for node in tenant.nodes {
            let pools = node.status()["containers"]["actions"].take();
            assert!(!pools.to_string().contains(&format!("\"{name}/")), "containers are left: {pools}");
        }
    });
    let created = node.try_command(&["user", "create", name]);
    assert_eq!(String::from_utf8_lossy(&created.stderr), "", "the new user inherits something");

    let successor = Api::new(node.address(), String::from_utf8_lossy(&created.stdout).trim());
    // The audit trail tells operators what has happened to the name.
    for path in paths.iter().filter(|path| *path != "/audit") {
        let reply = successor.get(path);
        let is_left = reply.status == 200
            && [&format!("\"{WORK}\""), DURING_CALL, "canary"].iter().any(|text| reply.text.contains(text));
        assert!(!is_left, "{path} shows the new user {}", reply.text);
    }
    for (path, total) in [("/activationstats", "/total/activations"), ("/usage", "/total/activations")] {
        assert_eq!(successor.get(path).expect(200).pointer(total), Some(&json!(0)), "{path}");
    }
}
