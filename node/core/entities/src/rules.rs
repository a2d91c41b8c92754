//! Rule operations: create, update, get, delete, enable and disable. A rule and its trigger's link to it change in one
//! transaction.

use protocol::{
    ErrorCode, FullyQualifiedName, Revision,
    command::{MetaKey, MetaOp, MetaTxn},
    entity::{Entity, Rule, RuleLink, RuleStatus, SemVer, Trigger, rule::RuleBody, trigger::MAX_RULES},
    messages,
};
use whisp_base::clock;

use super::{
    DiskUse, Entities, EntityError, Source,
    precondition::{self, IfMatch},
    references,
    resolve::reference::Reference,
    transactions::unchanged,
};

impl Entities {
    /// The rule `name` and its status.
    ///
    /// # Errors
    /// Missing (404), or another kind of entity (409).
    pub async fn rule(&self, name: FullyQualifiedName) -> Result<(Rule, RuleStatus), EntityError> {
        self.reading(move |entities| {
            let (_, rule) = read(&entities.0.meta, &name)?.ok_or_else(EntityError::missing)?;
            let status = status(read_trigger(&entities.0.meta, &rule.trigger)?.as_ref(), &name);
            Ok((rule, status))
        })
        .await
    }

    /// Creates the rule `name`, active, or updates it and keeps its status.
    ///
    /// # Errors
    /// The trigger or action is missing (400) or not readable (403, 404); the rule already exists or is another kind of
    /// entity (409); the annotation `ordered` is refused (400).
    pub async fn put_rule(
        &self,
        name: FullyQualifiedName,
        mut body: RuleBody,
        overwrite: bool,
        if_match: Option<IfMatch>,
    ) -> Result<(Rule, RuleStatus), EntityError> {
        body.trigger = body.trigger.map(|trigger| trigger.resolved_in(&name.path.namespace));
        body.action = body.action.map(|action| action.resolved_in(&name.path.namespace));
        self.transact(DiskUse::Grows, move |entities| entities.plan_rule(&name, body.clone(), overwrite, if_match))
            .await
    }

    fn plan_rule(
        &self,
        name: &FullyQualifiedName,
        body: RuleBody,
        overwrite: bool,
        if_match: Option<IfMatch>,
    ) -> Result<((Rule, RuleStatus), MetaTxn), EntityError> {
        let (source, caller) = (&self.0.meta, &name.path.namespace);
        references::check_access(source, caller, body.trigger.iter().chain(&body.action))?;
        if let Some(annotations) = &body.annotations {
            self.check_rule_ordering(annotations)?;
        }
        let mut txn = MetaTxn::default();
        let known = read(source, name)?;
        precondition::check(if_match, known.as_ref().map(|(_, it)| (it.version, it.updated_ms)))?;
        let (rule, status) = match known {
            None => {
                txn.conditions.push(unchanged(name, None));
                (created(name, body)?, RuleStatus::Active)
            }
            Some((revision, stored)) if overwrite => {
                txn.conditions.push(unchanged(name, Some(revision)));
                if body.action.is_none() {
                    Reference { name: &stored.action, user: caller, written_at: revision }.check_in(source)?;
                }
                let old_trigger = read_trigger(source, &stored.trigger)?;
                let status = status(old_trigger.as_ref(), name);
                let rule = updated(stored, body);
                if let Some(old) = old_trigger.filter(|(_, old)| old.fqn() != rule.trigger) {
                    self.change_trigger(&mut txn, old, |trigger| trigger.detach(name));
                }
                (rule, status)
            }
            Some(_) => return Err(EntityError::conflict(messages::ALREADY_EXISTS)),
        };
        let missing = |what, name| EntityError::bad_request(messages::referenced_entity_missing(what, name));
        let trigger = read_trigger(source, &rule.trigger)?.ok_or_else(|| missing("trigger", &rule.trigger))?;
        if references::action(source, caller, &rule.action)?.is_none() {
            return Err(missing("action", &rule.action));
        }
        whisp_feeds::check_rule_against_feed(source, &rule, &mut txn)?;
        self.attach(&mut txn, trigger, &rule, status)?;
        txn.ops.push(self.put_op(&Entity::Rule(rule.clone())));
        Ok(((rule, status), txn))
    }

    /// Enables or disables the rule `name`. Changes neither versions nor update times.
    ///
    /// # Errors
    /// As [`Self::rule`]; also 404 for enabling a rule whose trigger is gone.
    pub async fn set_rule_status(&self, name: FullyQualifiedName, wanted: RuleStatus) -> Result<(), EntityError> {
        self.transact(DiskUse::Grows, move |entities| {
            let (revision, rule) = read(&entities.0.meta, &name)?.ok_or_else(EntityError::missing)?;
            let mut txn = MetaTxn { conditions: vec![unchanged(&name, Some(revision))], ops: Vec::new() };
            let trigger = read_trigger(&entities.0.meta, &rule.trigger)?;
            if status(trigger.as_ref(), &name) != wanted {
                if wanted == RuleStatus::Active {
                    whisp_feeds::check_rule_against_feed(&entities.0.meta, &rule, &mut txn)?;
                }
                let gone = || EntityError::refused(ErrorCode::NotFound, messages::RULE_WITHOUT_TRIGGER);
                entities.attach(&mut txn, trigger.ok_or_else(gone)?, &rule, wanted)?;
            }
            Ok(((), txn))
        })
        .await
    }

