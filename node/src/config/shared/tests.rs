use whisp_cluster::roster::NodeProfile;

use super::*;
use crate::config::tests::{every_key, parse};

/// The keys that belong to one node, by section. `raft` has its own agreement, and `cluster.token` its own check.
const LOCAL: &str = "
    : data_dir min_free_disk node_name node_role zone tags dev log_format drain_timeout host_folders
    activations: log_unstored
    apps: compress max_streams idle_timeout drain_grace static_memory static_disk
    auth: failed_logins_per_minute
    builds: concurrency memory scratch timeout max_output cache
    catalog: restore
    cluster: addr advertise_addr join bootstrap_expect token leave_on_stop isolated_serving
    containers: backend unsafe_no_sandbox memory run_buffer creations pause_grace idle_timeout runtimes_manifest
    containers: prewarm_interval mtu scratch network dns api_host code_cache max_code_size prewarm docker
    containers: pip_index_url npm_registry_url go_proxy_url maven_repository_url cargo_index_url unsafe_no_nftables
    dashboard: addr tls
    development: host_network inspect
    egress: network max_workers proxy no_proxy proxy_hosts
    feeds: connector_memory
    http: api_addr workers connections_per_worker keep_alive head_timeout body_timeout trusted_proxies trusted_headers
    http: shutdown_delay unsafe_public_plain_http
    images: kinds cache max_size pull_timeout insecure_registries ca_file
    logs: max_size
    metrics: addr max_functions on_api allowed_networks
    raft: shards profile meta shard
    runtimes: dir search_path interpreters
    storage: block_cache background_jobs
    threads: work raft actors
    tls: addr http2 certificates names acme.certificates_per_week acme.email acme.ca_file
    tls: acme.eab_key_id acme.eab_hmac_key acme.eab_hmac_key_file
    toolchains: download channel max_size keep_unused timeout allowed_programs
    tracing: otlp_endpoint sample_ratio follow_caller";

fn shared_names() -> impl Iterator<Item = &'static str> {
    let compared = COMPARED.iter().map(|key| key.name).chain(["parameter_storage.keys"]);
    LIVE.iter().chain(AT_START).map(|key| key.name).chain(compared)
}

#[test]
fn every_key_has_one_class_and_the_manual_lists_the_shared_ones() {
    fn strike(table: &toml::Table, prefix: &str, classified: &mut Vec<String>) {
        for (key, value) in table {
            let name = format!("{prefix}{key}");
            match (classified.iter().position(|known| *known == name), value.as_table()) {
                (Some(index), _) => _ = classified.remove(index),
                (None, Some(inner)) if !inner.is_empty() => strike(inner, &format!("{name}."), classified),
                _ => panic!("{name} is not classified"),
            }
        }
    }
    let mut classified: Vec<String> = shared_names().map(str::to_owned).collect();
    for (section, keys) in LOCAL.lines().filter_map(|line| line.trim().split_once(": ")) {
        classified.extend(keys.split(' ').map(|key| format!("{section}.{key}").trim_start_matches('.').to_owned()));
    }
    strike(&every_key(), "", &mut classified);
    assert_eq!(classified, [""; 0], "these are classified twice, or do not exist");
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cluster.md")).unwrap();
    assert_eq!(Vec::from_iter(shared_names().filter(|name| !manual.contains(&format!("`{name}`")))), [""; 0]);
}

/// The effective configuration of each node after all have joined in turn.
fn cluster<const N: usize>(files: [&str; N]) -> (Roster, [NodeConfig; N]) {
    let own = files.map(|file| NodeConfig { written: WrittenKeys::of(&file.parse().unwrap()), ..parse(file).unwrap() });
    let mut roster = Roster::default();
    for (node, config) in own.iter().enumerate() {
        roster.set_profile(NodeId(node as u64), NodeProfile { settings: declared(config), ..NodeProfile::default() });
    }
    let configs = std::array::from_fn(|node| effective(&own[node], &roster, NodeId(node as u64)));
    (roster, configs)
}

