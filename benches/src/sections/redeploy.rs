//! The disk space after many one-line deployments of an app with large dependencies, against that after the first.

use std::{fs, path::Path, process::Command};

use anyhow::ensure;

use super::{Bench, deploy::run};
use crate::{
    http::Client,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const PACKAGE: &str = r#"{"scripts": {"start": "node server.js"},
  "dependencies": {"express": "4.21.2", "rxjs": "7.8.1", "typescript": "5.7.3"}}"#;
const MIB: f64 = (1 << 20) as f64;

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let deployments = bench.rounds(50, 5);
    let mut section = Section::new("redeploy", format!("{deployments} deployments with 30 MB of dependencies"));
    let Some(node) = bench.start("redeploy", Setup::new(Backend::Process)).await? else { return Ok(section) };
    let project = bench.folder.join("redeploy-project");
    fs::create_dir(&project)?;
    fs::write(project.join("package.json"), PACKAGE)?;
    run(Command::new("npm").args(["install", "--package-lock-only", "--no-audit"]).current_dir(&project))?;

    // The empty node's files would flatter the ratio.
    let empty = node.disk_bytes()?;
    deploy(&node, &project, 1).await?;
    let first = node.disk_bytes()?.saturating_sub(empty) as f64;
    for number in 2..=deployments {
        deploy(&node, &project, number).await?;
    }
    let all = node.disk_bytes()?.saturating_sub(empty) as f64;
    node.stop()?;

    section.add_fact("the empty node's data directory", empty as f64 / MIB, "MB");
    section.add_fact("added by the first deployment", first / MIB, "MB");
    section.add_fact("added by all deployments", all / MIB, "MB");
    section.budgets.push(Budget::at_most("disk after all deployments against the first", all / first, 1.5, "x"));
    Ok(section)
}

async fn deploy(node: &Whisp, project: &Path, number: u32) -> anyhow::Result<()> {
    let server = format!("require('express')().get('/', (_, out) => out.send('{number}')).listen(process.env.PORT)\n");
    fs::write(project.join("server.js"), server)?;
    run(node.client().args(["app", "deploy", "shop"]).arg(project))?;
    let mut client = Client::open(&node.address()).await?;
    let response = client.call(b"GET / HTTP/1.1\r\nHost: shop.localhost\r\n\r\n").await?;
    let page = String::from_utf8_lossy(response.body);
    ensure!(page == number.to_string(), "version {number} answered {} {page}", response.status);
    Ok(())
}
