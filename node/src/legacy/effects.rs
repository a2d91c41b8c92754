//! The settings that an old level stored without acting on them.

use std::ops::ControlFlow;

use protocol::{
    FullyQualifiedName, Revision, annotations, codec,
    command::{Condition, ListEntry, MetaCommand, MetaKey, MetaOp, MetaReply, MetaTxn},
    entity::{Action, Collection, Entity},
    level::FeatureLevel,
};
use raft_store::MetaReader;
use whisp_cluster::{
    entities::{EntityError, decode},
    migration::MigrationError,
    raft::{Groups, ProposeError},
};
use whisp_gateway::hosts::{CLAIMS, Claim};

const HELD_BACK: &str = "Held back: `web-export` would have made these actions public, so it was set to false. To \
                         publish one, run `whisp action update NAME --web true`.";

/// A setting that takes effect with the migration.
struct Activated {
    level: FeatureLevel,
    heading: &'static str,
    is_set: fn(&Entity) -> bool,
}

const ACTIVATED: [Activated; 5] = [
    Activated {
        level: FeatureLevel::V2,
        heading: "Activated: these actions have the annotation `retry`, and their failed calls run again.",
        is_set: |entity| matches!(entity, Entity::Action(it) if it.annotations.get(annotations::RETRY).is_some()),
    },
    Activated {
        level: FeatureLevel::V2,
        heading: "Activated: these actions have the annotation `conductor`, and run as compositions.",
        is_set: |entity| matches!(entity, Entity::Action(it) if it.is_conductor()),
    },
    Activated {
        level: FeatureLevel::V4,
        heading: "Activated: these rules have the annotation `ordered`, and run their events in order.",
        is_set: |entity| matches!(entity, Entity::Rule(it) if it.annotations.get(annotations::ORDERED).is_some()),
    },
    Activated {
        level: FeatureLevel::V5,
        heading: "Activated: these actions have the limit `instances`, which caps their containers.",
        is_set: |entity| matches!(entity, Entity::Action(it) if it.limits.instances.is_some_and(|cap| cap > 0)),
    },
    Activated {
        level: FeatureLevel::V5,
        heading: "Activated: these actions have the annotation `invoker-resources`. They prefer nodes with those tags, \
                  and require them from their next update.",
        is_set: |entity| matches!(entity, Entity::Action(it) if whisp_entities::requirements::names_tags(it)),
    },
];

/// What a migration from `level` means for the entities.
pub(super) struct Effects {
    level: FeatureLevel,
    /// The actions that would become public.
    exported: Vec<(Revision, Action)>,
    /// The entities of each row of [`ACTIVATED`].
    activated: [Vec<FullyQualifiedName>; ACTIVATED.len()],
}

impl Effects {
    /// Visits all entities. Blocks.
    pub fn read(meta: &MetaReader, level: FeatureLevel) -> Result<Self, EntityError> {
        let (mut effects, mut outcome) = (Self { level, exported: Vec::new(), activated: Default::default() }, Ok(()));
        meta.visit_entities(&mut |name, stored| {
            outcome = decode(&name, &stored.value).map(|entity| effects.add(name, stored.revision, entity));
            if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        outcome.map(|()| effects)
    }

    fn add(&mut self, name: FullyQualifiedName, revision: Revision, entity: Entity) {
        for (setting, names) in ACTIVATED.iter().zip(&mut self.activated) {
            if self.level < setting.level && (setting.is_set)(&entity) {
                names.push(name.clone());
            }
        }
        if let Entity::Action(action) = entity
            && self.level < FeatureLevel::V2
            && action.annotations.get(annotations::WEB_EXPORT).is_some_and(|value| value.as_str() == "true")
        {
            self.exported.push((revision, action));
        }
    }

    pub fn report(&self) -> String {
        let exported: Vec<FullyQualifiedName> = self.exported.iter().map(|(_, action)| action.fqn()).collect();
        let activated = ACTIVATED.iter().map(|setting| setting.heading).zip(&self.activated);
        let mut text = format!(
            "The data was migrated from feature level {} to {}. \"Upgrading from older releases\" in the manual lists \
             what changes for all users.\n",
            self.level,
            FeatureLevel::OLDEST_SERVED
        );
        for (heading, names) in [(HELD_BACK, &exported)].into_iter().chain(activated) {
            if !names.is_empty() {
                text += &format!("\n{heading}\n");
                text.extend(names.iter().map(|name| format!("  {name}\n")));
            }
        }
        text
    }

    /// Keeps the exported actions private, in a way that release 0.7.0 understands too. Returns false after a conflict.
    pub async fn hold_back(self, groups: &Groups, unfinished: Condition) -> Result<bool, ProposeError> {
        for (revision, mut action) in self.exported {
            action.annotations.set(annotations::WEB_EXPORT, serde_json::Value::Bool(false));
            let key = MetaKey::Entity(action.fqn());
            let list = Some(ListEntry { collection: Collection::Actions, updated_ms: action.updated_ms });
            let conditions = vec![unfinished.clone(), Condition::At(key.clone(), revision)];
            let ops = vec![MetaOp::Put { key, value: codec::encode(&Entity::Action(action)), list }];
            let reply = groups.propose_meta(MetaCommand::Write(MetaTxn { conditions, ops })).await?;
            if !matches!(reply, MetaReply::Written { .. }) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Refuses to publish the labels below `domain` in the logs of certificate transparency.
pub(super) fn check_labels(groups: &Groups, level: FeatureLevel, domain: &str) -> Result<(), MigrationError> {
    if level >= FeatureLevel::V4 {
        return Ok(());
    }
    let claims = groups.documents::<Claim>(CLAIMS).map_err(super::refused)?;
    let bound = claims.iter().filter(|(_, claim)| claim.value.action.is_some());
    match bound.map(|(key, _)| &key[CLAIMS.len()..]).find(|label| !label.contains('.')) {
        None => Ok(()),
        Some(label) => Err(MigrationError::Refused(format!(
            "ACME would order certificates for the hosts of apps, such as {label}.{domain}, which makes their names \
             public; start the nodes once without `tls.acme`, and turn it on again to accept that"
        ))),
    }
}
