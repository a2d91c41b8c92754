//! The packages of toolchains.

use std::{fs, path::PathBuf};

use futures_util::future::{self, BoxFuture};
use protocol::{
    NodeId,
    entity::CodeRef,
    toolchain::{CondaPackage, PinnedToolchain, Tool},
};
use tempfile::TempDir;

use super::{LARGE, PATIENCE, Rig, bytes, until};
use crate::{
    blobs::{files::sha256, packages::PackageOrigin},
    entities::references::package_blob,
};

struct Directory(PathBuf);

impl PackageOrigin for Directory {
    fn file<'a>(&'a self, package: &'a CondaPackage) -> BoxFuture<'a, Result<PathBuf, String>> {
        let file = Some(self.0.join(&package.path)).filter(|file| file.exists());
        Box::pin(future::ready(file.ok_or_else(|| "the channel is down".to_owned())))
    }
}

/// A toolchain with one package, which only node 1 can download, from the returned directory.
fn toolchain(rig: &Rig) -> ([PinnedToolchain; 1], CodeRef, TempDir) {
    let (channel, content) = (tempfile::tempdir().unwrap(), bytes(1, LARGE));
    fs::write(channel.path().join("go.conda"), &content).unwrap();
    rig.node(1).blobs.share_packages(Box::new(Directory(channel.path().to_owned())));
    let package = CondaPackage { path: "go.conda".into(), sha256: hex::encode(sha256(&content)), size: LARGE as u64 };
    let blob = package_blob(&package).unwrap();
    let pin = PinnedToolchain {
        tool: Tool::Go,
        version: "1.2".into(),
        at_runtime: true,
        packages: vec![package],
        programs: Vec::new(),
    };
    rig.meta.toolchains.lock().push(pin.clone());
    ([pin], blob, channel)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_package_is_replicated_repaired_and_read_only_from_an_intact_copy() {
    let rig = Rig::start(3, 4).await;
    let ([pin], blob, channel) = toolchain(&rig);
    rig.node(1).blobs.store_all(&[], std::slice::from_ref(&pin)).await.unwrap();
    assert!(rig.node(1).has(&blob) && (rig.node(2).has(&blob) || rig.node(3).has(&blob)));
    until("all voters have it", || (1..=3).all(|node| rig.node(node).has(&blob))).await;

    rig.node(1).damage(&blob);
    rig.node(2).damage(&blob);
    let reader = rig.node(2).blobs.share_packages(Box::new(Directory(channel.path().join("absent"))));
    let copy = channel.path().join("copy");
    reader.copy(&pin.packages[0], &copy).await.unwrap();
    assert_eq!(sha256(&fs::read(&copy).unwrap()), blob.sha256);

    assert_eq!(rig.node(1).blobs.verify_on(NodeId(1), PATIENCE).await, Ok(0));
    assert!(rig.node(1).has(&blob));
    assert_eq!(rig.node(4).blobs.complete().await.unwrap(), 1, "a node gets it before it votes");

    for node in [1, 3, 4] {
        rig.node(node).damage(&blob);
    }
    let refused = reader.copy(&pin.packages[0], &copy).await.unwrap_err();
    assert!(refused.to_string().contains("checksum mismatch"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_one_voter_keeps_two_copies() {
    let rig = Rig::start(1, 2).await;
    let (pins, blob, _channel) = toolchain(&rig);
    rig.node(1).blobs.store_all(&[], &pins).await.unwrap();
    assert!(rig.node(1).has(&blob) && rig.node(2).has(&blob));
    rig.node(2).blobs.local.remove(&blob.sha256).unwrap();
    assert!(rig.node(2).blobs.keep_toolchains(&pins).await.unwrap());
    assert!(rig.node(2).has(&blob));

    rig.node(2).peers.stop().await;
    let refused = rig.node(1).blobs.store_all(&[], &pins).await.unwrap_err();
    assert!(refused.to_string().contains("needs a copy on a second node"), "{refused}");
    let only_for_builds = pins.map(|pin| PinnedToolchain { at_runtime: false, ..pin });
    rig.node(1).blobs.store_all(&[], &only_for_builds).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_package_that_no_node_has_is_reported_until_the_channel_gives_the_same_bytes() {
    let rig = Rig::start(1, 1).await;
    let (pins, blob, channel) = toolchain(&rig);
    let (blobs, file) = (&rig.node(1).blobs, channel.path().join("go.conda"));
    fs::remove_file(&file).unwrap();
    assert!(!blobs.keep_toolchains(&pins).await.unwrap());
    let missing = blobs.missing_toolchains().unwrap();
    assert!(missing.names.contains("go 1.2") && missing.cause == "the channel is down", "{missing:?}");
    blobs.complete().await.unwrap();
    assert_eq!(blobs.missing(), None, "no code is lost");

    fs::write(&file, bytes(2, LARGE)).unwrap();
    assert!(!blobs.keep_toolchains(&pins).await.unwrap());
    fs::write(&file, bytes(1, LARGE)).unwrap();
    assert!(blobs.keep_toolchains(&pins).await.unwrap());
    assert!(rig.node(1).has(&blob) && blobs.missing_toolchains().is_none());
}
