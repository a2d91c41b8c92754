use std::{
    fs,
    io::{self, Read, Write},
};

use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::{
    Builder, DockerBuild, DockerfileChoice, ImageFlags, SavedImage, Tarball, architectures, pack::pack,
    tarball::without_gzip,
};
use crate::{build::BuildSupport, progress::Progress};

type Files = Vec<(String, Vec<u8>)>;

fn digest(content: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(content))
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn config(platform: &str, layer: &[u8]) -> Vec<u8> {
    let (os, architecture) = platform.split_once('/').unwrap();
    let (architecture, variant) = architecture.split_once('/').unwrap_or((architecture, ""));
    let config = json!({
        "os": os, "architecture": architecture, "variant": variant, "rootfs": {"diff_ids": [digest(layer)]},
        "config": {"Volumes": {"/data": {}}},
    });
    config.to_string().into()
}

fn archive_of(files: Files) -> tar::Builder<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content.as_slice()).unwrap();
    }
    archive
}

/// Its manifest names the layer through a link.
fn docker_archive(config: Vec<u8>, layer: &[u8]) -> Vec<u8> {
    let manifest = br#"[{"Config": "c.json", "RepoTags": null, "Layers": ["b/layer.tar"]}]"#;
    let files = [("a/layer.tar", layer.to_vec()), ("c.json", config), ("manifest.json", manifest.to_vec())];
    let mut archive = archive_of(files.map(|(name, content)| (name.to_owned(), content)).into());
    let mut link = tar::Header::new_gnu();
    link.set_entry_type(tar::EntryType::Symlink);
    link.set_size(0);
    archive.append_link(&mut link, "b/layer.tar", "../a/layer.tar").unwrap();
    archive.into_inner().unwrap()
}

/// Its nested index also lists a manifest that was not saved.
fn oci_archive(images: &[(&str, &str)]) -> Vec<u8> {
    let mut files = Files::new();
    let mut blob = |content: Vec<u8>| {
        let digest = digest(&content);
        files.push((format!("blobs/{}", digest.replace(':', "/")), content));
        json!({ "digest": digest })
    };
    let mut manifests = vec![json!({ "digest": digest(b"absent") })];
    for (platform, layer) in images {
        let layer = layer.as_bytes();
        let manifest = json!({ "config": blob(config(platform, layer)), "layers": [blob(gzip(layer))] });
        manifests.push(blob(manifest.to_string().into()));
    }
    let nested = blob(json!({ "manifests": manifests }).to_string().into());
    files.push(("index.json".to_owned(), json!({ "manifests": [nested] }).to_string().into()));
    archive_of(files).into_inner().unwrap()
}

/// The name of the archive's image for amd64, and its packed layer.
fn packed(archive: &[u8]) -> io::Result<(String, Vec<u8>)> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(archive)?;
    let tarball = Tarball::open(file.path())?;
    let image = SavedImage::find(&tarball, &["amd64".to_owned()])?;
    assert_eq!(image.config.volumes(), ["/data"]);
    let mut layer = pack(&tarball, &image.layers[0], &image.config.diff_ids()[0], &Progress::bytes("", None, false))?;
    let mut bytes = Vec::new();
    layer.file.read_to_end(&mut bytes)?;
    Ok((image.with_layers(vec![layer.content]).name(), bytes))
}

#[test]
fn every_layout_gives_the_same_name_and_bytes() {
    let layer = (0..60_000).map(|number: u32| number.to_string()).collect::<Vec<_>>().join(" ");
    let docker = docker_archive(config("linux/amd64", layer.as_bytes()), layer.as_bytes());
    let oci = oci_archive(&[("linux/arm64", "other"), ("linux/amd64", &layer), ("unknown/unknown", "provenance")]);
    let expected = packed(&docker).unwrap();
    assert!(io::read_to_string(without_gzip(expected.1.as_slice()).unwrap()).unwrap() == layer);
    assert!(packed(&gzip(&docker)).unwrap() == expected);
    assert!(packed(&oci).unwrap() == expected);
}

