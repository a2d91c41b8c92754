//! The keys of each kind of [`Sharing`](super::Sharing). A test lists all others, which belong to one node.

use protocol::ByteSize;

use super::text::SettingText;
use crate::config::{BackendChoice, NodeConfig, maximums};

pub(crate) const RETENTION: &str = "activations.retention";
pub(super) const CURRENT_KEY: &str = "parameter_storage.current";

pub(super) struct AdoptableKey {
    pub name: &'static str,
    pub get: fn(&NodeConfig) -> String,
    /// `None` if the text is unreadable.
    pub set: fn(&mut NodeConfig, &str) -> Option<()>,
}

pub(super) struct ComparedKey {
    /// A key or a section.
    pub name: &'static str,
    /// Whether a node with this configuration must agree.
    pub concerns: fn(&NodeConfig) -> bool,
}

macro_rules! field {
    ($name:expr, $($field:ident).+) => {
        AdoptableKey {
            name: $name,
            get: |config| config.$($field).+.show(),
            set: |config, text| SettingText::read(text).map(|value| config.$($field).+ = value),
        }
    };
}

/// Follows bounds whose maximum the cluster may [raise](maximums).
const MAX_UNSET: &str = ", max unset";

macro_rules! bounds {
    ($name:expr, $field:ident) => {
        AdoptableKey {
            name: $name,
            get: |config| {
                let is_implied = maximums::is_implied(config.limits.$field, config.implied_maximums.$field);
                config.limits.$field.show() + if is_implied { MAX_UNSET } else { "" }
            },
            set: |config, text| {
                config.limits.$field = SettingText::read(text)?;
                config.implied_maximums.$field = text.ends_with(MAX_UNSET).then_some(config.limits.$field.max);
                Some(())
            },
        }
    };
}

/// The code that uses one of these must get it from `SharedSettings::follow`.
pub(super) const LIVE: &[AdoptableKey] = &[
    field!(RETENTION, activations.retention),
    field!("activations.backlog", activations.backlog),
    field!("activations.max_call_depth", max_call_depth),
    field!("activations.store_blocking_result_level", activations.store_blocking_result_level),
    field!("activations.store_non_blocking_result_level", activations.store_non_blocking_result_level),
    field!("apps.max_body", apps.max_body),
    field!("cluster.evict_after", cluster.evict_after),
    field!("dead_letters.max_count", dead_letters.count),
    field!("delayed_calls.max_count", delayed_calls.count),
    field!("feeds.max_per_namespace", feeds.max_per_namespace),
    field!("feeds.max_streams_per_namespace", feeds.max_streams_per_namespace),
    field!("gateway.max_apis", gateway.max_apis),
    field!("http.apps_domain", apps_domain),
    field!("idempotency.ttl", idempotency.ttl),
    field!("idempotency.max_keys", idempotency.max_keys),
    field!("limits.allowed_kinds", limits.allowed_kinds),
    bounds!("limits.timeout", timeout_ms),
    bounds!("limits.memory", memory_mb),
    field!("limits.code_size", limits.exec),
    field!("limits.parameter_size", limits.parameters),
    field!("limits.payload_size", limits.payload),
    field!("limits.truncation_size", limits.truncation),
    field!("limits.invocations_per_minute", limits.invocations_per_minute),
    field!("limits.fires_per_minute", limits.fires_per_minute),
    field!("limits.concurrent_invocations", limits.concurrent_invocations),
    field!("maps.max_size", maps.max_size),
    field!("maps.retention", maps.retention),
    field!("state.max_size", max_state_size),
    field!("usage.price_per_gb_second", prices.per_gb_second),
    field!("usage.price_per_million_activations", prices.per_million_activations),
    field!("usage.currency", prices.currency),
    // A file that sets 0 declares it, although an unset key has the same text.
    AdoptableKey {
        name: "versions.keep",
        get: |config| config.versions.keep.unwrap_or_default().show(),
        set: |config, text| u8::read(text).map(|count| config.versions.keep = Some(count)),
    },
    AdoptableKey {
        name: "dead_letters.max_size",
        get: |config| ByteSize(config.dead_letters.bytes).show(),
        set: |config, text| ByteSize::read(text).map(|size| config.dead_letters.bytes = size.bytes()),
    },
    AdoptableKey {
        name: "delayed_calls.max_size",
        get: |config| ByteSize(config.delayed_calls.bytes).show(),
        set: |config, text| ByteSize::read(text).map(|size| config.delayed_calls.bytes = size.bytes()),
    },
    AdoptableKey {
        name: CURRENT_KEY,
        get: |config| config.parameter_storage.current_id().to_owned(),
        set: |config, id| {
            config.parameter_storage = config.parameter_storage.with_current(id, true);
            Some(())
        },
    },
];

/// These shape what a node sets up once, such as its firewall and its containers' environment.
pub(super) const AT_START: &[AdoptableKey] = &[
    field!("catalog.install", catalog.install),
    field!("containers.denied_networks", containers.denied_networks),
    field!("http.public_url", public_url),
    field!("limits.concurrency", limits.concurrency),
    field!("limits.logs", limits.logs_mb),
];

/// Each key of `parameter_storage.keys` is compared too.
pub(super) const COMPARED: &[ComparedKey] = &[
    ComparedKey { name: "backups", concerns: |config| config.labels.role.stores_data() },
    ComparedKey { name: "containers.allowed_networks", concerns: is_general_host },
    ComparedKey { name: "egress.allowed_networks", concerns: |_| true },
    ComparedKey {
        name: "images.enabled",
        concerns: |config| config.labels.role.runs_code() && config.containers.backend == BackendChoice::Process,
    },
    ComparedKey { name: "sso", concerns: |_| true },
    ComparedKey { name: "tls.acme.accept_terms", concerns: |config| config.tls.is_some() },
    ComparedKey { name: "tls.acme.domains", concerns: |config| config.tls.is_some() },
    ComparedKey { name: "tls.acme.directory", concerns: uses_acme },
];

/// A node with tags may differ on purpose.
fn is_general_host(config: &NodeConfig) -> bool {
    config.labels.role.runs_code() && config.labels.tags.is_empty()
}

fn uses_acme(config: &NodeConfig) -> bool {
    config.tls.as_ref().is_some_and(|tls| tls.certificates.acme.is_some())
}
