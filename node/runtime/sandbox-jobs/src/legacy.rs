//! `whisp run-build`, which only a node of release 0.3.0 calls. Between an upgrade of the binary and its restart, that
//! node starts this program with its own build scripts.

use std::{
    fs, io,
    process::{Command, ExitCode, Stdio},
};

use protocol::ByteSize;

use crate::{
    SourceForm, Workspace,
    run::{read_stdin, result_file},
};

const PLAN_FILE: &str = "/tmp/plan.json";

/// `whisp run-build SOURCE MAX_BYTES PROGRAM [ARGUMENT…]`. Stdin has a plan on one line, then the source. The program
/// gets the plan's file as its last argument, and descriptor 3, which must be seekable, gets the zip.
pub fn main(arguments: &[String]) -> ExitCode {
    let parsed = || {
        let [form, max_bytes, program, arguments @ ..] = arguments else { return None };
        let form = match form.as_str() {
            "archive" => Some(SourceForm::Archive),
            "text" => Some(SourceForm::File("index.ts".to_owned())),
            "mounted" => None,
            _ => return None,
        };
        Some((form, ByteSize(max_bytes.parse().ok()?), program, arguments))
    };
    let Some((form, max_output, program, arguments)) = parsed() else {
        eprintln!("usage: whisp run-build archive|text|mounted MAX_BYTES PROGRAM [ARGUMENT...] < INPUT 3> ZIP");
        return ExitCode::from(2);
    };
    run(form, max_output, Command::new(program).args(arguments)).unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}

fn run(form: Option<SourceForm>, max_output: ByteSize, script: &mut Command) -> io::Result<ExitCode> {
    let mut result = result_file()?;
    let (plan, source) = read_stdin()?;
    fs::write(PLAN_FILE, plan)?;
    let workspace = Workspace::of_sandbox();
    let root = &workspace.project;
    fs::create_dir_all(root)?;
    if let Some(form) = form {
        workspace.unpack(&form, &source)?;
    }
    // The script has explained its own failure.
    if !script.arg(PLAN_FILE).current_dir(root).env("PWD", root).stdin(Stdio::null()).status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    workspace.zip(&workspace.storable()?, Some(&source), &mut result, max_output)?;
    Ok(ExitCode::SUCCESS)
}