#[test]
fn the_lowest_variant_of_an_architecture_is_chosen() {
    let name = |images: &[(&str, &str)]| packed(&oci_archive(images)).map(|(name, _)| name);
    let (plain, v2, v3) = (("linux/amd64", "plain"), ("linux/amd64/v2", "two"), ("linux/amd64/v3", "three"));
    assert_eq!(name(&[v3, plain, v2]).unwrap(), name(&[plain]).unwrap());
    assert_eq!(name(&[v2, v3]).unwrap(), name(&[v2]).unwrap());
    assert!(name(&[plain, ("linux/amd64/v1", "other")]).unwrap_err().to_string().contains("has 2 images"));
}

#[test]
fn an_unusable_archive_is_explained() {
    let altered = docker_archive(config("linux/amd64", b"layer"), b"altered");
    for (archive, expected) in [
        (Vec::new(), "not an archive from `docker save`"),
        (b"FROM scratch".to_vec(), "not an archive from `docker save`"),
        (altered[..514].to_vec(), "incomplete"),
        (altered, "does not match its digest"),
        (docker_archive(vec![b' '; 2 << 20], b"layer"), "`c.json` exceeds 1 MB"),
        (oci_archive(&[("linux/arm64", "a")]), "for linux/arm64; build it with --platform linux/amd64"),
        (oci_archive(&[("windows/amd64", "a")]), "for windows/amd64"),
        (oci_archive(&[("linux/amd64", "a"), ("linux/amd64", "b")]), "has 2 images"),
    ] {
        let error = packed(&archive).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn openwhisk_is_refused() {
    assert!(architectures(&BuildSupport::default()).unwrap_err().to_string().contains("not Whisp"));
}

#[test]
fn a_choice_applies_in_another_clone_and_stores_no_values() {
    let [first, second] = [(); 2].map(|()| {
        let clone = tempfile::tempdir().unwrap();
        fs::create_dir(clone.path().join("src")).unwrap();
        fs::write(clone.path().join("web.docker"), "FROM scratch").unwrap();
        clone
    });
    let with_token = || ImageFlags { build_arg: vec!["TOKEN=a=b".to_owned()], ..ImageFlags::default() };
    let dockerfile = Some(Some(first.path().join("web.docker")));
    let flags = ImageFlags { dockerfile, target: Some("web".to_owned()), ..with_token() };
    let source = flags.source(Some(&first.path().join("src")), None).unwrap().unwrap();
    let stored = json!(source.build().unwrap().choice);
    assert_eq!(stored, json!({"file": "../web.docker", "target": "web", "buildArgs": ["TOKEN"]}));

    let choice: DockerfileChoice = serde_json::from_value(stored).unwrap();
    assert!(choice.check_repeats(&choice).is_ok());
    let omitted = DockerfileChoice::default().check_repeats(&choice).unwrap_err().to_string();
    assert!(omitted.contains("--target web --build-arg TOKEN=VALUE;"), "{omitted}");
    let repeat = |flags: ImageFlags| flags.source(Some(&second.path().join("src")), Some(&choice));
    let source = repeat(ImageFlags { target: Some("web".to_owned()), ..with_token() }).unwrap().unwrap();
    let build: &DockerBuild = source.build().unwrap();
    assert_eq!(build.file, crate::platform::canonicalize(second.path()).unwrap().join("web.docker"));

    let command = Builder::new("/opt/buildah".into()).build_command(build, "arm64", true, "tag");
    let words: Vec<_> = command.get_args().take(7).map(|word| word.to_str().unwrap()).collect();
    let expected =
        "build --platform=linux/arm64 --layers --format=docker --no-cache --target=web --build-arg=TOKEN=a=b";
    assert_eq!(words.join(" "), expected);
}
