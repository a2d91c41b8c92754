//! The commands in the READMEs of `examples/` must print what those show. `clients/serverless.rs` deploys the Serverless
//! Framework example.

use std::fs;

use cluster_tests::{
    node::Options,
    servers::seaweedfs::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY, SeaweedFs},
};

use crate::{
    clients::{User, examples},
    tutorial::{connect, reader},
};

#[test]
fn the_hello_example_prints_what_its_readme_shows() {
    check("hello");
}

#[test]
fn the_sequence_example_prints_what_its_readme_shows() {
    check("sequence");
}

#[test]
fn the_trigger_example_prints_what_its_readme_shows() {
    check("trigger");
}

#[test]
fn the_conductor_example_prints_what_its_readme_shows() {
    check("conductor");
}

#[test]
fn the_canary_example_prints_what_its_readme_shows() {
    check("canary");
}

#[test]
fn the_web_form_example_prints_what_its_readme_shows() {
    check("web-form");
}

#[test]
fn the_api_example_prints_what_its_readme_shows() {
    check("api");
}

#[test]
fn the_streaming_example_prints_what_its_readme_shows() {
    check("streaming");
}

#[test]
fn the_exports_example_prints_what_its_readme_shows() {
    check("exports");
}

#[test]
fn the_min_warm_example_prints_what_its_readme_shows() {
    check("min-warm");
}

#[test]
fn the_retries_example_prints_what_its_readme_shows() {
    check("retries");
}

#[test]
fn the_shortener_example_prints_what_its_readme_shows() {
    check("shortener");
}

fn check(example: &str) {
    check_with(example, Options::default(), &[]);
}

fn check_with(example: &str, options: Options, variables: &[(&str, &str)]) {
    let Some(mut reader) = reader() else { return };
    let (user, directory) = (User::with_options(options), examples().join(example));
    variables.iter().for_each(|(name, value)| reader.set_variable(name, value));
    reader.set_variable("PWD", directory.display());
    connect(&mut reader, &user);
    let readme = fs::read_to_string(directory.join("README.md")).expect("the example has a README");
    assert!(reader.follow(&readme) >= 2, "the README deploys the example and uses it");

    reader.follow("```console\n$ whisp undeploy\n...\n```");
    user.assert_namespace_is_empty();
}

mod slow {
    use cluster_tests::servers::{
        postgres::{DATABASE, PASSWORD, Postgres, USER},
        redis::Redis,
    };

    use super::*;

    #[test]
    fn the_embeddings_example_prints_what_its_readme_shows() {
        let readme = fs::read_to_string(examples().join("embeddings/README.md")).unwrap();
        let download = readme.lines().find(|line| line.starts_with("hf download")).expect("the README gets the model");
        let script = format!("python3 -m venv v && v/bin/pip install huggingface_hub==2.9.0 && v/bin/{download}");
        let downloaded = match cluster_tests::packages::generated("minilm", &script) {
            Ok(folder) => folder.join("embed"),
            Err(why) => return whisp_testkit::skip(why),
        };
        // The model must not be written into the sources.
        let copy = tempfile::tempdir().unwrap();
        let parts = [examples().join("embeddings/."), downloaded];
        for part in parts {
            assert!(std::process::Command::new("cp").arg("-r").arg(part).arg(copy.path()).status().unwrap().success());
        }
        check(copy.path().to_str().unwrap());
    }

    #[test]
    fn the_django_example_prints_what_its_readme_shows() {
        let (Some(postgres), Some(redis)) = (Postgres::start(), Redis::start()) else { return };
        let allowed = [postgres.address(), redis.address()].map(|address| address.to_string());
        let options = Options { config: format!("containers.allowed_networks = {allowed:?}\n"), ..Options::default() };
        let database = format!("postgres://{USER}:{PASSWORD}@{}/{DATABASE}", postgres.address());
        check_with("django-celery", options, &[("DATABASE_URL", &database), ("REDIS_URL", &redis.url())]);
    }

    #[test]
    fn the_video_thumbnails_example_prints_what_its_readme_shows() {
        let config = "[toolchains]\ndownload = true\n".to_owned();
        check_with("video-thumbnails", Options { config, ..Options::default() }, &[]);
    }

    #[test]
    fn the_thumbnails_example_prints_what_its_readme_shows() {
        let Some(s3) = SeaweedFs::start() else { return };
        let variables = [
            ("S3_ENDPOINT", &*s3.endpoint()),
            ("S3_BUCKET", BUCKET),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
        ];
        check_with("thumbnails", Options { config: "dev = true\n".to_owned(), ..Options::default() }, &variables);
    }
}
