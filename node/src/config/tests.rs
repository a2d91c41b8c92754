use super::*;

const EXAMPLE: &str = include_str!("../../whisp.example.toml");

pub(crate) fn parse(text: &str) -> Result<NodeConfig, String> {
    let written: Raw = file::parse(text).map_err(|error| error.to_string())?;
    written.checked().map_err(|error| error.to_string())
}

#[test]
fn the_example_holds_the_defaults() {
    let mut example = parse(EXAMPLE).unwrap();
    example.process.code_cache = None; // The backend supplies this default.
    assert_eq!(format!("{example:?}"), format!("{:?}", parse("").unwrap()));
}

/// Keys whose default depends on the machine stand in the example as comments.
pub(super) fn every_key() -> toml::Table {
    let all = EXAMPLE.lines().map(|line| {
        let assignment = line.strip_prefix("# ").filter(|rest| {
            rest.split_once(" = ").is_some_and(|(key, _)| key.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
        });
        assignment.unwrap_or(line)
    });
    toml::from_str(&all.collect::<Vec<_>>().join("\n")).unwrap()
}

#[test]
fn the_example_names_every_key() {
    let table = every_key();
    let mut valid = table.clone();
    valid.remove("backups"); // Its keys exclude each other, and name files.
    valid["tls"]["acme"].as_table_mut().unwrap().remove("eab_hmac_key_file"); // It excludes `eab_hmac_key`.
    valid.remove("sso"); // Its callback needs a provider.
    parse(&valid.to_string().replace("accept_terms = false", "accept_terms = true")).unwrap();
    // serde names all fields of a struct when it refuses an unknown one.
    fn check(table: &toml::Table, prefix: &str) {
        if ["containers.docker.extra_args", "runtimes.interpreters", "host_folders"].contains(&prefix) {
            return; // their keys are flags of another program, kinds and names
        }
        let unknown = toml::from_str::<Raw>(&if prefix.is_empty() {
            "nonsense = 1".to_owned()
        } else {
            format!("[{prefix}]\nnonsense = 1")
        });
        let message = unknown.unwrap_err().message().to_owned();
        let expected = message.split_once("expected").unwrap().1;
        for key in expected.split('`').skip(1).step_by(2) {
            assert!(table.contains_key(key), "whisp.example.toml lacks {prefix}.{key}");
        }
        for (key, value) in table {
            if let Some(inner) = value.as_table() {
                check(inner, &if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") });
            }
        }
    }
    check(&table, "");
}

#[test]
fn nonsense_is_refused_by_name() {
    for (text, part) in [
        ("nonsense = 1", "unknown field `nonsense`"),
        ("[http]\nport = 1", "unknown field `port`"),
        ("[http]\nworkers = 0", "http.workers"),
        ("[http]\nhead_timeout = \"0s\"", "http.head_timeout"),
        ("[http]\nbody_timeout = \"0s\"", "http.body_timeout"),
        ("[http]\nworkers = 513", "http.workers"),
        ("[http]\nconnections_per_worker = 0", "http.connections_per_worker"),
        ("[http]\nkeep_alive = \"70\"", "is not a duration"),
        ("[containers]\ndenied_networks = [\"10.0.0.0/33\"]", "containers.denied_networks"),
        ("[raft]\nshards = 65", "raft.shards"),
        ("[raft]\nmeta = { heartbeat = \"300ms\" }", "raft.meta"),
        ("[containers]\nbackend = \"podman\"", "unknown variant `podman`"),
        ("[containers.docker]\ncpus = 0.0", "containers.docker.cpus"),
        ("[containers]\nmemory = \"2 chairs\"", "is not a size"),
        ("[containers]\nmemory = \"64MB\"\nprewarm = []", "containers.memory"),
        ("[containers]\nmemory = \"512MB\"\nprewarm = [{ kind = \"nodejs:20\", count = 3 }]", "containers.prewarm"),
        ("[containers]\napi_host = \"public\"", "containers.api_host: \"public\" requires http.public_url"),
        ("[containers]\napi_host = \"https://fn.test\"", "expected `private` or `public`"),
        ("[containers]\ncreations = 0", "containers.creations"),
        ("[containers]\nprewarm_interval = \"0s\"", "containers.prewarm_interval"),
        ("[[containers.prewarm]]\nkind = \"node\"", "containers.prewarm"),
        ("[[containers.prewarm]]\nkind = \"nodejs:20\"\nmemory = \"0MB\"", "containers.prewarm"),
        ("[limits]\nmemory = { min = \"1GB\" }", "limits.memory"),
        ("[limits]\nmemory = { min = \"100KB\" }", "limits.memory"),
        ("[limits]\nconcurrency = { min = 0 }", "limits.concurrency"),
        ("[limits]\nconcurrency = { max = 501 }", "limits.concurrency"),
        ("[limits]\ncode_size = \"1GB\"", "limits.code_size"),
        ("[limits]\npayload_size = \"33MB\"", "limits.payload_size: must be at most 32 MB"),
        ("[limits]\ntruncation_size = \"2MB\"", "limits.truncation_size: must be at most 1 MB"),
        ("[activations]\nretention = \"1h\"", "activations.retention"),
        ("[activations]\nbacklog = 0", "activations.backlog"),
        ("[activations]\nstore_blocking_result_level = \"ALL\"", "unknown variant `ALL`"),
        ("[parameter_storage]\ncurrent = \"aes-256\"", "parameter_storage.current: there is no key 'aes-256'"),
        (
            "[parameter_storage]\nkeys = { \"aes-128\" = \"c2hvcnQ=\" }",
            "parameter_storage.keys: the key 'aes-128' is not base64 of 16 bytes",
        ),
        ("min_free_disk = \"31MB\"", "min_free_disk: must be at least 32 MB"),
        ("node_role = 'worker'", "expected one of `all`, `compute`, `data`"),
        ("node_role = 'Compute'", "needs cluster.join"),
        ("node_role = 'data'\ntags = ['gpu']", "tags: select nodes for code"),
        ("zone = 'eu west'", "zone: \"eu west\" must have 1 to 63"),
        ("tags = ['a,b']", "tags: \"a,b\" must have"),
        ("node_name = \"\"", "node_name"),
        ("dev = true\n[http]\napi_addr = \"0.0.0.0:3233\"", "loopback"),
    ] {
        let error = parse(text).expect_err(text);
        assert!(error.contains(part), "{text:?} gives {error:?}");
    }
    assert!(parse("dev = true\n[http]\napi_addr = \"[::1]:3233\"").is_ok());
}

#[test]
fn each_store_level_leaves_out_what_its_name_says() {
    use protocol::ActivationStatus::{ApplicationError, DeveloperError, Success, WhiskError};
    for (name, stored) in [
        ("STORE_ALWAYS", &[Success, ApplicationError, DeveloperError, WhiskError][..]),
        ("STORE_FAILURES", &[ApplicationError, DeveloperError, WhiskError]),
        ("STORE_FAILURES_NOT_APPLICATION_ERRORS", &[DeveloperError, WhiskError]),
    ] {
        let level = |key| parse(&format!("[activations]\n{key} = \"{name}\"")).unwrap().activations;
        for level in [
            level("store_blocking_result_level").store_blocking_result_level,
            level("store_non_blocking_result_level").store_non_blocking_result_level,
        ] {
            for status in [Success, ApplicationError, DeveloperError, WhiskError] {
                assert_eq!(level.stores(status), stored.contains(&status), "{name} {status:?}");
            }
        }
    }
    let one = parse("[activations]\nstore_blocking_result_level = \"STORE_FAILURES\"").unwrap().activations;
    assert_eq!(one.store_non_blocking_result_level, StoreLevel::StoreAlways, "each key is its own");
}

#[test]
fn a_zero_pause_grace_means_never() {
    assert_eq!(parse("[containers]\npause_grace = \"0s\"").unwrap().containers.pause_grace, None);
}

#[test]
fn an_absent_or_broken_file_is_named() {
    let broken = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(broken.path(), "[http").unwrap();
    for path in [Path::new("/nonexistent/whisp.toml"), broken.path()] {
        let error = Raw::read(Some(path)).unwrap_err().to_string();
        assert!(error.contains(path.to_str().unwrap()), "{error}");
    }
}

#[test]
fn an_error_does_not_quote_a_secret() {
    for (line, quoted) in [
        ("tokn = 'hush' # hüsh", "2 | tokn = '****'"),
        ("token = \"hush", "2 | token = \"****"),
        ("token: hush=a", "line 2"),
        ("hush==", "line 2"),
        ("[clutser]", "2 | [clutser]"),
    ] {
        let Err(error) = file::parse::<Raw>(&format!("[cluster]\n{line}\n")) else { panic!("{line} is accepted") };
        let error = error.to_string();
        assert!(error.contains(quoted) && !error.contains("hush"), "{error}");
    }
}
