//! Waking Next.js and Django, each with a page that is rendered per request. Downloads packages.

use std::{
    fs,
    net::SocketAddr,
    process::{Command, Stdio},
};

use anyhow::Context;

use super::{Subject, compare, start_node};
use crate::{
    floor::{Interpreter, Runtime},
    process::clean_command,
    report::Section,
    sections::{Bench, deploy::run},
    whisp::Whisp,
};

const DJANGO_REQUIREMENTS: &str = "django==5.2.20\ngunicorn==23.0.0\n";
const NEXT_FILES: [(&str, &str); 3] = [
    ("package.json", r#"{"dependencies": {"next": "15.5.31", "react": "19.1.0", "react-dom": "19.1.0"}}"#),
    // Unlike `.next`, this folder is uploaded, so one build serves both sides.
    ("next.config.js", "module.exports = { distDir: 'built' };"),
    // The pages router builds faster than the app router.
    ("pages/index.js", "export const getServerSideProps = () => ({ props: {} });\nexport default () => <p>Hello</p>;"),
];
const NEXT: &str = "node_modules/.bin/next";

pub(in crate::sections) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(9, 1);
    let mut section = Section::new("wake-frameworks", format!("Django and Next.js, medians of {rounds} starts"));
    let node = start_node(bench).await?;
    django(bench, node.as_ref(), rounds, &mut section).await.context("Django")?;
    next(bench, node.as_ref(), rounds, &mut section).await.context("Next.js")?;
    node.map(Whisp::stop).transpose()?;
    Ok(section)
}

async fn django(bench: &Bench, node: Option<&Whisp>, rounds: u32, section: &mut Section) -> anyhow::Result<()> {
    let python = Interpreter::find(Runtime::Python, &bench.folder)?;
    let (project, environment) = (bench.folder.join("django"), bench.folder.join("django-venv"));
    fs::create_dir(&project)?;
    fs::write(project.join("requirements.txt"), DJANGO_REQUIREMENTS)?;
    run(Command::new(&python.program).args(["-m", "venv"]).arg(&environment))?;
    run(Command::new(environment.join("bin/pip")).arg("install").args(DJANGO_REQUIREMENTS.lines()))?;
    run(Command::new(environment.join("bin/django-admin")).args(["startproject", "shop"]).arg(&project))?;
    if let Some(node) = node {
        run(node
            .client()
            .args(["app", "deploy", "django", "--temporary-data", "--kind", &python.kind()])
            .arg(&project))?;
    }
    let command = &|address: SocketAddr| {
        let mut command = clean_command(environment.join("bin/gunicorn"), &project);
        command.args(["--bind", &address.to_string(), "--threads", "32", "--log-level", "error", "shop.wsgi"]);
        command
    };
    compare(node, &Subject { app: "django", label: "Django", command, rounds }, section).await
}

async fn next(bench: &Bench, node: Option<&Whisp>, rounds: u32, section: &mut Section) -> anyhow::Result<()> {
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    let project = bench.folder.join("next");
    fs::create_dir_all(project.join("pages"))?;
    NEXT_FILES.iter().try_for_each(|(name, content)| fs::write(project.join(name), content))?;
    let next = |arguments: &[&str]| {
        let mut command = clean_command(&nodejs.program, &project);
        command.arg(NEXT).args(arguments).env("NEXT_TELEMETRY_DISABLED", "1").stdout(Stdio::null());
        command
    };
    run(Command::new("npm").args(["install", "--no-audit", "--prefer-offline"]).current_dir(&project))?;
    run(&mut next(&["build", "--no-lint"]))?;
    fs::remove_dir_all(project.join("built/cache"))?;
    if let Some(node) = node {
        let options = ["--kind", &nodejs.kind(), "--build", "true", "--command", "next start"];
        run(node.client().args(["app", "deploy", "next"]).args(options).arg(&project))?;
    }
    let command =
        &|address: SocketAddr| next(&["start", "-H", &address.ip().to_string(), "-p", &address.port().to_string()]);
    compare(node, &Subject { app: "next", label: "Next.js", command, rounds }, section).await
}
