//! Uploaded images in the engine.

use protocol::messages;
use serde_json::Value;
use whisp_containers::backend::CreateError;
use whisp_testkit::{
    images::{Engine, Image},
    oci,
    registry::Registry,
};

use super::{Fixture, spec};
use crate::uploads::{self, Chunks};

#[tokio::test(flavor = "multi_thread")]
async fn an_image_needs_its_own_layers_and_stays_while_it_is_used() {
    let Some(engine) = Engine::find() else { return };
    let fixture = Fixture::start(engine, &[]).await;
    let blackbox = |image: &str| spec("blackbox", Some(image));
    uploads::an_image_needs_its_own_layers_and_stays_while_it_is_used(&fixture.backend, blackbox).await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_name_leads_to_an_image_and_it_leaves_with_its_node() {
    let (Some(engine), Some(empty_registry)) = (Engine::find(), Registry::start()) else { return };
    let fixture = Fixture::start(engine, &[]).await;
    let image = Chunks::of(&fixture.backend).upload(&oci::Image::python(&[]));
    let container = fixture.create("blackbox", Some(&image.descriptor())).await.expect("a container");
    let id = fixture.state(&*container)["Image"].as_str().expect("an ID").to_owned();
    container.destroy().await;
    assert!(!id.contains(&image.id()));

    // The engine resolves this name like the ID, for which it would ask Docker Hub first.
    let repository = format!("{}/alias", empty_registry.address);
    engine.must("POST", &format!("/images/{id}/tag?repo={repository}&tag=1"), &Value::Null);
    let alias = Image { name: format!("{repository}:1") };
    let error = fixture.create("blackbox", Some(&alias.name)).await.err().expect("a refusal");
    let as_if_missing = messages::image_pull_error(&alias.name);
    assert!(matches!(&error, CreateError::Developer(text) if *text == as_if_missing), "{error}");
    drop(alias);

    let status = || engine.ask("GET", &format!("/images/{id}/json"), "application/json", &[]).expect("a response").0;
    assert_eq!(status(), 200);
    fixture.stop().await;
    assert_eq!(status(), 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_for_root_runs_without_privileges() {
    let Some(engine) = Engine::find() else { return };
    let fixture = Fixture::start(engine, &[]).await;
    uploads::an_image_for_root_runs_without_privileges(&fixture.backend, |image| spec("blackbox", Some(image))).await;
    fixture.stop().await;
}
