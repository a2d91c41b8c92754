//! Settings as people type them, in flags, the environment and the configuration file.

use std::{fs, process::Command, rc::Rc};

use node::config::{BackendChoice, LogFormat, NodeConfig, StoreLevel};
use protocol::ByteSize;
use serde_json::json;
use whisp_testkit::{free_address, isolation};

use crate::cli::{
    command,
    node::{Node, WHISP},
    told,
};

fn load(bytes: impl AsRef<[u8]>) -> Result<NodeConfig, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), bytes).unwrap();
    NodeConfig::load(file.path()).map_err(|error| error.to_string())
}

fn start(command: &mut Command) -> Node {
    Node::spawn(Rc::new(tempfile::tempdir().unwrap()), command).ready()
}

#[test]
fn flags_environment_and_file_accept_the_same_forms() {
    let port = free_address().port();
    let address = format!(" :{port} ");
    let values = [
        ("dev", "Yes"),
        ("log-format", "JSON"),
        ("api-addr", address.as_str()),
        ("backend", " Simulated\r"),
        ("memory", "1.5 gib"),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!(
        "\u{feff}dev = 'Yes'\r\nlog_format = 'JSON'\r\nhttp.api_addr = '{address}'\r\n\
         [containers]\r\nbackend = ' Simulated'\r\nmemory = '1.5 gib'\r\n"
    );
    fs::write(file.path(), text).unwrap();
    let variable = |name: &str| format!("WHISP_{}", name.to_uppercase().replace('-', "_"));
    for command in [
        command(WHISP).arg("start").args(values.map(|(name, value)| format!("--{name}={value}"))),
        command(WHISP).arg("start").envs(values.map(|(name, value)| (variable(name), value))),
        command(WHISP).args(["start", "--config"]).arg(file.path()),
    ] {
        let node = start(command);
        let status = node.status();
        assert_eq!(
            json!([status["dev"], status["api_addr"], status["backend"]["name"], status["containers"]["memory_total"]]),
            json!([true, format!("127.0.0.1:{port}"), "simulated", 1536 << 20]),
            "{command:?}"
        );
        let (_, log) = node.terminate();
        assert!(log.starts_with('{'), "{log}");
    }
}

#[test]
fn other_commands_accept_them_too() {
    let node = Node::start(&["--dev"]);
    let output = |arguments: &[&str]| {
        let (code, text, error) = told(&node.ask(arguments));
        assert_eq!(code, 0, "{arguments:?}: {error}");
        text
    };
    let sizes = ["--maxPayloadSize", "0.5MiB", "--truncationSize", "1Mi"];
    output(&[&["limits", "set", "guest", "--storeActivations", "NO"][..], &sizes[..]].concat());
    let limits = output(&["limits", "get", "guest"]);
    assert_eq!(limits, "storeActivations = False\nmaxPayloadSize = 512 KB\ntruncationSize = 1 MB");
    let (off, on) = (output(&["limits", "enforce", "Off"]), output(&["limits", "enforce", "ON"]));
    assert_ne!(on, off);
    assert_eq!(on, output(&["limits", "enforce", "on"]));
}

#[test]
fn a_mistake_is_named_with_its_setting() {
    let data = tempfile::tempdir().unwrap();
    for (flag, value, reason) in [
        ("memory", "512", "the unit is missing"),
        ("memory", "-1GB", "it is negative"),
        ("memory", "99999999999TB", "it is too large"),
        ("api-addr", "3233", "\"localhost:3233\""),
        ("cluster-addr", "localhost:70000", "the port must be a number up to 65535"),
        ("backend", "podman", "auto, docker, process, simulated"),
        ("dev", "maybe", "yes or no"),
    ] {
        let variable = format!("WHISP_{}", flag.to_uppercase().replace('-', "_"));
        for command in [
            command(WHISP).args(["start", &format!("--{flag}={value}")]),
            command(WHISP).arg("start").env(variable, value),
        ] {
            let (code, _, error) = told(&command.arg("--data-dir").arg(data.path()).output().unwrap());
            assert!(code == 2 && error.contains(&format!("'--{flag}")) && error.contains(reason), "{code} {error}");
        }
    }
    for (line, reason) in [
        ("containers.memory = 512", "the unit is missing"),
        ("containers.memory = 1.5", "the unit is missing"),
        ("drain_timeout = -5", "it is negative"),
        ("drain_timeout = true", "a number and its unit"),
        ("limits.timeout = { max = '99999999999999d' }", "it is too large"),
        ("http.api_addr = 'http://localhost:3233'", "leave out the scheme"),
        ("log_format = 'XML'", "expected `text` or `json`"),
        ("dev = 2", "yes or no"),
    ] {
        let error = load(format!("# settings\n{line}\n")).expect_err(line);
        let (key, _) = line.split_once('=').unwrap();
        assert!(error.contains("line 2") && error.contains(key) && error.contains(reason), "{error}");
    }
}

#[test]
fn every_section_of_the_file_is_lenient() {
    let config = load(
        r#"
        dev = "OFF"
        log_format = "Json"
        min_free_disk = 0
        drain_timeout = "1m30s"
        [http]
        api_addr = ":3233"
        keep_alive = "1.5s"
        [containers]
        backend = "AUTO"
        unsafe_no_sandbox = 1
        memory = "4Gi"
        idle_timeout = "10 min"
        denied_networks = [" 10.0.0.0/8 "]
        prewarm = [{ kind = "nodejs:20", memory = "0.25G" }]
        [activations]
        store_blocking_result_level = "store_failures"
        log_unstored = "on"
        [parameter_storage]
        current = "OFF"
        "#,
    )
    .unwrap();
    assert_eq!((config.dev, config.log_format, config.min_free_disk), (false, LogFormat::Json, ByteSize(0)));
    assert_eq!(config.http.api_addr.to_string(), "0.0.0.0:3233");
    let containers = &config.containers;
    let durations = [config.drain_timeout, config.http.keep_alive, containers.idle_timeout];
    assert_eq!(durations.map(|duration| duration.as_millis()), [90_000, 1500, 600_000]);
    assert_eq!((containers.backend, containers.unsafe_no_sandbox), (BackendChoice::Auto, true));
    assert_eq!(containers.memory, ByteSize::mib(4096));
    assert_eq!(containers.denied_networks[0].to_string(), "10.0.0.0/8");
    assert_eq!(containers.prewarm.as_ref().unwrap()[0].memory, ByteSize::mib(256));
    assert_eq!(config.activations.store_blocking_result_level, StoreLevel::StoreFailures);
    assert!(config.activations.log_unstored && !config.parameter_storage.locks());
}

#[test]
fn the_file_may_come_from_windows() {
    let text = "\u{feff}# Zürich\r\nnode_name = \"größe\"\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(load(bytes).unwrap().node_name, "größe");
    }
    assert!(
        load(b"dev = true\n# Z\xfcrich\n").unwrap_err().ends_with("line 2 is not UTF-8 text; save the file as UTF-8")
    );
    assert!(load(b"\xff\xfed\0e").unwrap_err().ends_with("line 1 is not UTF-8 text; save the file as UTF-8"));
}