    /// Deletes the rule `name` and returns it.
    ///
    /// # Errors
    /// As [`Self::rule`].
    pub async fn delete_rule(&self, name: FullyQualifiedName) -> Result<Rule, EntityError> {
        self.transact(DiskUse::Shrinks, move |entities| {
            let (revision, rule) = read(&entities.0.meta, &name)?.ok_or_else(EntityError::missing)?;
            let ops = vec![MetaOp::Delete(MetaKey::Entity(name.clone()))];
            let mut txn = MetaTxn { conditions: vec![unchanged(&name, Some(revision))], ops };
            match read_trigger(&entities.0.meta, &rule.trigger)? {
                Some(trigger) => entities.change_trigger(&mut txn, trigger, |trigger| trigger.detach(&name)),
                // The trigger could be recreated and the rule enabled before this commits, leaving a dangling link.
                None => {
                    let revision = entities.0.meta.entity(&rule.trigger)?.map(|(revision, _)| revision);
                    txn.conditions.push(unchanged(&rule.trigger, revision));
                }
            }
            Ok((rule, txn))
        })
        .await
    }

    /// Adds to `txn` the link from `trigger` to `rule`.
    fn attach(
        &self,
        txn: &mut MetaTxn,
        trigger: (Revision, Trigger),
        rule: &Rule,
        status: RuleStatus,
    ) -> Result<(), EntityError> {
        let link = RuleLink { rule: rule.fqn(), action: rule.action.clone(), status };
        if trigger.1.links().len() >= MAX_RULES && trigger.1.status_of(&link.rule).is_none() {
            return Err(EntityError::bad_request(messages::too_many_rules(&rule.trigger, MAX_RULES)));
        }
        if status == RuleStatus::Active && trigger.1.links().iter().all(|other| other.status != RuleStatus::Active) {
            whisp_feeds::schedule_control::drop_missed_ticks(&self.0.meta, &rule.trigger, txn)?;
        }
        self.change_trigger(txn, trigger, |trigger| trigger.attach(link));
        Ok(())
    }

    fn change_trigger(
        &self,
        txn: &mut MetaTxn,
        (revision, mut trigger): (Revision, Trigger),
        change: impl FnOnce(&mut Trigger),
    ) {
        change(&mut trigger);
        txn.conditions.push(unchanged(&trigger.fqn(), Some(revision)));
        txn.ops.push(self.put_op(&Entity::Trigger(trigger)));
    }
}

fn read(source: &impl Source, name: &FullyQualifiedName) -> Result<Option<(Revision, Rule)>, EntityError> {
    match source.entity(name)? {
        None => Ok(None),
        Some((revision, Entity::Rule(rule))) => Ok(Some((revision, rule))),
        Some(_) => Err(EntityError::conflict(messages::WRONG_COLLECTION)),
    }
}

/// `None` also if another kind of entity has the name.
fn read_trigger(source: &impl Source, name: &FullyQualifiedName) -> Result<Option<(Revision, Trigger)>, EntityError> {
    Ok(match source.entity(name)? {
        Some((revision, Entity::Trigger(trigger))) => Some((revision, trigger)),
        _ => None,
    })
}

/// A rule is inactive if its trigger was deleted, even if a new one has the same name.
fn status(trigger: Option<&(Revision, Trigger)>, rule: &FullyQualifiedName) -> RuleStatus {
    trigger.and_then(|(_, trigger)| trigger.status_of(rule)).unwrap_or(RuleStatus::Inactive)
}

fn created(name: &FullyQualifiedName, body: RuleBody) -> Result<Rule, EntityError> {
    let (trigger, action) =
        body.trigger.zip(body.action).ok_or_else(|| EntityError::bad_request(messages::RULE_INCOMPLETE))?;
    Ok(Rule {
        namespace: name.path.namespace.clone(),
        name: name.name.clone(),
        version: body.version.unwrap_or(SemVer::FIRST),
        publish: body.publish.unwrap_or(false),
        trigger,
        action,
        annotations: body.annotations.unwrap_or_default(),
        updated_ms: clock::unix_ms(),
    })
}

fn updated(stored: Rule, body: RuleBody) -> Rule {
    Rule {
        version: body.version.unwrap_or(stored.version.next_patch()),
        publish: body.publish.unwrap_or(stored.publish),
        trigger: body.trigger.unwrap_or(stored.trigger),
        action: body.action.unwrap_or(stored.action),
        annotations: body.annotations.unwrap_or(stored.annotations),
        updated_ms: clock::unix_ms(),
        ..stored
    }
}