#[test]
fn a_node_without_a_file_gets_every_adoptable_value() {
    let file = "
        activations = { retention = '36h', backlog = 1, max_call_depth = 9, \
            store_blocking_result_level = 'STORE_FAILURES', \
            store_non_blocking_result_level = 'STORE_FAILURES_NOT_APPLICATION_ERRORS' }
        apps.max_body = '1025KB'
        catalog.install = false
        cluster.evict_after = '1500ms'
        containers.denied_networks = ['10.0.0.0/8']
        dead_letters = { max_count = 2, max_size = '3MB' }
        delayed_calls = { max_count = 22, max_size = '23MB' }
        feeds = { max_per_namespace = 4, max_streams_per_namespace = 3 }
        gateway.max_apis = 5
        http = { apps_domain = 'apps.test', public_url = 'https://fn.test' }
        idempotency = { ttl = '6m', max_keys = 7 }
        maps = { max_size = '20MB', retention = '21h' }
        state.max_size = '0'
        usage = { price_per_gb_second = 0.000017, price_per_million_activations = 0.2, currency = 'EUR' }
        versions.keep = 8
        limits = { allowed_kinds = ['go:1'], timeout.max = '9m', memory.max = '2GB', logs.max = '11MB', \
            concurrency.max = 12, code_size = '13MB', parameter_size = '14KB', payload_size = '15KB', \
            truncation_size = '16KB', invocations_per_minute = 17, fires_per_minute = 18, concurrent_invocations = 19 }
        parameter_storage.current = 'off'";
    let (roster, [_, adopted]) = cluster([file, ""]);
    assert_eq!(in_effect(&adopted, &adopted, &roster).len(), LIVE.len() + AT_START.len());
    assert_eq!(format!("{adopted:?}"), format!("{:?}", parse(file).unwrap()));
}

#[test]
fn a_difference_keeps_the_longest_retention_and_otherwise_the_stored_value() {
    let (_, configs) = cluster([
        "activations = { retention = '2d', backlog = 5 }",
        "activations = { retention = '7d', backlog = 9 }",
        "",
    ]);
    assert_eq!(configs.map(|it| (it.activations.retention.as_secs() / 86_400, it.activations.backlog)), [(7, 5); 3]);
}

#[test]
fn a_retention_below_the_default_needs_a_majority_once() {
    let short = "activations.retention = '1d'";
    for (files, days) in [(["", "", short], 7), (["", short, short], 1), ([short, "", ""], 1)] {
        assert_eq!(cluster(files).1.map(|it| it.activations.retention.as_secs() / 86_400), [days; 3], "{files:?}");
    }
}

#[test]
fn access_to_the_host_and_keys_are_compared_but_never_adopted() {
    let key =
        |key: &str| format!("parameter_storage = {{ current = 'aes-128', keys.aes-128 = '{}A==' }}", key.repeat(21));
    let first = key("B") + "\ncontainers.allowed_networks = ['127.0.0.1:5432']";
    let (roster, configs) = cluster([&first, "containers.allowed_networks = []", &key("C"), &key("B")]);
    assert_eq!(configs.each_ref().map(|it| it.parameter_storage.locks()), [true, false, false, true]);
    assert_eq!(configs.each_ref().map(|it| it.process.network.access.is_empty()), [false, true, true, true]);
    let networks: Vec<_> = roster.declarations("containers.allowed_networks").map(|(_, it)| it == UNSET).collect();
    assert_eq!(networks, [false, true, true, true]);
    assert!(!format!("{roster:?}").contains("BBBB"));
}

#[test]
fn a_new_cluster_raises_only_the_maximums_that_no_node_sets() {
    for (file, largest_mb, expected) in [
        ("", 4096, (4096, 3_600_000)),
        ("", 256, (512, 3_600_000)),
        ("limits = { memory.max = '512MB', timeout.max = '5m' }", 4096, (512, 300_000)),
        ("limits = { memory.standard = '128MB', timeout.standard = '10m' }", 4096, (4096, 3_600_000)),
        ("limits = { memory.max = '8GB', timeout.standard = '2h' }", 4096, (8192, 7_200_000)),
    ] {
        for mut config in cluster([file, ""]).1 {
            crate::config::maximums::raise_implied(&mut config, largest_mb);
            assert_eq!((config.limits.memory_mb.max, config.limits.timeout_ms.max), expected, "{file}");
        }
    }
}

#[test]
fn the_fingerprint_of_a_compared_key_is_frozen() {
    let written = WrittenKeys::of(&toml::from_str("sso = { b = [2, ' x '], a = true, c = false }").unwrap());
    assert_eq!(written.fingerprints["sso"], "fingerprint 72c837ff");
}
