//! The scripts in `examples/`. Each must print exactly what its README shows. `clients/serverless.rs` deploys the Serverless
//! Framework example.

use std::{fs, process::Command};

use whisp_testkit::skip;

use crate::clients::{User, examples, stdout};

#[test]
fn the_sequence_example_prints_what_its_readme_shows() {
    check("sequence");
}

#[test]
fn the_trigger_example_prints_what_its_readme_shows() {
    check("trigger");
}

#[test]
fn the_conductor_example_prints_what_its_readme_shows() {
    check("conductor");
}

#[test]
fn the_web_form_example_prints_what_its_readme_shows() {
    check("web-form");
}

#[test]
fn the_api_example_prints_what_its_readme_shows() {
    check("api");
}

#[test]
fn an_example_stops_with_the_api_error_when_the_key_is_wrong() {
    let Some(user) = start() else { return };
    let output = script(&user, "sequence")
        .env("WHISP_AUTH", "ffffffff-0000-4000-8000-000000000000:wrong")
        .output()
        .expect("the script is executable");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("status 401") && stderr.contains("The supplied authentication is invalid"), "{stderr}");
    assert_eq!(stderr.matches("failed with status").count(), 1, "it stops at the first failure: {stderr}");
}

fn check(example: &str) {
    let Some(user) = start() else { return };
    let readme = fs::read_to_string(examples().join(example).join("README.md")).expect("the example has a README");
    let (_, transcript) = readme.split_once(&format!("$ examples/{example}/run.sh\n")).expect("it shows the command");
    let (transcript, _) = transcript.split_once("```").expect("the code block ends");
    // The README shows the address and the namespace of `./dev run`.
    let expected = transcript.replace("http://127.0.0.1:3233", &user.host()).replace("/guest/", "/tester/");

    assert_eq!(stdout(&mut script(&user, example)), expected);
    assert_eq!(stdout(&mut script(&user, example)), expected, "a second run replaces the entities of the first");
}

fn start() -> Option<User> {
    for tool in ["curl", "jq"] {
        if let Err(error) = Command::new(tool).arg("--version").output() {
            skip(format!("the examples need {tool}: {error}"));
            return None;
        }
    }
    Some(User::start())
}

fn script(user: &User, example: &str) -> Command {
    let mut command = user.command(examples().join(example).join("run.sh"));
    command.env("WHISP_HOST", user.host()).env("WHISP_AUTH", user.node.key());
    command
}
