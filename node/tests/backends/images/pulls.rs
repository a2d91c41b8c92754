//! The pull policy, verification, credentials and the cache.

use prometheus_client::registry::Registry as Metrics;
use protocol::ByteSize;
use whisp_containers::backend::{
    Backend, CreateError,
    process::images::{ImageError, ImageName},
};
use whisp_testkit::{
    oci::{Image, Layer},
    registry::Registry,
};

use super::{Fixture, evaluate};
use crate::support::noise;

/// An image that is only pulled, and takes a little more than `bytes`.
pub(super) fn filler(name: &str, bytes: usize) -> Image {
    Image::new(&["/missing"]).with_layer(Layer::default().file(name, noise(bytes)))
}

async fn version(fixture: &Fixture, image: &str) -> String {
    let mut running = fixture.run(image).await;
    let version = evaluate(&mut running, "open('/version').read()").await;
    running.destroy().await;
    version.as_str().expect("a text").to_owned()
}

fn tags(fixture: &Fixture) -> Vec<String> {
    let images = fixture.images().report().images;
    images.iter().map(|image| image.reference.rsplit('/').next().expect("a name").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_unsuitable_images_are_refused_and_leave_nothing() {
    let Some(registry) = Registry::start() else { return };
    let fixture = Fixture::with(&registry, |options| options.settings.max_size = ByteSize::mib(1)).await;
    let mut foreign = filler("foreign", 1);
    foreign.architecture = "s390x";
    let bomb = Image::new(&["/missing"]).with_layer(Layer::default().file("zeros", vec![0; 2 << 20]));
    for (image, cause) in [
        ("absent:1".to_owned(), "manifest unknown"),
        (registry.push("foreign:1", &foreign), "the image is for linux/s390x"),
        (registry.push_index("foreign:2", &[&foreign]), "the index has no image for linux/"),
        (registry.push("large:1", &filler("large", 2 << 20)), "layers exceed 1 MB"),
        (registry.push("bomb:1", &bomb), "exceeds 1 MB when unpacked"),
    ] {
        let refusal = fixture.refusal(&image).await;
        assert!(refusal.contains(cause), "{image}: {refusal}");
    }

    // Each replacement is valid in itself, so only its digest can give it away.
    let (image, other) = (filler("a", 1000), filler("b", 1000).with("Cmd", serde_json::json!(["/another"])));
    let name = registry.push_index("app:1", &[&image]);
    for (blob, replacement) in [
        (image.layers[0].clone(), other.layers[0].clone()),
        (image.config(), other.config()),
        (image.manifest(), other.manifest()),
    ] {
        registry.overwrite(&blob, &replacement.bytes);
        let refusal = fixture.refusal(&name).await;
        assert!(refusal.contains("digest") && refusal.contains(&blob.digest), "{refusal}");
        registry.overwrite(&blob, &blob.bytes);
    }
    assert_eq!((fixture.directories(), tags(&fixture).len()), (0, 0));
    fixture.images().pull(ImageName::Reference(&name)).await.expect("the registry was repaired");
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_read_for_each_pull_and_a_failing_kind_warns_the_operator() {
    let Some(mut registry) = Registry::start() else { return };
    registry.require_login();
    registry.push("runtime:1", &filler("a", 1));
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credentials, "{}").unwrap();
    let fixture = Fixture::with(&registry, |options| options.credentials = Some(credentials.path().to_owned())).await;
    let is_warned = || fixture.process.backend.warnings().iter().any(|text| text.contains("the image of test:1"));

    let Err(CreateError::Platform(cause)) = fixture.try_run(None).await else { panic!("not a platform error") };
    assert!(cause.contains("the registry denied access") && is_warned(), "{cause}");
    registry.write_credentials(credentials.path());
    fixture.images().pull(ImageName::Kind("test:1")).await.expect("the login works");
    assert!(!is_warned());
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_tag_replaces_its_unused_image_in_a_full_cache() {
    let Some(registry) = Registry::start() else { return };
    let fixture = Fixture::with(&registry, |options| options.settings.cache = ByteSize::mib(5)).await;
    for name in ["old", "new"] {
        let image = filler(name, 3 << 20);
        registry.push("app:latest", &image);
        let refusal = fixture.refusal("app").await;
        assert!(refusal.starts_with("Failed to start container image"), "{refusal}");
        assert_eq!(fixture.images().report().images[0].digest, image.manifest().digest);
    }
    fixture.stop().await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_cache_evicts_unused_images_and_keeps_those_in_use() {
        let Some(registry) = Registry::start() else { return };
        let python = Image::python(&[]);
        // Space for the running image and one filler, but not for two.
        let size = python.layers[0].bytes.len();
        let capacity = ByteSize((size + (6 << 20)) as u64);
        let fixture = Fixture::with(&registry, |options| options.settings.cache = capacity).await;
        registry.push("running:1", &python);
        for (name, bytes) in [("a:1", 3 << 20), ("b:1", 3 << 20), ("large:1", 7 << 20)] {
            registry.push(name, &filler(name, bytes));
        }
        let pull = async |name| fixture.images().pull(ImageName::Reference(name)).await;

        let mut running = fixture.run("running:1").await;
        pull("a:1").await.unwrap();
        pull("b:1").await.unwrap();
        assert!(pull("large:1").await.unwrap_err().to_string().contains("no space"));
        assert_eq!(tags(&fixture), ["b:1", "running:1"]);

        let remove = async |name| fixture.images().remove(ImageName::Reference(name)).await;
        assert_eq!(remove("running:1").await.unwrap().containers, 1);
        assert_eq!(remove("b:1").await.unwrap().containers, 0);
        assert!(matches!(remove("b:1").await, Err(ImageError::NotCached(_))));
        assert_eq!(tags(&fixture).len(), 0);
        assert_eq!(evaluate(&mut running, "open('/server.py').read(1)").await, "#");
        running.destroy().await;
        pull("large:1").await.unwrap();
        assert_eq!(fixture.images().report().used_bytes >> 20, 7);
        fixture.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_starts_share_a_download_and_tags_follow_the_docker_policy() {
        let Some(mut registry) = Registry::start() else { return };
        let base = Image::python(&[]);
        let [one, two] =
            ["one", "two"].map(|version| base.clone().with_layer(Layer::default().file("version", version)));
        for name in ["app:latest", "app:1", "listed:latest"] {
            registry.push(name, &one);
        }
        let fixture = Fixture::with(&registry, |options| options.names.blackboxes.push("listed".to_owned())).await;
        let mut metrics = Metrics::default();
        fixture.images().register_metrics(&mut metrics);

        let starts = ["app", "app", "app:1", "app:1"].map(|image| version(&fixture, image));
        assert_eq!(futures_util::future::join_all(starts).await, ["one"; 4]);
        let bytes: usize = one.layers.iter().map(|layer| layer.bytes.len()).sum();
        let text = whisp_base::metrics::render(&metrics).unwrap();
        assert!(text.contains(&format!("\nnode_image_downloaded_bytes_total {bytes}\n")), "{text}");

        let pinned = format!("app@{}", one.manifest().digest);
        for image in [pinned.as_str(), "listed"] {
            assert_eq!(version(&fixture, image).await, "one");
        }
        for name in ["app:latest", "app:1", "listed:latest"] {
            registry.push(name, &two);
        }
        for (image, expected) in [("app", "two"), ("app:1", "two"), ("listed", "one"), (&pinned, "one")] {
            assert_eq!(version(&fixture, image).await, expected, "{image}");
        }

        registry.stop();
        for (image, expected) in [("app:1", "two"), ("listed", "one"), (&pinned, "one")] {
            assert_eq!(version(&fixture, image).await, expected, "{image}");
        }
        let refusal = fixture.refusal("app").await;
        assert!(refusal.starts_with("Failed to pull container image '") && refusal.contains("refused"), "{refusal}");

        // Another back end finds the images on disk, also by a relative path such as the default data directory.
        let to_root = "../".repeat(std::env::current_dir().unwrap().components().count());
        let directory = format!("tests/{to_root}{}", fixture.options.directory.display()).into();
        fixture.process.backend.shutdown().await;
        let restarted = Fixture::with(&registry, |options| options.directory = directory).await;
        assert_eq!(version(&restarted, &pinned).await, "one");
        restarted.stop().await;
        fixture.egress.shutdown().await;
    }
}
