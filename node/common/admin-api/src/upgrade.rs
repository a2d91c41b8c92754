//! The bodies of `/cluster/finalize`, and the progress of an upgrade.

use protocol::{ShardId, level::FeatureLevel};
use serde::{Deserialize, Serialize};

/// What finalizing would change.
#[derive(Debug, Serialize, Deserialize)]
pub struct FinalizePlan {
    pub level: FeatureLevel,
    pub target_level: FeatureLevel,
    /// Those that become web actions.
    pub public_actions: AffectedActions,
    /// Those whose limit `instances` takes effect.
    #[serde(default)]
    pub capped_actions: AffectedActions,
    /// Those whose annotation `invoker-resources` takes effect.
    #[serde(default)]
    pub tagged_actions: AffectedActions,
    /// The addresses that the key and token policies of APIs close.
    #[serde(default)]
    pub closed_addresses: AffectedActions,
}

/// The actions, or their addresses, whose behaviour finalizing changes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AffectedActions {
    pub count: usize,
    /// Fully qualified. The node truncates a long list.
    pub names: Vec<String>,
    /// Identifies the whole list.
    pub digest: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Confirmation {
    /// The digest of the list that the operator approved; `None` approves any list.
    pub public_actions: Option<u64>,
    /// The digest of the addresses that the operator was shown. `None` approves only an empty list, because the client of
    /// release 0.7.0 shows none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_addresses: Option<u64>,
}

/// The member `upgrade` of `whisp status --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct UpgradeProgress {
    /// The cluster's level as applied on this node.
    pub level: FeatureLevel,
    pub members: Vec<MemberVersion>,
    pub next_step: NextStep,
    /// `next_step` as a sentence.
    pub advice: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MemberVersion {
    pub id: u64,
    pub name: String,
    /// `None` if the member is down.
    pub version: Option<String>,
    /// Like `data_version`, `None` if the member did not answer.
    pub highest_level: Option<FeatureLevel>,
    pub data_version: Option<FeatureLevel>,
    /// The levels of its replicas, from which the node derives its advice.
    #[serde(skip)]
    pub shards: Vec<(ShardId, FeatureLevel)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NextStep {
    None,
    /// Some members are older or down.
    UpgradeNodes,
    Finalize,
    ResumeFinalize,
}
