//! `whisp limits`: mirrors the commands and output of OpenWhisk's `wskadmin limits`, and adds `enforce` and `quota`.

mod quota;

use clap::{Subcommand, ValueEnum};
use serde_json::json;
use whisp_admin_api::{Done, Enforce, LimitsStored, LimitsUpdate, OfNamespace, SetLimits, THROTTLING_PATH, Throttling};

use super::{CliError, Target, client, print};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set limits for a namespace; limits that are not given stay unchanged
    Set(Box<Set>),
    /// Print the limits set for a namespace
    Get {
        /// The namespace
        namespace: String,
        #[command(flatten)]
        target: Target,
    },
    /// Delete the limits of a namespace, reverting to the system limits
    Delete {
        /// The namespace
        namespace: String,
        #[command(flatten)]
        target: Target,
    },
    /// Set, remove or show how many entities and bytes a namespace may store
    Quota(quota::Quota),
    /// Turn enforcement of the system-wide rate limits on or off for the cluster, or show its state
    Enforce {
        /// The new state; rates set with `whisp limits set` hold in either
        state: Option<Switch>,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    On,
    Off,
}

/// The flags are named as in OpenWhisk's `wskadmin`.
#[derive(Debug, clap::Args)]
#[command(rename_all = "camelCase")]
pub struct Set {
    /// The namespace
    namespace: String,
    /// Action invocations per minute and API key, across the cluster
    #[arg(long, value_name = "N")]
    invocations_per_minute: Option<u32>,
    /// Trigger fires per minute and API key, across the cluster
    #[arg(long, value_name = "N")]
    fires_per_minute: Option<u32>,
    /// Unfinished invocations of the namespace, across the cluster
    #[arg(long, value_name = "N")]
    concurrent_invocations: Option<u32>,
    /// Allowed action kinds, such as nodejs:20
    #[arg(long, value_name = "KIND", num_args = 1..)]
    allowed_kinds: Option<Vec<String>>,
    /// Whether activation records are stored
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set)]
    store_activations: Option<bool>,
    /// Minimum memory limit of an action; a bare number is in megabytes
    #[arg(long, value_name = "SIZE", value_parser = whisp_client::units::megabytes)]
    min_action_memory: Option<u32>,
    /// Maximum memory limit of an action; a bare number is in megabytes
    #[arg(long, value_name = "SIZE", value_parser = whisp_client::units::megabytes)]
    max_action_memory: Option<u32>,
    /// Minimum log size limit of an action; a bare number is in megabytes
    #[arg(long, value_name = "SIZE", value_parser = whisp_client::units::megabytes)]
    min_action_logs: Option<u32>,
    /// Maximum log size limit of an action; a bare number is in megabytes
    #[arg(long, value_name = "SIZE", value_parser = whisp_client::units::megabytes)]
    max_action_logs: Option<u32>,
    /// Minimum timeout of an action; a bare number is in milliseconds
    #[arg(long, value_name = "DURATION", value_parser = whisp_client::units::milliseconds)]
    min_action_timeout: Option<u32>,
    /// Maximum timeout of an action; a bare number is in milliseconds
    #[arg(long, value_name = "DURATION", value_parser = whisp_client::units::milliseconds)]
    max_action_timeout: Option<u32>,
    /// Minimum limit on concurrent activations per container
    #[arg(long, value_name = "N")]
    min_action_concurrency: Option<u32>,
    /// Maximum limit on concurrent activations per container
    #[arg(long, value_name = "N")]
    max_action_concurrency: Option<u32>,
    /// Maximum size of an entity's parameters, such as "1 MB"
    #[arg(long, value_name = "SIZE", value_parser = super::lenient::api_size)]
    max_parameter_size: Option<String>,
    /// Maximum size of an invocation's arguments, such as "1 MB"
    #[arg(long, value_name = "SIZE", value_parser = super::lenient::api_size)]
    max_payload_size: Option<String>,
    /// Size to which an oversized result is truncated, such as "1 MB"
    #[arg(long, value_name = "SIZE", value_parser = super::lenient::api_size)]
    truncation_size: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Set {
    fn limits(&self) -> LimitsUpdate {
        LimitsUpdate {
            invocations_per_minute: self.invocations_per_minute,
            fires_per_minute: self.fires_per_minute,
            concurrent_invocations: self.concurrent_invocations,
            allowed_kinds: self.allowed_kinds.clone(),
            store_activations: self.store_activations,
            min_action_memory: self.min_action_memory,
            max_action_memory: self.max_action_memory,
            min_action_logs: self.min_action_logs,
            max_action_logs: self.max_action_logs,
            min_action_timeout: self.min_action_timeout,
            max_action_timeout: self.max_action_timeout,
            min_action_concurrency: self.min_action_concurrency,
            max_action_concurrency: self.max_action_concurrency,
            max_parameter_size: self.max_parameter_size.clone(),
            max_payload_size: self.max_payload_size.clone(),
            truncation_size: self.truncation_size.clone(),
        }
    }
}

#[derive(serde::Deserialize)]
struct Reviewed {
    #[serde(flatten)]
    limits: LimitsUpdate,
    #[serde(default)]
    warnings: Vec<String>,
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::Set(set) => {
            let (target, limits) = (&set.target, set.limits());
            if limits == LimitsUpdate::default() {
                return Err(CliError::Usage("no limit is given: see `whisp limits set --help`".to_owned()));
            }
            let request = SetLimits { namespace: set.namespace.clone(), limits };
            let LimitsStored { warnings } = client::post(target, "/limits/set", &request)?;
            for warning in warnings {
                eprintln!("whisp: warning: {warning}");
            }
            print(target, &format!("Limits successfully set for \"{}\"", set.namespace), &request)
        }
        Command::Get { namespace, target } => {
            let Reviewed { limits, warnings } =
                client::post(&target, "/limits/get?warnings=true", &OfNamespace { namespace })?;
            for warning in warnings {
                eprintln!("whisp: warning: {warning}");
            }
            print(&target, &limits.to_string(), &limits)
        }
        Command::Delete { namespace, target } => {
            let json = json!({ "deleted": { "limits": namespace } });
            let _: Done = client::post(&target, "/limits/delete", &OfNamespace { namespace })?;
            print(&target, "Limits deleted", &json)
        }
        Command::Quota(quota) => quota.run(),
        Command::Enforce { state, target } => {
            let now: Throttling = match state {
                Some(state) => client::post(&target, THROTTLING_PATH, &Enforce { on: state == Switch::On })?,
                None => client::get(&target, THROTTLING_PATH)?,
            };
            let text = match &now {
                Throttling { enforced: true } => "on: all rate limits are enforced".to_owned(),
                Throttling { enforced: false } => "off: only rates set with `whisp limits set` are enforced".to_owned(),
            };
            print(&target, &text, &now)
        }
    }
}