#[test]
fn cluster_addresses_take_the_same_forms() {
    let cluster = |lines: &str| load(format!("[cluster]\ntoken = '0123456789abcdef'\n{lines}")).map(|it| it.cluster);
    let local = cluster("addr = 'LOCALHOST:7234'\njoin = [':7233', ' Localhost:7235 ', '']").unwrap();
    assert_eq!(local.advertise_addr, "127.0.0.1:7234");
    assert_eq!(local.join, ["127.0.0.1:7233", "Localhost:7235"]);
    let public = cluster("addr = ':7233'\nadvertise_addr = ' a.example:7233'\njoin = ['b.example:7233']").unwrap();
    assert_eq!(public.addr.unwrap().to_string(), "0.0.0.0:7233");
    assert_eq!(public.advertise_addr, "a.example:7233");
    assert_eq!(cluster("addr = '10.0.0.1:7233'\nadvertise_addr = ':8000'").unwrap().advertise_addr, "10.0.0.1:8000");
    for (lines, start) in [
        ("addr = ':7233'", "cluster.advertise_addr: is required"),
        ("addr = ':7233'\nadvertise_addr = ':7233'", "cluster.advertise_addr: is required"),
        ("join = [' ']", "cluster.join: \" \" is not a valid host:port"),
    ] {
        let error = cluster(lines).expect_err(lines);
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn host_names_are_resolved() {
    isolation::run(|| {
        fs::write("/tmp/hosts", "fd00::7 both six\n10.0.0.7 both\n127.0.0.7 home\n").unwrap();
        rustix::mount::mount_bind("/tmp/hosts", "/etc/hosts").unwrap();
        let api = |dev: bool, host: &str| {
            load(format!("dev = {dev}\nhttp.api_addr = '{host}:3233'")).map(|config| config.http.api_addr.to_string())
        };
        assert_eq!(api(false, "Both").as_deref(), Ok("10.0.0.7:3233"));
        assert_eq!(api(false, "six").as_deref(), Ok("[fd00::7]:3233"));
        assert_eq!(api(true, "home").as_deref(), Ok("127.0.0.7:3233"));
        assert!(api(true, "both").unwrap_err().starts_with("dev: requires a loopback API address"));
        assert!(api(false, "unknown").unwrap_err().starts_with("http.api_addr: cannot resolve \"unknown\": "));
    });
}
