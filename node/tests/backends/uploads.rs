//! What both back ends must do with uploaded images.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use protocol::large_file::{CHUNK_SIZE, ChunkHash, LargeFile};
use serde_json::json;
use whisp_containers::backend::{Backend, ContainerRequest, ContainerSpec, CreateError, uploaded::UploadedImage};
use whisp_testkit::oci::{Image, Layer};

use crate::{suite::Running, support};

/// Stands in for the cluster's store.
#[derive(Clone, Default)]
pub struct Chunks(Arc<Mutex<HashMap<ChunkHash, Bytes>>>);

impl Chunks {
    pub fn of(backend: &dyn Backend) -> Self {
        let chunks = Self::default();
        let shared = chunks.clone();
        backend.image_source().expect("it runs uploaded images").connect(Arc::new(move |file: LargeFile| {
            let found = shared.0.lock().expect("no panic").get(&file.chunks[0]).cloned();
            Box::pin(async move { found.ok_or_else(|| "the chunk is lost".to_owned()) })
        }));
        chunks
    }

    pub fn upload(&self, image: &Image) -> UploadedImage {
        let layers = image.layers.iter().map(|layer| self.store(&layer.bytes)).collect();
        UploadedImage { architecture: image.architecture.to_owned(), config: self.store(&image.config().bytes), layers }
    }

    fn store(&self, content: &[u8]) -> LargeFile {
        let mut file = LargeFile::default();
        for chunk in content.chunks(CHUNK_SIZE) {
            self.0.lock().expect("no panic").insert(file.push(chunk), Bytes::copy_from_slice(chunk));
        }
        file
    }

    fn lose(&self, file: &LargeFile) {
        self.0.lock().expect("no panic").remove(&file.chunks[0]);
    }
}

/// `spec` gives a blackbox container of an image.
pub async fn an_image_needs_its_own_layers_and_stays_while_it_is_used(
    backend: &dyn Backend,
    spec: fn(&str) -> ContainerSpec,
) {
    let (chunks, stores) = (Chunks::of(backend), backend.disk_stores());
    let base = Image::python(&[]);
    let with = |text: &str| base.clone().with_layer(Layer::default().file("secret", text));
    let image = chunks.upload(&with("mine"));
    let create =
        async |image: &UploadedImage| backend.start(ContainerRequest::function(spec(&image.descriptor()))).await;
    let refuses_forgery = async |text: &str| {
        let forged = UploadedImage { config: image.config.clone(), ..chunks.upload(&with(text)) };
        let error = create(&forged).await.err().expect("a refusal");
        let is_explained = error.to_string().contains("layer 2: its content does not match");
        assert!(is_explained && matches!(error, CreateError::Developer(_)), "{error}");
    };

    refuses_forgery("before the owner").await;
    let mut running = Running::connect(create(&image).await.expect("a container")).await;
    refuses_forgery("after the owner").await;

    // Without this layer, only a cached image starts.
    chunks.lose(&image.layers[1]);
    stores.remove_obsolete_code(&HashSet::new(), Duration::ZERO).await;
    let code = support::text("def main(args):\n    return {'secret': open('/secret').read()}\n");
    running.init(&code, Duration::from_secs(60)).await;
    assert_eq!(running.run(json!({})).await.result(), json!({ "secret": "mine" }));
    running.destroy().await;
    stores.remove_obsolete_code(&HashSet::from([image.config.id()]), Duration::ZERO).await;
    create(&image).await.expect("a current version keeps its image").destroy().await;

    stores.remove_obsolete_code(&HashSet::new(), Duration::ZERO).await;
    let error = create(&image).await.err().expect("the image is removed");
    assert!(matches!(&error, CreateError::Platform(cause) if cause.contains("the chunk is lost")), "{error}");
    chunks.upload(&with("mine"));
    create(&image).await.expect("the store's failure is not remembered").destroy().await;
}

/// Does what an entry point for root does, and reports the privileges that it had.
const ENTRY_POINT: &str = "
import os, pwd

def is_refused(call, *arguments):
    try:
        call(*arguments)
    except PermissionError:
        return True

def main(args):
    import _signal
    _signal.signal(_signal.SIGUSR2, lambda number, _: os._exit(number))
    status = dict(line.split(':', 1) for line in open('/proc/self/status'))
    os.mkdir('/data')
    capable = os.spawnv(os.P_WAIT, '/capable', ['capable'])
    open('/capable', 'w').close()
    for path in ['/data/a', '/var/volume/a', '/tmp/a', '/locked']:
        open(path, 'w').close()
        os.chown(path, 33, 33)
    os.setgroups([33])
    os.setgid(33)
    os.setuid(33)
    return {
        'root': status['Uid'].split()[0] == '0',
        'capabilities': int(status['CapPrm'], 16),
        'no_new_privileges': int(status['NoNewPrivs']),
        'capable': [capable, os.listxattr('/capable')],
        'home': pwd.getpwuid(os.getuid()).pw_dir,
        'refused': [is_refused(os.setuid, 0), is_refused(os.chroot, '/')],
    }
";

pub async fn an_image_for_root_runs_without_privileges(backend: &dyn Backend, spec: fn(&str) -> ContainerSpec) {
    let files = Layer::default().file("etc/passwd", "root:x:0:0::/admin:/bin/sh\n").file_with_mode("locked", "", 0o400);
    // `cap_net_bind_service=+ep`, on a program that needs only the libraries of Python.
    let capability = [[1, 0, 0, 2], [0, 4, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
    let records = [("SCHILY.xattr.security.capability", &capability[..]), ("uid", b"0"), ("path", b"capable")];
    let files = files.extended(&records).file_with_mode("short", std::fs::read("/bin/true").unwrap(), 0o755);
    let image = Image::python(&[]).with_layer(files).with("Volumes", json!({ "/var/volume": {} }));
    let image = Chunks::of(backend).upload(&image.with("StopSignal", json!("SIGUSR2")));
    let mut running = Running::connect(
        backend.start(ContainerRequest::function(spec(&image.descriptor()))).await.expect("a container"),
    )
    .await;
    running.init(&support::text(ENTRY_POINT), Duration::from_secs(60)).await;
    let expected = json!({ "root": false, "capabilities": 0, "no_new_privileges": 1, "capable": [0, []], "home": "/admin", "refused": [true, true] });
    assert_eq!(running.run(json!({})).await.result(), expected);
    let stop = async {
        running.container.terminate().await;
        // The sandbox's init exits a little later.
        loop {
            match running.container.exit_cause().await {
                Some(cause) => return cause,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let cause = tokio::time::timeout(Duration::from_secs(30), stop).await.expect("an exit");
    assert_eq!(cause, "The process exited with code 12");
    running.destroy().await;
}
