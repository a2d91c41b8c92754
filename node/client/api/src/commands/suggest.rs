//! Finds the entity that a mistyped name was meant for.
//!
//! The lookups follow a failure that is reported anyway, so one that fails only leaves out the suggestion.

use protocol::spelling;

use super::{
    activation::record::{self, Activation},
    entity::Entity,
    property::program,
};
use crate::{Client, Collection, DEFAULT_NAMESPACE, Error, Name, Route, output};

/// The namespace of the built-in packages.
const SYSTEM: &str = "whisk.system";
const PAGE: usize = 200;
/// Of each collection, only the most recently changed entities are compared.
const MAX_PAGES: usize = 5;

/// Ends `error` with the name that `meant` finds, if the host may have refused a name. A missing package of another
/// namespace gets 403.
pub fn add_to(error: Error, meant: impl FnOnce() -> Option<String>) -> Error {
    with_hint(error, || meant().as_deref().map(question))
}

fn with_hint(error: Error, hint: impl FnOnce() -> Option<String>) -> Error {
    match error {
        Error::Api(mut error) if matches!(error.status, 400 | 403 | 404) && program() != "wsk" => {
            error.hint = hint().or(error.hint);
            error.into()
        }
        other => other,
    }
}

pub fn question(meant: &str) -> String {
    format!("did you mean `{meant}`?")
}

/// [`add_to`] for a request about the entity `name`.
pub(super) fn explain(error: Error, client: &Client, collection: Collection, name: Option<&Name>) -> Error {
    match name.filter(|_| error.status() != Some(400)) {
        Some(name) => add_to(blame_binding(error, client, collection, name), || entity(client, collection, name)),
        None => error,
    }
}

/// The host refuses a binding whose package is gone as if the binding were missing, or the key were wrong.
fn blame_binding(error: Error, client: &Client, collection: Collection, name: &Name) -> Error {
    match error {
        Error::Api(mut error) if matches!(error.status, 403 | 404) && program() != "wsk" => {
            if let Some(BrokenBinding { cause, remedy }) = broken_binding(client, collection, name) {
                (error.message, error.hint) = (cause, Some(remedy));
            }
            error.into()
        }
        other => other,
    }
}

pub struct BrokenBinding {
    pub cause: String,
    pub remedy: String,
}

/// What has become of the bound package, if `name` is a binding without one, or an action in such a binding.
pub fn broken_binding(client: &Client, collection: Collection, name: &Name) -> Option<BrokenBinding> {
    let binding = match collection {
        Collection::Actions => name.package.as_ref()?,
        Collection::Packages => &name.entity,
        _ => return None,
    };
    let listed = entities(client, Collection::Packages, &name.namespace).into_iter().find(|it| it.name == *binding)?;
    let provider = listed.binding;
    let provider = Name::parse(&format!("/{}/{}", provider["namespace"].as_str()?, provider["name"].as_str()?)).ok()?;
    let fate = match client.get(&provider.route(Collection::Packages)).err()?.status()? {
        404 | 409 => "has been deleted",
        // The host does not tell other namespaces which of the two it is.
        403 => "has been deleted or is no longer shared",
        _ => return None,
    };
    let word = whisp_plan::shell::quote(binding);
    Some(BrokenBinding {
        cause: format!("'{binding}' is a binding of the package '{provider}', which {fate}"),
        remedy: format!("bind another with `whisp package bind --overwrite PACKAGE {word}`, or delete the binding"),
    })
}

/// [`add_to`] for a refused call of the feed action `name`. "Not authorized" alone would put the blame on the key.
pub(super) fn explain_feed(error: Error, client: &Client, name: &Name) -> Error {
    let hint = || {
        let advice = feed(client, name).as_deref().map(question);
        let advice = advice.unwrap_or_else(|| format!("see `whisp package list /{SYSTEM}`"));
        format!("this namespace has access to no such feed; {advice}")
    };
    let error = blame_binding(error, client, Collection::Actions, name);
    with_hint(error, || is_mistyped(client, Collection::Actions, name).then(hint))
}

/// The entity that `name` was meant for, unless it exists.
pub fn entity(client: &Client, collection: Collection, name: &Name) -> Option<String> {
    if !is_mistyped(client, collection, name) {
        return None;
    }
    let in_namespace = |namespace: &str| {
        let found = closest(&name.relative(), &names(client, collection, namespace))?;
        Some(qualified(namespace, &found))
    };
    in_namespace(&name.namespace).or_else(|| match collection {
        Collection::Actions => in_packages(client, name, name.package.as_deref()?, |_| None),
        _ => None,
    })
}

/// Another entity whose name resembles that of the new entity `name`.
pub(super) fn other_than(client: &Client, collection: Collection, name: &Name) -> Option<String> {
    let own = name.relative();
    let mut others = names(client, collection, &name.namespace);
    others.retain(|other| *other != own);
    closest(&own, &others)
}

/// [`add_to`] for the app `name`, which was requested as an action.
pub fn explain_app(error: Error, client: &Client, name: &str) -> Error {
    // The route of apps refuses with the right noun.
    let route = Route::new(["namespaces", DEFAULT_NAMESPACE, "apps"].into_iter().chain(name.split('/')));
    let as_app = (error.is_not_found() && program() != "wsk").then(|| client.get(&route).err()).flatten();
    add_to(as_app.filter(Error::is_not_found).unwrap_or(error), || among(client, "apps", name))
}

