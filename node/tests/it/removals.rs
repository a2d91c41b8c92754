//! Every route and command that removes or replaces something names its check, or its reason for having none.
//!
//! A new route or command fails these tests until it has a row. If it can end work or lose data that its caller has not
//! named, give it the check of dependents (`node/src/dependents.rs`).

use std::{collections::BTreeSet, fmt::Debug, fs, path::Path};

use whisp_public_api::routes::{
    ApiRoute, IngressRoute, NamespaceRoute, NodeRoute, RouteTable, SignInRoute, StateRoute,
};

use self::Guard::{Checked, CheckedFor, Harmless, Own, Unchecked};

#[derive(Debug, Clone, Copy)]
enum Guard {
    /// It removes and replaces nothing.
    Harmless,
    /// A command that runs the check of dependents, and so has `--dry-run` and `--force`.
    Checked,
    /// A route that never refuses, as in OpenWhisk. This command runs the check before it calls the route.
    CheckedFor(&'static str),
    /// It has this other check.
    Own(&'static str),
    /// It has no check, for this reason.
    Unchecked(&'static str),
}

/// A guard, and the names that have it, separated by commas.
type Rows = &'static [(Guard, &'static str)];

const NAMED: Guard = Unchecked("it ends only the work or data that its caller names, and nothing depends on that");
const IN_PLACE: Guard = Unchecked("it updates in place, and waiting work continues with the new version");
const SETTING: Guard = Unchecked("it changes a setting that can be set again, and ends no work");
const ACCESS: Guard = Unchecked("withdrawing access must always be possible");
const LOCAL: Guard = Unchecked("it changes only this machine's choice of host and key");
const CACHE: Guard = Unchecked("it removes a copy that the node can fetch again");
const APPS_START: Guard = Own("the apps that use the value must start with it");
const USED_SECRET: Guard = Own("the node refuses while anything uses the secret");
const RECORDS: Guard = Own("a dry run counts the records, a terminal asks, and Ctrl-C stops the deletion");
const PURGE: Guard = Own("the namespace must have no user, and what it has left is listed and confirmed");
const QUORUM: Guard = Own("the cluster must keep its quorums and copies");
const ROLLOUT: Guard = Own("the new version must start, and the previous one serves until then");

const COMMANDS: Rows = &[
    (Checked, "deploy, undeploy, app delete, action delete, action history, package delete, package bind"),
    (Checked, "trigger delete, rule delete, api delete, secret delete, user delete"),
    (IN_PLACE, "action update, action rollback, action canary set, action canary promote, action canary abort"),
    (IN_PLACE, "action restart, package update, rule update, api create"),
    (Own("a feed refuses the updates that would lose its position"), "trigger update"),
    (Own("it deploys through the checks of `deploy`"), "dev"),
    (Own("it refuses if the deployment changed anything else, and it deletes nothing"), "rollback"),
    (ROLLOUT, "app deploy, app rollback, app restart, app abort, app env set, app env unset"),
    (APPS_START, "secret set, secret import"),
    (RECORDS, "activation delete, user delete-records"),
    (PURGE, "user purge"),
    (QUORUM, "node remove, node drain"),
    (Own("it needs an empty data directory"), "cluster restore"),
    (Own("every node must support the level, and it asks for confirmation"), "cluster finalize"),
    (Own("it refuses to overwrite files"), "init, export, cluster backup, cluster backup-key"),
    (NAMED, "activation cancel, app cancel, map cancel, map delete, dlq purge, state put, state delete"),
    (NAMED, "namespace uploads, notify dismiss"),
    (Unchecked("it runs the work again, which keeps its input"), "dlq redrive, map rerun, activation retry"),
    (SETTING, "app scale, app access, app host remove, app schedule set, app schedule remove, schedule pause"),
    (SETTING, "rule disable, notify add, notify remove, cluster notify add, cluster notify remove"),
    (SETTING, "limits set, limits delete, limits quota, limits enforce, tls renew"),
    (ACCESS, "user block, user rotate, user create, key revoke, api key revoke, admin-token revoke, token rotate"),
    (ACCESS, "logout, domain revoke, domain release"),
    (LOCAL, "login, context add, context use, context remove, property set, property unset"),
    (Own("it waits until nothing uses the toolchain"), "toolchain remove"),
    (CACHE, "image remove, image pull, runtimes install"),
    (Harmless, "action create, action invoke, action map, action stream, action get, action list, action canary show"),
    (Harmless, "activation list, activation get, activation logs, activation result, activation poll"),
    (Harmless, "activation active, activation delayed, package create, package get, package list, package refresh"),
    (Harmless, "trigger create, trigger fire, trigger get, trigger list, rule create, rule enable, rule status"),
    (Harmless, "rule get, rule list, dlq list, dlq show, api get, api list, api key create, api key list, api usage"),
    (Harmless, "api logs, namespace list, namespace get, property get, list, logs, lookup, stats, whoami, audit"),
    (Harmless, "app list, app get, app logs, app run, app tasks, app attach, app versions, app env list"),
    (Harmless, "app host list, app host add, app schedule list, schedule list, schedule run, schedule resume"),
    (Harmless, "secret list, notify list, notify test, notify incidents, state get, state list, state usage"),
    (Harmless, "map start, map list, map status, map results, key create, key list, context list"),
    (Harmless, "start, setup, status, doctor, usage, completions, man, schema, user get, user whois, user list"),
    (Harmless, "user unblock, limits get, domain grant, domain list, domain hosts, node list, node can-stop"),
    (Harmless, "node undrain, cluster verify, cluster audit, cluster notify list, cluster notify test"),
    (Harmless, "admin-token create, admin-token list, tls ca, runtimes list, toolchain list, toolchain install"),
    (Harmless, "image list"),
];

/// The routes with another method than `GET`, `HEAD` and `OPTIONS`.
const ROUTES: Rows = &[
    (CheckedFor("action delete"), "DeleteAction"),
    (CheckedFor("action history"), "DeleteVersions"),
    (CheckedFor("package delete"), "DeletePackage"),
    (CheckedFor("trigger delete"), "DeleteTrigger"),
    (CheckedFor("rule delete"), "DeleteRule"),
    (CheckedFor("api delete"), "DeleteApi"),
    (CheckedFor("deploy"), "PutAction, PutPackage, PutTrigger, PutRule, CreateApi"),
    (USED_SECRET, "DeleteSecret"),
    (APPS_START, "PutSecret"),
    (ROLLOUT, "StartRollout, CancelRollout"),
    (RECORDS, "DeleteRecords"),
    (IN_PLACE, "RollBack, SetCanary, EndCanary, RestartFunction"),
    (NAMED, "CancelActivation, CancelDelayedCalls, PurgeDeadLetters, PurgeDeadLetter, DeleteMap, CancelMap"),
    (NAMED, "DelayCall, CancelKeyedCall"),
    (NAMED, "DiscardUploads, DismissIncidents, DeleteMatching, PutValue, Increment, DeleteValue, WriteBatch"),
    (Unchecked("it runs the work again, which keeps its input"), "RedriveDeadLetter, RerunMap, RetryActivation"),
    (SETTING, "SetRuleStatus, ControlSchedule, PutAppSchedule, DeleteAppSchedule, AddTarget, RemoveTarget"),
    (SETTING, "SetIngress, SetScale, BindHost, UnbindHost"),
    (ACCESS, "RevokeApiKey, SetApiSharing, RevokeKey, SignOut"),
    (Harmless, "InvokeAction, FireTrigger, CreateMap, UploadMapInputs, StartMap, SubmitTask"),
    (Harmless, "CallWebAction, CallWebActionPath, ReceiveWebhook, FindDependents, CheckFunction, TryApps"),
    (Harmless, "ProbeVersion, FindMissingChunks, PutChunk, TestTarget, IssueApiKey, CreateKey"),
    (Own("only the holder of a lock can renew or release it"), "TakeDeploymentLock, ReleaseDeploymentLock"),
    (Unchecked("it changes only the record that `whisp rollback` reads"), "PutLastDeployment, DeleteLastDeployment"),
    (Harmless, "BeginCodeFlow, BeginDeviceFlow, SignIn"),
];

/// The admin routes that take a `POST`.
const ADMIN_ROUTES: Rows = &[
    (CheckedFor("user delete"), "/users/delete"),
    (PURGE, "/users/purge"),
    (RECORDS, "/records/delete"),
    (QUORUM, "/nodes/remove, /nodes/drain"),
    (Own("every node must support the level"), "/cluster/finalize"),
    (ACCESS, "/users/create, /users/block, /users/rotate, /admin-tokens/revoke, /token/rotate"),
    (ACCESS, "/domains/revoke, /domains/release"),
    (SETTING, "/limits/set, /limits/delete, /quotas/set, /quotas/delete, THROTTLING_PATH, /tls/renew"),
    (SETTING, "/notifications/add, /notifications/remove"),
    (Own("it waits until nothing uses the toolchain"), "/toolchains/remove"),
    (CACHE, "/images/remove, /images/pull"),
    (Harmless, "/users/get, /users/whois, /users/list, /limits/get, /cluster/verify, /backup, /notifications/test"),
    (Harmless, "/admin-tokens/create, /domains/grant, /toolchains/install"),
];

fn names(rows: Rows) -> impl Iterator<Item = (Guard, &'static str)> {
    rows.iter().flat_map(|(guard, names)| names.split(", ").map(|name| (*guard, name)))
}

#[track_caller]
fn assert_classified(rows: Rows, existing: &BTreeSet<String>) {
    let mut listed = BTreeSet::new();
    for (guard, name) in names(rows) {
        assert!(listed.insert(name.to_owned()), "{name} has two rows");
        match guard {
            CheckedFor(command) => {
                let is_checked = names(COMMANDS).any(|(guard, name)| matches!(guard, Checked) && name == command);
                assert!(is_checked, "{name} relies on `{command}`, which has no check");
            }
            Own(text) | Unchecked(text) => assert!(!text.is_empty(), "{name} needs a reason"),
            Harmless | Checked => {}
        }
    }
    let (new, gone) = (Vec::from_iter(existing.difference(&listed)), Vec::from_iter(listed.difference(existing)));
    assert!(new.is_empty() && gone.is_empty(), "these need a row: {new:?}; these no longer exist: {gone:?}");
}

fn leaves(command: &clap::Command, path: &str) -> Vec<(String, clap::Command)> {
    let below = |child: &clap::Command| {
        let path = format!("{path} {}", child.get_name()).trim_start().to_owned();
        if child.has_subcommands() { leaves(child, &path) } else { vec![(path, child.clone())] }
    };
    command.get_subcommands().filter(|child| !child.is_hide_set()).flat_map(below).collect()
}

#[test]
fn every_command_names_its_check() {
    let commands = leaves(&whisp_cli::grammar("whisp"), "");
    assert_classified(COMMANDS, &commands.iter().map(|(path, _)| path.clone()).collect());
    for (path, command) in &commands {
        if names(COMMANDS).any(|(guard, name)| matches!(guard, Checked) && name == path) {
            let has = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
            assert!(has("dry-run") && has("force"), "`{path}` needs --dry-run and --force");
        }
    }
}

#[test]
fn every_route_names_its_check() {
    fn writes<R: RouteTable + Debug>() -> impl Iterator<Item = String> {
        let is_write = |method: &&str| !["GET", "HEAD", "OPTIONS"].contains(method);
        R::all().filter(move |route| route.spec().methods.iter().any(is_write)).map(|route| format!("{route:?}"))
    }
    let of_users = writes::<NamespaceRoute>().chain(writes::<StateRoute>()).chain(writes::<IngressRoute>());
    let others = writes::<SignInRoute>().chain(writes::<NodeRoute>()).chain(writes::<ApiRoute>());
    assert_classified(ROUTES, &of_users.chain(others).collect());
}

/// The admin API has no table, so this reads the calls that register its routes.
#[test]
fn every_admin_route_names_its_check() {
    fn sources(folder: &Path) -> String {
        let read = |path: &Path| if path.is_dir() { sources(path) } else { fs::read_to_string(path).unwrap() };
        fs::read_dir(folder).unwrap().map(|entry| read(&entry.unwrap().path())).collect()
    }
    let sources = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/admin"));
    let routes = sources.split(".route(").skip(1).map(|call| call.split_once(',').unwrap());
    let writes = routes.filter(|(_, handler)| !handler.trim_start().starts_with("get()"));
    let writes = writes.map(|(path, _)| path.trim().trim_matches('"').to_owned());
    assert_classified(ADMIN_ROUTES, &writes.collect());
}
