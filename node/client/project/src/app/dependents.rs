//! What replacing or deleting an app would cost. A manifest's deployment shares the wording.

use std::path::Path;

use whisp_client::{Error, confirm, dependents::Findings, output};
use whisp_public_api::bodies::dependents::{Change, Dependent, DependentsQuery, Effect, Kind, Reason};

use crate::{
    EntityKind, files,
    host::{Host, Stored},
    marker,
};

/// For `whisp app deploy`, which replaces the `stored` app with `source` and reads no manifest.
pub(super) fn find_for_app(host: &Host, stored: &Stored, source: &Path) -> Result<Findings, Error> {
    let (name, annotations) = (stored.relative_name(), stored.annotation_map());
    let (project, other) = match marker::owner(&annotations) {
        Some(owner) if files::is_in_project(source, owner) => (Some(owner.to_owned()), None),
        owner => (None, owner),
    };
    let query = DependentsQuery { project, changes: vec![Change::new(Kind::Action, &name, Effect::Replace)] };
    let mut findings = Findings::ask(&host.client, &host.namespace, &query)?;
    other.into_iter().for_each(|owner| findings.add(takeover(EntityKind::Action, &name, owner)));
    Ok(findings)
}

/// Asks on a terminal, because nothing brings an app back.
pub(crate) fn confirm_deletion(apps: &[&str]) -> Result<(), Error> {
    let (noun, pronoun) = if apps.len() == 1 { ("app", "its") } else { ("apps", "their") };
    let question = format!("Delete the {noun} {}, with {pronoun} versions, variables and schedules?", apps.join(", "));
    confirm::on_terminal(&output::clean(&question))
}

/// The loss of an entity that the project `owner` has deployed. Every host shows the owner, but only a recent one reports
/// it, and only to a project with a name.
pub(crate) fn takeover(entity: EntityKind, name: &str, owner: &str) -> Dependent {
    Dependent::loss(kind(entity), name, Reason::OtherProject, format!("it belongs to the project {owner}"))
        .with_remedy("use another name")
}

pub(crate) fn kind(entity: EntityKind) -> Kind {
    match entity {
        EntityKind::Package | EntityKind::Binding => Kind::Package,
        EntityKind::Action | EntityKind::Sequence => Kind::Action,
        EntityKind::Trigger | EntityKind::Feed => Kind::Trigger,
        EntityKind::Rule => Kind::Rule,
        EntityKind::Route | EntityKind::Api => Kind::Api,
    }
}
