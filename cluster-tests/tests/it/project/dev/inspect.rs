//! `whisp dev --inspect`, with the debugger that comes with Node.js as the client.

use std::{fs, process::Command, thread, time::Duration};

use cluster_tests::{
    background::{Background, TIMEOUT},
    node::{Options, TestNode, program},
    proc,
};
use serde_json::json;

use super::developer::{Dev, Developer};

/// The line of the template's `console.log`.
const LINE: usize = 10;

#[test]
fn a_debugger_stops_at_a_breakpoint_reads_a_variable_and_resumes() {
    let developer = Developer::new("nodejs");
    let other = "        other:\n          function: actions/other.js\n";
    let manifest = format!("{}          limits: {{ timeout: 100 }}\n{other}", developer.read("manifest.yaml"));
    developer.save("manifest.yaml", &manifest);
    developer.save("actions/other.js", "function main() { return { url: require('inspector').url() ?? null }; }");
    for (arguments, problem) in [(&["--inspect"][..], "choose the action"), (&["--inspect", "nope"], "`nope` is not")] {
        let refusal = Developer::refusal(&mut developer.command(&[], arguments));
        assert!(refusal.contains(problem) && refusal.contains("hello/greet, hello/other"), "{refusal}");
    }

    let mut dev = developer.start(&["--inspect", "greet"]);
    let mut debugger = attach(&mut dev, "greet.js", LINE);
    assert_eq!(dev.invoke("hello/other", &json!({})), json!({ "url": null }));
    let listeners = listeners(&dev);
    assert!(listeners.len() >= 4 && listeners.iter().all(|it| it.starts_with("0100007F:")), "{listeners:?}");

    let source = developer.path("actions/greet.js").canonicalize().unwrap();
    let paused = stop_at_breakpoint(&dev, &mut debugger, "first", &format!("{}:{LINE}", source.display()));
    println!("a concurrent activation runs in another container, which then takes no activation from the debugger");
    assert_eq!(dev.greet("concurrent"), "Hello, concurrent!");
    dev.process.wait_for("without the debugger");
    // Outlasts the timeout in the manifest.
    thread::sleep(Duration::from_millis(200));
    resume(&mut dev, &mut debugger, &paused);
    let paused = stop_at_breakpoint(&dev, &mut debugger, "second", &format!("greet.js:{LINE}"));

    println!("saving resumes the paused activation, and the new code can be debugged, here as an ES module");
    let code = developer.read("actions/greet.js");
    let module = code.replace("function main", "export function main").replace("exports.main = main;", "");
    let module = module
        .replace("const { displayName } = require('../lib/names.js')", "import { displayName } from '../lib/names.js'");
    developer.save("actions/greet.js", &module);
    assert_eq!(dev.api().record(&paused, TIMEOUT)["response"]["success"], true);
    let mut debugger = attach(&mut dev, "greet.js", LINE);
    let paused = stop_at_breakpoint(&dev, &mut debugger, "module", &format!("{}:{LINE}", source.display()));
    resume(&mut dev, &mut debugger, &paused);

    println!("a caller without the secret cannot learn the inspector's URL");
    drop(debugger);
    assert_eq!(
        dev.invoke("hello/greet", &json!({ "__whisp_open_inspector": true }))["body"]["greeting"],
        "Hello, world!"
    );

    println!("a folder, whose action crashes");
    developer
        .client
        .write("hello/folder/index.js", format!("{code}exports.main = (args) => args.crash ? crash() : main(args);"));
    developer.save("manifest.yaml", &manifest.replace("actions/greet.js", "folder"));
    dev.process.wait_for("a debugger can attach");
    dev.api().post("/actions/hello/greet?blocking=true", &json!({ "crash": true })).expect(502);
    let mut debugger = attach(&mut dev, "index.js", LINE);
    let paused = stop_at_breakpoint(&dev, &mut debugger, "folder", &format!("hello/folder/index.js:{LINE}"));
    resume(&mut dev, &mut debugger, &paused);
}

#[test]
fn an_ordinary_node_opens_no_inspector() {
    let developer = Developer::new("nodejs");
    developer.client.write("whisp.toml", "[development]\nhost_network = true\ninspect = true\n");
    let refusal = developer.client.fails(2, &["start", "--config", "whisp.toml", "--api-addr", "127.0.0.1:0"]);
    assert!(refusal.contains("development.inspect: is allowed only in development mode"), "{refusal}");

    // The action has everything that `whisp dev --inspect` gives an action, and the variable that its node sets.
    let node = TestNode::start(program(), Options::default());
    let parameters = ["__WHISP_MAY_INSPECT", "__WHISP_INSPECT", "__WHISP_INSPECT_SECRET"];
    let parameters = parameters.map(|key| json!({ "key": key, "value": "true", "init": true }));
    let code =
        "function main() { return { url: require('inspector').url() ?? null, set: process.env.__WHISP_INSPECT }; }";
    let action = json!({ "exec": { "kind": "nodejs:default", "code": code }, "parameters": parameters });
    node.api().put("/actions/a", &action).expect(200);
    let invoked = node.api().post("/actions/a?blocking=true&result=true", &json!({ "__whisp_open_inspector": "true" }));
    assert_eq!(invoked.expect(200), json!({ "url": null, "set": "true" }));
}

/// Waits until the action's next inspector is open, attaches to it and sets a breakpoint.
fn attach(dev: &mut Dev, script: &str, line: usize) -> Background {
    dev.process.wait_for("a debugger can attach to hello/greet");
    let mut command = Command::new("node");
    command.args(["inspect", dev.row("Debugger")]).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    let mut debugger = Background::start(&mut command);
    debugger.wait_for("debug> ");
    // The prompt appears before the debugger knows the scripts; the answer to this comes after them.
    evaluate(&mut debugger, "6 * 7", "42");
    debugger.type_line(&format!("setBreakpoint('{script}', {line})"));
    debugger.wait_for(&format!(">{line:>2} "));
    debugger
}

/// Invokes the action, and returns the ID of the activation once it is paused at `place`.
fn stop_at_breakpoint(dev: &Dev, debugger: &mut Background, name: &str, place: &str) -> String {
    let id = dev.api().post("/actions/hello/greet", &json!({ "name": name })).activation_id();
    debugger.wait_for("break in ");
    debugger.wait_for(place);
    evaluate(debugger, "name.toUpperCase()", &format!("'{}'", name.to_uppercase()));
    id
}

fn evaluate(debugger: &mut Background, expression: &str, value: &str) {
    debugger.type_line(&format!("exec {expression}"));
    debugger.wait_for(value);
}

fn resume(dev: &mut Dev, debugger: &mut Background, id: &str) {
    debugger.type_line("cont");
    // The record follows the container's return to its pool.
    dev.process.wait_for(&format!("{id} success"));
}

/// The local addresses, as `/proc/net/tcp` has them, on which `whisp dev` and its descendants listen.
fn listeners(dev: &Dev) -> Vec<String> {
    let pids = dev.footprint().processes.into_iter().map(|process| process.pid).chain([dev.process.pid()]);
    let sockets: Vec<String> = pids.flat_map(proc::descriptors).collect();
    let tables = ["tcp", "tcp6"].map(|table| fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default());
    let rows = tables.iter().flat_map(|table| table.lines()).map(|row| row.split_whitespace().collect::<Vec<_>>());
    let listening = rows.filter(|row| row[3] == "0A" && sockets.contains(&format!("socket:[{}]", row[9])));
    listening.map(|row| row[1].to_owned()).collect()
}
