//! The checks on every supported version of Node.js and Python.

use std::path::PathBuf;

use super::{Runtime, nodejs, python, python_layouts};
use crate::support::Fixture;

const NODEJS: [&str; 5] = ["20", "21", "22", "23", "24"];
const PYTHON: [&str; 6] = ["3.9", "3.10", "3.11", "3.12", "3.13", "3.14"];

#[tokio::test]
async fn every_pinned_interpreter_passes() {
    let Some(root) = std::env::var_os("WHISP_TEST_INTERPRETERS").map(PathBuf::from).filter(|root| root.is_dir()) else {
        return whisp_testkit::skip("the pinned interpreters are missing; `./dev test --full` installs them on x86-64");
    };
    for (language, version) in NODEJS.map(|v| ("nodejs", v)).into_iter().chain(PYTHON.map(|v| ("python", v))) {
        let fixture = Fixture::with(|config| {
            config.search_path = root.join(format!("{language}-{version}/bin")).into();
            config.pyenv_root = None;
        })
        .await;
        let kind = format!("{language}:{version}");
        println!("checking {kind}");
        let runtime = Runtime::new(&fixture, &kind);
        if language == "nodejs" {
            crate::suite::run_all(&crate::nodejs::subject(&fixture)).await;
            nodejs::check_all(&runtime).await;
        } else {
            crate::suite::run_all(&crate::suite::Subject { kind: &kind, ..crate::python::subject(&fixture) }).await;
            python::check_all(&runtime).await;
            python_layouts::check_all(&runtime).await;
        }
        fixture.stop().await;
    }
}
