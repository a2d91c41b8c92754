//! Suggests what a reference to a missing entity may have meant.

use whisp_client::{Client, Collection, Name, commands::suggest};

use crate::project::Reference;

/// The end of a message that suggests a name, with the host's entities and built-in feeds as the candidates.
pub(super) fn of_host(client: &Client, collection: &str, reference: &Reference) -> String {
    let Ok(name) = Name::parse(&reference.to_string()) else { return String::new() };
    let broken = (collection == "actions").then(|| suggest::broken_binding(client, Collection::Actions, &name));
    if let Some(broken) = broken.flatten() {
        return format!("; {}", broken.cause);
    }
    let meant = match collection {
        "packages" => suggest::entity(client, Collection::Packages, &name),
        "triggers" => suggest::entity(client, Collection::Triggers, &name),
        _ => suggest::feed(client, &name),
    };
    meant.map(|meant| format!("; {}", suggest::question(&meant))).unwrap_or_default()
}
