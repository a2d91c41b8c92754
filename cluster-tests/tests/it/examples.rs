//! The commands in the READMEs of `examples/` must print what those show. `clients/serverless.rs` deploys the Serverless
//! Framework example.

use std::fs;

use crate::{
    clients::{User, examples},
    tutorial::reader,
};

#[test]
fn the_hello_example_prints_what_its_readme_shows() {
    check("hello");
}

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
fn the_canary_example_prints_what_its_readme_shows() {
    check("canary");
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
fn the_streaming_example_prints_what_its_readme_shows() {
    check("streaming");
}

#[test]
fn the_exports_example_prints_what_its_readme_shows() {
    check("exports");
}

#[test]
fn the_min_warm_example_prints_what_its_readme_shows() {
    check("min-warm");
}

#[test]
fn the_retries_example_prints_what_its_readme_shows() {
    check("retries");
}

fn check(example: &str) {
    let Some(mut reader) = reader() else { return };
    let (user, directory) = (User::start(), examples().join(example));
    reader.set_variable("PWD", directory.display());
    reader.set_variable("WHISK_APIHOST", user.host());
    reader.set_variable("WHISK_AUTH", user.node.key());
    // The README shows the address and the namespace of `./dev run`.
    reader.replace("http://127.0.0.1:3233", user.host());
    reader.replace("guest", "tester");
    let readme = fs::read_to_string(directory.join("README.md")).expect("the example has a README");
    assert!(reader.follow(&readme) >= 2, "the README deploys the example and uses it");

    reader.follow("```console\n$ whisp undeploy\n...\n```");
    user.assert_namespace_is_empty();
}