/// Like [`entity`] for a feed action, for which the name of its package is hint enough.
pub fn feed(client: &Client, name: &Name) -> Option<String> {
    if !is_mistyped(client, Collection::Actions, name) {
        return None;
    }
    let package = name.package.as_ref().unwrap_or(&name.entity);
    let first_feed = |package: &Entity| package.feeds.first().map(|feed| feed.name.clone());
    in_packages(client, name, package, first_feed).or_else(|| entity(client, Collection::Actions, name))
}

/// Looks into the package that resembles `package`. No listing has the actions of bindings and shared packages.
fn in_packages(client: &Client, name: &Name, package: &str, fallback: fn(&Entity) -> Option<String>) -> Option<String> {
    [name.namespace.as_str(), SYSTEM].into_iter().find_map(|namespace| {
        let package = closest(package, &names(client, Collection::Packages, namespace))?;
        let contents: Entity = client.get_as(&Collection::Packages.route(namespace).join(&package)).ok()?;
        let actions: Vec<String> = contents.actions.iter().chain(&contents.feeds).map(|it| it.name.clone()).collect();
        let action = closest(&name.entity, &actions).or_else(|| fallback(&contents))?;
        Some(qualified(namespace, &format!("{package}/{action}")))
    })
}

/// Warns if a filter that matches no activation seems mistyped.
pub(super) fn warn_of_filter(client: &Client, filter: &str) {
    if let Some(meant) = activation_filter(client, filter) {
        output::warning(format_args!("no action or trigger is named '{filter}'; {}", question(&meant)));
    }
}

fn activation_filter(client: &Client, filter: &str) -> Option<String> {
    let (name, collections) = (Name::parse(filter).ok()?, [Collection::Actions, Collection::Triggers]);
    if program() == "wsk" || collections.iter().any(|collection| exists(client, *collection, &name)) {
        return None;
    }
    // Only the records name the actions of other namespaces that have run here.
    let recent: Vec<Activation> = client.list(&record::route(), 0, PAGE).ok()?;
    let mut candidates: Vec<String> = recent.iter().map(|activation| activation.path().to_owned()).collect();
    candidates.extend(collections.into_iter().flat_map(|collection| names(client, collection, DEFAULT_NAMESPACE)));
    closest(filter, &candidates).filter(|meant| meant != filter)
}

/// What `word` was meant for among the namespace's `apps` or `secrets`.
pub fn among(client: &Client, listing: &str, word: &str) -> Option<String> {
    closest(word, &listed(client, listing)).filter(|meant| meant != word)
}

/// The names in a listing of the key's namespace that has no pages.
pub fn listed(client: &Client, listing: &str) -> Vec<String> {
    let route = Route::new(["namespaces", DEFAULT_NAMESPACE, listing]);
    let entries: Vec<serde_json::Value> = client.get_as(&route).unwrap_or_default();
    entries.iter().filter_map(|entry| entry["name"].as_str()).map(str::to_owned).collect()
}

/// The names of entities, as `[package/]name`.
pub fn names(client: &Client, collection: Collection, namespace: &str) -> Vec<String> {
    entities(client, collection, namespace).iter().map(Entity::relative_name).collect()
}

fn entities(client: &Client, collection: Collection, namespace: &str) -> Vec<Entity> {
    let mut entities = Vec::new();
    for _ in 0..MAX_PAGES {
        let page: Vec<Entity> = client.list(&collection.route(namespace), entities.len(), PAGE).unwrap_or_default();
        let is_last = page.len() < PAGE;
        entities.extend(page);
        if is_last {
            break;
        }
    }
    entities
}

fn is_mistyped(client: &Client, collection: Collection, name: &Name) -> bool {
    !exists(client, collection, name) && broken_binding(client, collection, name).is_none()
}

pub(super) fn exists(client: &Client, collection: Collection, name: &Name) -> bool {
    client.get(&name.route(collection).query("code", false)).is_ok()
}

fn qualified(namespace: &str, relative: &str) -> String {
    if namespace == DEFAULT_NAMESPACE { relative.to_owned() } else { format!("/{namespace}/{relative}") }
}

/// Like [`spelling::closest`], but the package may also be missing or wrong.
fn closest(word: &str, candidates: &[String]) -> Option<String> {
    fn short(name: &str) -> &str {
        name.rsplit('/').next().unwrap_or(name)
    }
    let all = || candidates.iter().map(String::as_str);
    let meant = spelling::closest(short(word), all().map(short))?;
    let namesakes = || all().filter(|candidate| short(candidate) == meant);
    spelling::closest(word, namesakes()).or_else(|| namesakes().min()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_counts_before_the_package() {
        let candidates = ["sent", "mail/send", "text/send", "mail/list"].map(String::from);
        for (word, meant) in [
            ("send", Some("mail/send")),
            ("txet/send", Some("text/send")),
            ("text/sned", Some("text/send")),
            ("LIST", Some("mail/list")),
            ("mail/fax", None),
        ] {
            assert_eq!(closest(word, &candidates).as_deref(), meant, "{word}");
        }
    }
}
