//! Cold starts of a cached OCI image on the process backend, against Docker starting the same files.

use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use whisp_testkit::{oci, registry::Registry};

use super::Bench;
use crate::{
    docker::{Engine, Image, RawContainer, SOCKET, engine_version},
    floor::Runtime,
    load::histogram,
    process::find_program,
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

const KIND: &str = "nodejs:20";
const REPOSITORY: &str = "openwhisk/action-nodejs-v20:nightly";
/// Lets the previous container's removal finish.
const REST: Duration = Duration::from_millis(400);
/// Tells the image from the host's interpreter, which could serve the same kind.
const IS_IMAGE: &str = "const main = () => ({ server: process.argv[1] })";

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let Some(version) = engine_version() else {
        return Ok(Section::new("image", format!("skipped: no Docker engine answers at {SOCKET}")));
    };
    if find_program("docker-registry").is_none() {
        return Ok(Section::new("image", "skipped: docker-registry is not installed"));
    }
    let rounds = bench.rounds(15, 3);
    let mut section = Section::new("image", format!("first invocations in a cached Node.js image, {rounds} each"));
    let docker_image = Image::nodejs(Engine);
    let node = start_with_cached_image(bench).await?;

    let (mut docker, mut whisp) = (histogram(), histogram());
    // Round 0 fills the page cache.
    for round in 0..=rounds {
        tokio::time::sleep(REST).await;
        let took = RawContainer::start(&docker_image, "bridge").await?.took;
        if round > 0 {
            docker.saturating_record(took.as_nanos() as u64);
        }
        if let Some(node) = node.as_ref().filter(|_| round > 0) {
            let action = format!("first{round}");
            node.put_noop(&action, Runtime::Nodejs, KIND).await?;
            tokio::time::sleep(REST).await;
            whisp.saturating_record(node.time_invocation(&action).await?.as_nanos() as u64);
            node.delete(&action).await?;
        }
    }
    let floor = Row::of_timings(format!("Docker {version}: create, start, /init, /run"), "one start", &docker);
    section.rows.push(floor.clone());
    if let Some(node) = node {
        let row = Row::of_timings("whisp, cached image, cold", "one start", &whisp).over(Some(&floor));
        section.budgets.push(Budget::at_most("cold start against Docker's", row.p50_us / floor.p50_us, 0.4, "x"));
        section.rows.push(row);
        node.stop()?;
    }
    Ok(section)
}

/// Starts a node without prewarmed containers and makes it pull the image. The registry is gone on return, so no
/// measured start can use it.
async fn start_with_cached_image(bench: &Bench) -> anyhow::Result<Option<Whisp>> {
    if bench.whisp.is_none() {
        return Ok(None);
    }
    let registry = Registry::start().context("docker-registry did not start")?;
    registry.push(REPOSITORY, &oci::Image::nodejs());
    let address = registry.address;
    let tables = format!(
        "[images]\nenabled = true\nkinds = [\"{KIND}\"]\ninsecure_registries = [\"{address}\"]\n\
         [containers.docker]\nruntimes_registry = \"{address}\"\n"
    );
    let setup = Setup { prewarm: Some(Vec::new()), tables, ..Setup::new(Backend::Process) };
    let Some(node) = bench.start("image", setup).await? else { return Ok(None) };
    node.command(&["image", "pull", "--kind", KIND])?;
    node.put_action("check", &json!({ "exec": { "kind": KIND, "code": IS_IMAGE } })).await?;
    let result = node.call(&node.blocking_invoke("check")).await?;
    anyhow::ensure!(result["server"] == "/server.js", "{KIND} does not run in the image: {result}");
    node.delete("check").await?;
    Ok(Some(node))
}
