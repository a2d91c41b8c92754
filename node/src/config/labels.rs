//! `node_role`, `zone` and `tags`.

use std::collections::BTreeSet;

use whisp_admin_api::{NodeLabels, NodeRole};
use whisp_public_api::settings::tags::{LABEL_RULE, MAX_TAGS, is_label};

use super::ConfigError;

pub(crate) fn parse_role(text: &str) -> Result<NodeRole, &'static str> {
    let mut roles = [NodeRole::All, NodeRole::Compute, NodeRole::Data].into_iter();
    roles.find(|role| role.as_str().eq_ignore_ascii_case(text.trim())).ok_or("expected all, compute or data")
}

/// An empty zone or tag counts as none, because templates fill them from labels that a machine may lack.
pub(super) fn checked(role: NodeRole, zone: Option<String>, tags: Vec<String>) -> Result<NodeLabels, ConfigError> {
    let zone = zone.and_then(|zone| label("zone", &zone)).transpose()?;
    let tags: BTreeSet<String> = tags.iter().filter_map(|tag| label("tags", tag)).collect::<Result<_, _>>()?;
    if tags.len() > MAX_TAGS {
        return Err(ConfigError::invalid("tags", format!("must have at most {MAX_TAGS} entries")));
    }
    if !role.runs_code() && !tags.is_empty() {
        return Err(ConfigError::invalid(
            "tags",
            "select nodes for code, which a node with the role data does not run",
        ));
    }
    Ok(NodeLabels { role, zone, tags, architecture: Some(std::env::consts::ARCH.to_owned()) })
}

fn label(key: &'static str, text: &str) -> Option<Result<String, ConfigError>> {
    match text.trim() {
        "" => None,
        text if is_label(text) => Some(Ok(text.to_owned())),
        text => Some(Err(ConfigError::invalid(key, format!("{text:?} must have {LABEL_RULE}")))),
    }
}
