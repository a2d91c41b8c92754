//! OCI images on the process back end, pulled from a registry on loopback.

mod interruptions;
mod pulls;
mod roots;

use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::ByteSize;
use serde_json::{Value, json};
use whisp_containers::{
    backend::{
        Backend, ContainerRequest, ContainerSpec, CreateError,
        docker::{ImageConfig, ManagedImage},
        process::images::{ImageOptions, Images},
    },
    workload::Workload,
};
use whisp_egress::{Egress, EgressConfig};
use whisp_sandbox::{NetworkOptions, SandboxConfig};
use whisp_testkit::{oci::Image, registry::Registry};

use crate::{
    python,
    suite::{ABNORMAL_INIT, ABNORMAL_RUN, Program, Running, Subject, run_all},
    support,
};

/// An action that evaluates the Python expression in its arguments.
const EVALUATE: &str = "
import os
def write(path, text):
    with open(path, 'w') as file:
        return file.write(text)
def main(args):
    try:
        return {'value': eval(args['expression'])}
    except OSError as error:
        return {'value': error.strerror}
";

/// A process back end whose kind `test:1` and whose blackbox actions come from a registry.
struct Fixture {
    process: support::Fixture,
    egress: Egress,
    options: ImageOptions,
}

impl Fixture {
    async fn start(registry: &Registry) -> Self {
        Self::with(registry, |_| {}).await
    }

    async fn with(registry: &Registry, configure: impl FnOnce(&mut ImageOptions)) -> Self {
        let mut process = support::Fixture::start().await;
        let mut sandbox = SandboxConfig::new(process.folder().join("egress"), 3233);
        (sandbox.init_program, sandbox.ready) = (support::program(), 0);
        let mut network = NetworkOptions::default();
        network.host_network = true;
        let config = EgressConfig { sandbox, network, program: support::program(), max_workers: 16 };
        let egress = Egress::new(config, tokio::runtime::Handle::current());
        let address = registry.address.to_string();
        let names = ImageConfig {
            managed: [("test:1".to_owned(), ManagedImage { name: "runtime:1".to_owned(), sentinelled: true })].into(),
            runtimes_registry: address.clone(),
            user_images_registry: address.clone(),
            ..ImageConfig::default()
        };
        let mut options = ImageOptions::new(process.folder().join("images"), names, egress.clone());
        options.settings.insecure_registries.push(address);
        configure(&mut options);
        process.backend.enable_images(options.clone()).await.expect("this host runs images");
        Self { process, egress, options }
    }

    fn images(&self) -> &Images {
        self.process.backend.images().expect("images are enabled")
    }

    /// A container of the blackbox image `image`, or else of `test:1`, with [`EVALUATE`] as its action.
    async fn try_run(&self, image: Option<&str>) -> Result<Running, CreateError> {
        let mut running =
            Running::connect(self.process.backend.start(ContainerRequest::function(spec(image))).await?).await;
        let verdict = running.init(&support::text(EVALUATE), std::time::Duration::from_secs(60)).await;
        assert_eq!(verdict, whisp_containers::runtime::InitVerdict::Initialized);
        Ok(running)
    }

    async fn run(&self, image: &str) -> Running {
        self.try_run(Some(image)).await.expect("a container")
    }

    /// The developer error with which `image` is refused.
    async fn refusal(&self, image: &str) -> String {
        match self.process.backend.start(ContainerRequest::function(spec(Some(image)))).await {
            Err(CreateError::Developer(text)) => text,
            Err(error) => panic!("{image}: a platform error: {error}"),
            Ok(_) => panic!("{image} started"),
        }
    }

    /// The directories in the cache, finished or not.
    fn directories(&self) -> usize {
        let entries = std::fs::read_dir(self.options.directory.join("roots")).expect("the cache");
        entries.flatten().filter(|entry| entry.path().is_dir()).count()
    }

    async fn stop(self) {
        self.process.stop().await;
        self.egress.shutdown().await;
    }
}

fn spec(image: Option<&str>) -> ContainerSpec {
    static COUNTER: AtomicUsize = AtomicUsize::new(0);
    ContainerSpec {
        name: format!("wsk0_{}_guest_hello", COUNTER.fetch_add(1, Ordering::Relaxed)),
        kind: if image.is_some() { "blackbox" } else { "test:1" }.to_owned(),
        image: image.map(str::to_owned),
        memory: ByteSize::mib(128),
        env: vec![("__OW_API_HOST".to_owned(), "http://10.0.0.1:3233".to_owned())],
    }
}

async fn evaluate(running: &mut Running, expression: &str) -> Value {
    let result = running.run(json!({ "expression": expression })).await.result();
    result.get("value").unwrap_or_else(|| panic!("{expression}: {result}")).clone()
}

async fn contract(image: &Image, code: fn(Program) -> Option<(String, bool)>) {
    let Some(mut registry) = Registry::start() else { return };
    registry.push("runtime:1", image);
    let fixture = Fixture::start(&registry).await;
    let subject = Subject {
        backend: &fixture.process.backend,
        kind: "test:1",
        image: None,
        memory: ByteSize::mib(128),
        code: &code,
        limits_memory: true,
        exited: ABNORMAL_RUN,
        exited_in_init: ABNORMAL_INIT,
    };
    Running::start(&subject).await.destroy().await;
    // A kind's image is pulled once.
    registry.stop();
    run_all(&subject).await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds_for_a_python_image() {
    contract(&Image::python(&[]), python::code).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_registries_only_uploaded_images_run() {
    let Some(registry) = Registry::start() else { return };
    let fixture = Fixture::with(&registry, |options| options.uses_registries = false).await;
    let backend = &fixture.process.backend;
    crate::uploads::an_image_needs_its_own_layers_and_stays_while_it_is_used(backend, |image| spec(Some(image))).await;
    crate::uploads::an_image_for_root_runs_without_privileges(backend, |image| spec(Some(image))).await;
    for workload in [Workload::Function, Workload::Server] {
        let pulled = ContainerRequest { workload, ..ContainerRequest::function(spec(Some("pulled:1"))) };
        let error = backend.start(pulled).await.err().expect("a refusal").to_string();
        assert!(error.contains("needs Docker or the [images] setting"), "{error}");
    }
    fixture.stop().await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_contract_holds_for_a_nodejs_image() {
        contract(&Image::nodejs(), crate::nodejs::code).await;
    }
}
