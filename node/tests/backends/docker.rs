//! The Docker back end on this machine's engine, with small images that the tests make.
//!
//! Without an engine each test reports a skip.

pub(crate) mod engine;
mod hosts;
mod lifecycle;
mod misbehaving;
mod pulls;
mod uploads;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use protocol::ByteSize;
use serde_json::{Value, json};
use whisp_containers::backend::{
    Backend, Container, ContainerRequest, ContainerSpec, CreateError,
    docker::{DockerBackend, DockerConfig, DockerMetrics, ImageConfig, ManagedImage},
};
use whisp_testkit::images::{Engine, Image, SOCKET};

use self::engine::Proxy;
use crate::{
    nodejs, python,
    suite::{ABNORMAL_INIT, ABNORMAL_RUN, Program, Running, Subject, run_all},
};

/// A back end with a data directory of its own.
pub(crate) struct Fixture {
    backend: DockerBackend,
    engine: Engine,
    /// The label that its containers and its network have.
    label: String,
    folder: tempfile::TempDir,
}

impl Fixture {
    /// With these images by kind.
    pub(crate) async fn start(engine: Engine, managed: &[(&str, &Image)]) -> Self {
        Self::with(engine, managed, |_| {}).await
    }

    pub(crate) async fn with(
        engine: Engine,
        managed: &[(&str, &Image)],
        configure: impl FnOnce(&mut DockerConfig),
    ) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut config = config(folder.path());
        for (kind, image) in managed {
            let managed = ManagedImage { name: image.name.clone(), sentinelled: true };
            config.images.managed.insert((*kind).to_owned(), managed);
        }
        configure(&mut config);
        let backend = DockerBackend::start(config).await.expect("a back end");
        Self { backend, engine, label: label(folder.path()), folder }
    }

    fn containers(&self) -> Vec<Value> {
        self.engine.containers(&self.label)
    }

    fn state(&self, container: &dyn Container) -> Value {
        self.engine.must("GET", &format!("/containers/{}/json", container.name()), &Value::Null)
    }

    async fn create(&self, kind: &str, image: Option<&str>) -> Result<Box<dyn Container>, CreateError> {
        self.backend.start(ContainerRequest::function(spec(kind, image))).await
    }

    /// Ends it; the engine has nothing of it afterwards.
    pub(crate) async fn stop(self) {
        self.backend.shutdown().await;
        assert_eq!(self.containers(), Vec::<Value>::new());
        let networks = self.engine.must("GET", "/networks", &Value::Null);
        let own = networks.as_array().expect("a list").iter().find(|network| is_labelled(network, &self.label));
        assert_eq!(own, None);
    }
}

fn config(data_dir: &Path) -> DockerConfig {
    DockerConfig {
        socket: SOCKET.to_owned(),
        data_dir: data_dir.to_owned(),
        network: None,
        unsafe_no_firewall: false,
        dns: Vec::new(),
        dns_search: Vec::new(),
        dns_options: Vec::new(),
        cpus: None,
        memory: ByteSize::mib(2048),
        images: ImageConfig {
            managed: BTreeMap::new(),
            // What the tests made can be had from nowhere.
            local_images_prefix: None,
            ..ImageConfig::default()
        },
        extra_args: BTreeMap::new(),
        credentials: None,
        log_capacity: ByteSize::mib(10),
        metrics: DockerMetrics::default(),
    }
}

/// As `whisp.owner` is made.
fn label(data_dir: &Path) -> String {
    use std::os::unix::fs::MetadataExt;
    let path = data_dir.canonicalize().expect("a folder");
    format!("whisp.owner={}:{}", path.metadata().expect("a folder").ino(), path.display())
}

fn is_labelled(thing: &Value, label: &str) -> bool {
    let (key, value) = label.split_once('=').expect("a label");
    thing["Labels"][key] == value
}

fn spec(kind: &str, image: Option<&str>) -> ContainerSpec {
    static COUNTER: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
    let counter = COUNTER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    ContainerSpec {
        name: format!("wsk0_{counter}_guest_hello"),
        kind: kind.to_owned(),
        image: image.map(str::to_owned),
        memory: ByteSize::mib(256),
        env: vec![("__OW_API_HOST".to_owned(), "http://10.0.0.1:3233".to_owned())],
    }
}

/// Replaces the connection to a container, as the invoker does when it has been idle too long.
async fn reconnect(running: &mut Running) {
    let connection = running.container.connect().await.expect("a connection");
    running.proxy = whisp_containers::runtime::ProxyConnection::new(connection).expect("a non-blocking socket");
}

/// Waits until `probe` is true.
async fn eventually(what: &str, mut probe: impl FnMut() -> bool) {
    let until = Instant::now() + Duration::from_secs(90);
    while !probe() {
        assert!(Instant::now() < until, "{what} does not come");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn subject<'a>(
    fixture: &'a Fixture,
    kind: &'a str,
    code: &'a (dyn Fn(Program) -> Option<(String, bool)> + Sync),
) -> Subject<'a> {
    Subject {
        backend: &fixture.backend,
        kind,
        image: None,
        memory: ByteSize::mib(128),
        code,
        limits_memory: true,
        exited: ABNORMAL_RUN,
        exited_in_init: ABNORMAL_INIT,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds_for_a_nodejs_image() {
    let Some(engine) = Engine::find() else { return };
    let image = Image::nodejs(engine);
    let fixture = Fixture::start(engine, &[("nodejs:20", &image)]).await;
    assert_eq!(fixture.backend.kinds(), ["nodejs:20", "blackbox"]);
    let overlapping = ["nodejs:20", "blackbox", "python:3.11"].map(|kind| fixture.backend.overlaps(kind));
    assert_eq!(overlapping, [true, true, false]);
    run_all(&subject(&fixture, "nodejs:20", &nodejs::code)).await;
    fixture.stop().await;
}

/// The program of `tests/images/server.rs`, which Cargo builds with all tests.
fn contract_server() -> PathBuf {
    let tests = std::env::current_exe().expect("this program");
    let folder = tests.parent().and_then(Path::parent).expect("Cargo's folder");
    let program = folder.join("examples/contract-server");
    assert!(program.is_file(), "cargo build -p whisp --example contract-server makes {}", program.display());
    program
}

/// Logs of one run without times.
fn lines(logs: &[String]) -> Vec<&str> {
    logs.iter().map(|line| line[30..].trim_start()).collect()
}

fn error(text: &str) -> Value {
    json!({ "error": text })
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_contract_holds_for_a_python_image() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::python(engine);
        let fixture = Fixture::start(engine, &[("python:3.11", &image)]).await;
        run_all(&subject(&fixture, "python:3.11", &python::code)).await;
        fixture.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_contract_holds_for_a_compiled_image() {
        let Some(engine) = Engine::find() else { return };
        let image = Image::compiled(engine, &contract_server());
        // The others read the engine's files; here its answers have to do.
        let folder = tempfile::tempdir().expect("a folder");
        let socket = Proxy::start(folder.path()).path.display().to_string();
        let fixture = Fixture::with(engine, &[("rust:1.34", &image)], |config| config.socket = socket).await;
        let code = |program: Program| Some((format!("{program:?}"), false));
        run_all(&subject(&fixture, "rust:1.34", &code)).await;
        fixture.stop().await;
    }
}
