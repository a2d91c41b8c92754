//! The jobs of a build, one after another, in temporary directories instead of sandboxes.

use std::{
    fs,
    io::{self, Cursor, Read, Seek, Write},
    os::unix::fs::symlink,
};

use protocol::{
    ByteSize,
    app::{App, Form, StaticFiles},
};
use whisp_plan::{BuildPlan, BuildStep, InstallPhase, StepOperation};
use zip::{ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::{
    archive::{self, Format, Limits},
    inputs::Inputs,
    *,
};

const MAX_OUTPUT: ByteSize = ByteSize::mib(1);
const INSTALL: &str = "mkdir -p lib/a lib/dev && for name in a/x a.js dev/x patched; do echo 1 > lib/$name; done";

fn source() -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for name in ["deps/list", "deps/other", "main"] {
        zip.start_file(name, SimpleFileOptions::DEFAULT).unwrap();
        zip.write_all(name.as_bytes()).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

fn work(install: &str, build: &str) -> Box<Work> {
    let install =
        InstallPhase { inputs: vec!["./deps/list".into(), "absent".into()], steps: vec![BuildStep::run(install, "")] };
    let plan = BuildPlan { install, build: vec![BuildStep::run(build, "")], ..BuildPlan::default() };
    Box::new(Work { source: SourceForm::Archive, plan, environment: StepEnvironment::default(), large_files: None })
}

/// Runs `request` in a new workspace, which has the files of `installation`.
fn run(request: JobRequest, installation: Option<&[u8]>) -> io::Result<Vec<u8>> {
    let folder = tempfile::tempdir()?;
    let [project, home, launchers] = ["project", "home", "launchers"].map(|name| folder.path().join(name));
    fs::create_dir(&project)?;
    if let Some(tar) = installation {
        archive::unpack(Format::TarGz, Cursor::new(tar), &project, Limits::default()).unwrap();
    }
    let (mut file, mut result) = (tempfile::tempfile()?, Vec::new());
    Workspace { project, home, launchers }.run(request, &source(), &mut file)?;
    file.rewind()?;
    file.read_to_end(&mut result)?;
    Ok(result)
}

struct Layered {
    code: Vec<u8>,
    layer: Option<Vec<u8>>,
    omitted: Option<String>,
}

fn layered(work: Box<Work>) -> Layered {
    let installation = run(JobRequest::Install(work.clone()), None).unwrap();
    let mut code = run(JobRequest::Build { work, max_output: MAX_OUTPUT }, Some(&installation)).unwrap();
    let (length, selection) = LayerSelection::split(&code).unwrap();
    code.truncate(length);
    let omitted = selection.as_ref().and_then(LayerSelection::digest);
    let pack =
        |selection| run(JobRequest::PackLayer { selection, max_output: MAX_OUTPUT }, Some(&installation)).unwrap();
    Layered { code, layer: selection.map(pack), omitted }
}

fn whole(work: Box<Work>) -> io::Result<Vec<u8>> {
    run(JobRequest::InstallAndBuild { work, max_output: MAX_OUTPUT }, None)
}

/// The files of `zip` other than the source entry.
fn names(zip: &[u8]) -> String {
    let zip = ZipArchive::new(Cursor::new(zip)).unwrap();
    let names = zip.file_names().flatten().map(String::from);
    names.filter(|name| !name.ends_with('/') && name != SOURCE_ENTRY).collect::<Vec<_>>().join(" ")
}

fn content(zip: &[u8], name: &str) -> String {
    io::read_to_string(ZipArchive::new(Cursor::new(zip)).unwrap().by_name(name).unwrap()).unwrap()
}

#[test]
fn the_layer_has_the_installed_files_that_the_build_left_alone() {
    let build = "rm -r lib/dev && echo 2 > lib/patched && touch lib/a/generated";
    let Layered { code, layer, omitted } = layered(work(INSTALL, build));
    assert_eq!(names(layer.as_ref().unwrap()), "lib/a/x lib/a.js");
    assert_eq!(names(&code), "deps/list deps/other lib/a/generated lib/patched main");
    assert_eq!(source_in(&code, source().len()), Some(&source()[..]));

    let again = layered(work(INSTALL, &format!("{build} && touch more")));
    assert!(omitted.is_some() && again.omitted == omitted && again.layer == layer);
    assert_ne!(layered(work(INSTALL, "rm lib/a.js")).omitted, omitted);
    assert_eq!(layered(work(INSTALL, "touch lib/a/generated")).omitted, None);
    assert_eq!(layered(work(INSTALL, "find lib -type f -delete")).layer, None);
}

#[test]
fn the_cache_reaches_the_build_and_no_output() {
    let work = work("touch installed && echo tool > $WHISP_CACHE/tool", "cp $WHISP_CACHE/tool made");
    assert_eq!(names(&whole(work.clone()).unwrap()), "deps/list deps/other installed made main");
    let Layered { code, layer, omitted } = layered(work);
    assert_eq!([names(&code), names(&layer.unwrap())], ["deps/list deps/other made main", "installed"]);
    assert!(omitted.is_some(), "the layer cannot replace the installation");
}

#[test]
fn served_files_are_code() {
    let mut work = work(INSTALL, ":");
    let files = Some(StaticFiles { dir: "./lib/a/".to_owned(), fallback: None });
    work.plan.app = Some(App { files, ..App::new(Form::Server) });
    assert_eq!(names(&layered(work).code), "deps/list deps/other lib/a/x main");
}

#[test]
fn an_installation_sees_only_its_inputs_and_cannot_replace_them() {
    let output = whole(work("echo $(find . -type f) > seen && echo changed > deps/list", ":")).unwrap();
    assert_eq!([content(&output, "seen"), content(&output, "deps/list")], ["./deps/list\n", "deps/list"]);
}

#[test]
fn the_digest_of_inputs_follows_links_and_ignores_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    fs::create_dir(root.join("deps")).unwrap();
    symlink("../real", root.join("deps/list")).unwrap();
    symlink("cycle", root.join("deps/cycle")).unwrap();
    let digest_with = |name: &str, text: &str| {
        fs::write(root.join(name), text).unwrap();
        Inputs::find(root, &["deps".into(), "lock".into()]).unwrap().digest().unwrap()
    };
    let first = digest_with("real", "1");
    assert_eq!(digest_with("main", "1"), first);
    assert_ne!(digest_with("real", "2"), first);
    assert_eq!(digest_with("real", "1"), first);
    assert_ne!(digest_with("lock", ""), first);
}

#[test]
fn the_user_replaces_the_plans_variables_but_not_the_directories() {
    let mut work = work(":", "echo $A $B ${C#$PWD/} ${HOME##*/} > seen");
    let variables = |pairs: &[(&str, &str)]| pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    work.plan.build_env = variables(&[("A", "plan"), ("B", "plan"), ("C", "$WHISP_CACHE/go")]);
    work.environment.user_variables = variables(&[("B", "$HOME"), ("HOME", "/elsewhere")]);
    assert_eq!(content(&whole(work).unwrap(), "seen"), "plan $HOME .whisp-cache/go home\n");
}

#[test]
fn steps_change_files_and_name_their_failures() {
    let with = |operations: Vec<StepOperation>| {
        let mut work = work(INSTALL, ":");
        work.plan.build = operations.into_iter().map(|operation| BuildStep::new(operation, "")).collect();
        whole(work).map(|zip| names(&zip)).unwrap_or_else(|error| error.to_string())
    };
    let operations = vec![
        StepOperation::Write { path: "bin/make".into(), text: "#!/bin/sh\ntouch made".into(), executable: true },
        StepOperation::Run { command: "../../bin/make".into(), dir: "lib/a".into(), env: [].into() },
        StepOperation::Remove { paths: vec!["lib/a/x".into(), "main/absent".into()] },
        StepOperation::KeepOnly { paths: vec!["lib/a".into(), "main".into()] },
    ];
    assert_eq!(with(operations), "lib/a/made main");
    for (operation, cause) in [
        (BuildStep::run("true\nexit 7", "").operation, "`true ...` failed with exit code 7"),
        (StepOperation::Expect { path: "dist".into(), message: "no dist".into() }, "no dist"),
        (StepOperation::Remove { paths: vec!["lib/../../home".into()] }, "`lib/../../home` is outside of the project"),
    ] {
        assert_eq!(with(vec![operation]), cause);
    }
}
