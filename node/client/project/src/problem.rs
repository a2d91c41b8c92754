//! The client's [`Problem`], which points at a place in a project's files, and suggestions for its message.

pub(crate) use protocol::spelling::closest;
#[doc(inline)]
pub use whisp_client::problem::Problem;
pub(crate) use whisp_client::problem::{Location, is_invisible, one_line};
use whisp_client::{Client, Collection, Name, commands::suggest};

use crate::project::Reference;

/// The end of a message that suggests the [`closest`] candidate; empty if there is none.
pub(crate) fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    closest(word, candidates).map(|candidate| format!("; did you mean `{candidate}`?")).unwrap_or_default()
}

/// Like [`suggestion`], with the host's entities and built-in feeds as the candidates.
pub(crate) fn suggestion_of_host(client: &Client, collection: &str, reference: &Reference) -> String {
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
