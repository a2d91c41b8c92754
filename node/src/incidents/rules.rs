//! Finds the active rules that cannot invoke their action, before an event is lost. A shard adds the events that a rule
//! does drop to the same incident.

use std::collections::BTreeSet;

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName,
    command::MetaKey,
    entity::{Collection, RuleLink, RuleStatus},
    incident::{Finding, IncidentKey, IncidentKind},
    messages,
};
use whisp_base::background::{self, Changes, PassError, WorkQueue, loops::INCIDENT_SURVEY};
use whisp_cluster::raft::Groups;
use whisp_entities::{Entities, EntityError};

/// The namespaces whose entities have changed. Only a full pass notices a change to another namespace's package.
pub(super) struct RuleWatch {
    changed: WorkQueue<EntityName>,
    /// A namespace waits here until this node leads its shard.
    unchecked: BTreeSet<EntityName>,
}

impl RuleWatch {
    pub fn new(groups: &Groups) -> Self {
        let changed = groups.changed_keys(|key| match key {
            MetaKey::Entity(name) => Some(name.path.namespace.clone()),
            _ => None,
        });
        Self { changed, unchecked: BTreeSet::new() }
    }

    pub fn request_full_pass(&self) {
        self.changed.request_full_pass();
    }

    /// The rules that may have broken since the last call, and that this node must assess.
    pub async fn take(&mut self, groups: &Groups, entities: &Entities) -> Vec<IncidentKey> {
        match self.changed.take() {
            Changes::Keys(namespaces) => self.unchecked.extend(namespaces),
            Changes::Unknown => self.unchecked = INCIDENT_SURVEY.retry(|| namespaces_with_rules(groups)).await,
        }
        let mut keys = Vec::new();
        if !groups.has_level(IncidentKind::Rule.required_level()) {
            return keys;
        }
        for namespace in std::mem::take(&mut self.unchecked) {
            if groups.leads(groups.shard_of(&namespace)) {
                keys.extend(INCIDENT_SURVEY.retry(|| rules_of(entities, &namespace)).await);
            } else {
                self.unchecked.insert(namespace);
            }
        }
        keys
    }
}

async fn namespaces_with_rules(groups: &Groups) -> Result<BTreeSet<EntityName>, PassError> {
    let meta = groups.store().meta();
    Ok(background::blocking(move || meta.namespaces_with(Collection::Rules)).await?)
}

async fn rules_of(entities: &Entities, namespace: &EntityName) -> Result<Vec<IncidentKey>, PassError> {
    let rules = entities.list(namespace.clone(), Collection::Rules, 0, usize::MAX).await?;
    Ok(rules.iter().map(|rule| IncidentKey::new(namespace, IncidentKind::Rule, rule.name.as_str())).collect())
}

pub(super) async fn assess(entities: &Entities, name: FullyQualifiedName) -> Result<Finding, EntityError> {
    let rule = match entities.rule(name).await {
        Ok((rule, RuleStatus::Active)) => rule,
        Ok(_) | Err(EntityError::Refused(..)) => return Ok(Finding::Dismissed),
        Err(error) => return Err(error),
    };
    let link = RuleLink { rule: rule.fqn(), action: rule.action.clone(), status: RuleStatus::Active };
    let Some(fault) = fault(entities, &rule.namespace, &link).await? else { return Ok(Finding::Healthy) };
    let (trigger, action) = (rule.trigger.name, rule.action);
    let message = format!("The action /{action} {fault} The rule runs nothing for the trigger {trigger}.");
    Ok(Finding::Down { message, count: 1 })
}

/// Why a fire would not invoke the action of `link`, as the rest of a sentence about it.
async fn fault(entities: &Entities, caller: &EntityName, link: &RuleLink) -> Result<Option<String>, EntityError> {
    let action = match entities.resolve_link(caller, link).await {
        Err(EntityError::Refused(ErrorCode::Forbidden, _)) => return Ok(Some("is no longer shared.".to_owned())),
        Err(EntityError::Refused(..)) => return Ok(Some("does not exist.".to_owned())),
        action => action?,
    };
    let kind = action.action.exec.kind();
    if entities.kinds().is_deprecated(kind) {
        return Ok(Some(format!("cannot run. {}", messages::runtime_deprecated(kind))));
    }
    match entities.check_invocation(caller, &action).await {
        Err(EntityError::Refused(..)) => Ok(Some("has a component that is gone or no longer shared.".to_owned())),
        checked => checked.map(|()| None),
    }
}
