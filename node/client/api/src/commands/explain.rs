//! Turns OpenWhisk's texts into messages that name the thing and the remedy.
//!
//! Every refused request passes through here, whichever command sent it. The request says what the text is about, and a
//! lookup may add more; one that fails only makes the message less specific. Commands also expect 403 and 404 when they
//! probe, so those get their "did you mean" from [`suggest::add_to`], once they are reported.

mod subject;
#[cfg(test)]
mod tests;

use protocol::{
    messages::{self, phrases},
    spelling,
};
use serde_json::Value;
use whisp_plan::shell::quote;

use self::subject::Subject;
use super::suggest;
use crate::{
    Client,
    Collection::{self, Actions, Packages, Rules, Triggers},
    DEFAULT_NAMESPACE, Method, Name,
    client::refusal::{self, Explanation, Request},
    host_messages::UNKNOWN_ROUTE,
};

/// Stands for the variable part of a text.
const ANY: &str = "{}";
const NAME_RULE: &str = "use up to 256 letters, digits, spaces and `_@.&-`, starting with a letter, a digit or `_`";

/// Texts whose explanation does not depend on the request, with the cause and the remedy.
const FIXED: [(&str, &str, &str); 6] = [
    (messages::PACKAGE_RESERVED, "the name 'default' is reserved for the actions in no package", "choose another"),
    (messages::SEQUENCE_EMPTY, "the sequence has no steps", "name its actions, as in `--sequence first,second`"),
    (messages::SEQUENCE_CYCLIC, "a step is the sequence itself, or a sequence that runs it", "remove that step"),
    (
        messages::SEQUENCE_TOO_LONG,
        "the sequence has too many steps, counting those of the sequences in it",
        "merge some, or ask the operator for a higher limit",
    ),
    (messages::FEED_NAME_INVALID, "the feed is not an action's name", "write it like /whisk.system/alarms/alarm"),
    (
        messages::CONCURRENT_MODIFICATION,
        "another request changed it at the same time",
        "check the result, and repeat the command",
    ),
];

/// Parts of the texts that name the cause but no remedy.
const REMEDIES: [(&str, &str); 9] = [
    (" exceeds allowed threshold of ", "set a lower limit, or ask the operator to allow more"),
    (" below allowed threshold of ", "set a higher limit"),
    ("parameters larger than allowed", "keep large data in the code's folder or in object storage"),
    ("Request larger than allowed", "pass large data through object storage"),
    ("exec larger than allowed", "list what the code does not need in .whispignore"),
    ("Too many requests in the last minute", "wait a minute, or ask the operator for a higher rate"),
    ("Too many concurrent requests in flight", "`whisp activation active` shows what is running"),
    ("Activation id ", "`whisp activation list` shows the IDs"),
    ("runtime is no longer supported", "upload the code again with a newer --kind"),
];

/// Makes this process explain refusals.
pub fn install() {
    refusal::set_explainer(explain);
}

fn explain(client: &Client, request: &Request, original: &str) -> Option<Explanation> {
    let text = original.trim_start_matches(&messages::malformed_content("")).trim_start_matches("requirement failed: ");
    let refusal = Refusal { client, request, subject: Subject::of(&request.url), text };
    let explained = refusal.of_entity().or_else(|| refusal.of_reference()).or_else(|| refusal.of_request());
    explained.or_else(|| (text != original).then(|| Explanation { cause: text.to_owned(), remedy: None }))
}

struct Refusal<'a> {
    client: &'a Client,
    request: &'a Request,
    subject: Option<Subject>,
    text: &'a str,
}

impl Refusal<'_> {
    /// The texts about the entity in the request's path.
    fn of_entity(&self) -> Option<Explanation> {
        let Subject { noun, name, .. } = self.subject.as_ref()?;
        let shown = typed(name);
        let word = quote(&shown);
        let is_put = self.request.method == Method::PUT;
        let package = name.package.clone().map(|entity| Name { package: None, entity, ..name.clone() });
        match self.text {
            messages::RESOURCE_DOES_NOT_EXIST => match package {
                Some(package) if is_put && self.collection_of(&package).is_none() => self.missing(Packages, &package),
                _ => {
                    let listing = self.subject.as_ref()?.listing?;
                    say(format!("the {noun} '{shown}' does not exist"), format!("see `whisp {listing} list`"))
                }
            },
            messages::NO_SUCH_RESOURCE if package.is_some() && ["package", "trigger", "rule"].contains(noun) => {
                say(format!("a {noun} cannot be in a package"), "use a name without a slash")
            }
            messages::EXEC_UNDEFINED => {
                let creation = format!("to create it, add its source: `whisp action update {word} FILE`");
                say(format!("the action '{shown}' does not exist"), self.question(Actions, name).unwrap_or(creation))
            }
            messages::ALREADY_EXISTS => {
                let way = if self.bound().is_some() { "--overwrite".into() } else { format!("`whisp {noun} update`") };
                say(
                    format!("the {noun} '{shown}' already exists"),
                    format!("change it with {way}, or choose another name"),
                )
            }
            messages::WRONG_COLLECTION => match package {
                Some(package) => self.other_collection("package", &package),
                None => self.other_collection(noun, name),
            },
            messages::ILLEGAL_ENTITY_NAME => say(format!("'{shown}' is not a valid name"), NAME_RULE),
            messages::NOT_ON_BINDING => {
                let binding = typed(&package?);
                let origin = format!("`whisp package get {} binding`", quote(&binding));
                let cause = format!("'{binding}' is a binding, which has no actions of its own");
                say(cause, format!("use the package that {origin} shows"))
            }
            messages::PACKAGE_TO_BINDING => {
                say(format!("the package '{shown}' cannot become a binding"), "delete it first, or choose another name")
            }
            messages::RULE_WITHOUT_TRIGGER => say(
                format!("the trigger of the rule '{shown}' has been deleted"),
                format!("give it one with `whisp rule update {word} TRIGGER ACTION`"),
            ),
            text if text.starts_with("Package not empty") => say(
                format!("the package '{shown}' is not empty"),
                format!("first delete the actions that `whisp action list {word}` shows"),
            ),
            // The host knows an app as an action.
            text => {
                let lack = text.strip_prefix("The action has no ")?;
                let (lack, advice) = lack.split_once(". ").unwrap_or((lack, ""));
                let remedy = match advice {
                    "" if !lack.contains("version") => return None,
                    "" if *noun == "app" => format!("see `whisp app versions {word}`"),
                    "" => format!("see `whisp action history {word}`"),
                    advice => {
                        let advice = advice.replace(" NAME ", &format!(" {word} "));
                        let cause = format!("the {noun} '{shown}' has no {lack}. {advice}");
                        return Some(Explanation { cause, remedy: None });
                    }
                };
                say(format!("the {noun} '{shown}' has no {}", lack.trim_end_matches('.')), remedy)
            }
        }
    }

    /// The texts about an entity that the request's body refers to.
    fn of_reference(&self) -> Option<Explanation> {
        match self.text {
            messages::BINDING_TO_MISSING | messages::BINDING_TO_NON_PACKAGE => self.missing(Packages, &self.bound()?),
            messages::BINDING_TO_BINDING => {
                let binding = typed(&self.bound()?);
                let origin = format!("`whisp package get {} binding`", quote(&binding));
                say(format!("'{binding}' is itself a binding"), format!("bind the package that {origin} shows"))
            }
            // A new map names its action in the body.
            messages::RESOURCE_DOES_NOT_EXIST if self.subject.is_none() => {
                let body = self.body();
                self.first_missing_action([&body["action"], &body["then"]])
            }
            messages::SEQUENCE_COMPONENT_MISSING => {
                self.first_missing_action(self.body()["exec"]["components"].as_array()?)
            }
            messages::FINAL_PARAMETERS => self.final_parameters(),
            _ => {
                let forms = [
                    (Actions, format!("{} {}/{ANY}'.", messages::SEQUENCE_COMPONENT_MISSING, phrases::NO_STEP)),
                    (Actions, messages::referenced_entity_missing("action", ANY)),
                    (Triggers, messages::referenced_entity_missing("trigger", ANY)),
                ];
                let (collection, name) = forms.iter().find_map(|(it, form)| Some((*it, self.variable(form)?)))?;
                self.missing(collection, &Name::parse(&format!("/{name}")).ok()?)
            }
        }
    }

    /// The texts that say themselves what they are about.
    fn of_request(&self) -> Option<Explanation> {
        if let Some((_, cause, remedy)) = FIXED.iter().find(|(text, ..)| *text == self.text) {
            return say(*cause, *remedy);
        }
        if let Some((_, remedy)) = REMEDIES.iter().find(|(part, _)| self.text.contains(part)) {
            return say(self.text.trim_end_matches('.'), *remedy);
        }
        let forms = [
            (
                messages::named_resource_does_not_exist(ANY),
                "the package '/{}' does not exist",
                "see `whisp package list`",
            ),
            (
                messages::not_authorized(ANY),
                "the key is not authorized to access '/{}'",
                "outside the namespace that `whisp whoami` shows, it can only read and invoke shared packages",
            ),
            (
                messages::kind_not_allowed(ANY),
                "this namespace may not use the kind '{}'",
                "choose another, or ask the operator to add it to allowedKinds",
            ),
            (messages::main_missing(ANY), "a '{}' action needs an entry point", "name it with --main"),
            (messages::circular_binding(ANY), "the binding '{}' would refer to itself", "bind another package"),
            (
                messages::instances_exceed_concurrency(0).replace('0', ANY),
                "this namespace allows at most {} instances",
                "ask for fewer, or have the operator raise concurrentInvocations",
            ),
            (
                messages::malformed_query("name", messages::activation_name_malformed(ANY)),
                "'{}' is not a valid name",
                "write [PACKAGE/]NAME",
            ),
            (format!("Name segement longer than allowed: {ANY} > 256."), "the name has {} characters", NAME_RULE),
        ];
        let filled =
            forms.iter().find_map(|(form, cause, remedy)| say(cause.replace(ANY, self.variable(form)?), *remedy));
        filled.or_else(|| match self.text {
            // The client's own hint says where the key is set.
            messages::INVALID_CREDENTIALS => {
                Some(Explanation { cause: "the host does not accept the key".to_owned(), remedy: None })
            }
            messages::ILLEGAL_NAMESPACE => say("the namespace's name is not valid", NAME_RULE),
            messages::IMAGE_MALFORMED => say("the image's name is not valid", "write [REGISTRY/]REPOSITORY[:TAG]"),
            messages::NO_SUCH_RESOURCE => say(UNKNOWN_ROUTE, "check the API host and its version"),
            _ => self.unknown_kind(),
        })
    }

    fn unknown_kind(&self) -> Option<Explanation> {
        let rest = self.text.strip_prefix("The specified runtime '")?;
        let (kind, rest) = rest.split_once("' is not supported by this platform. Valid values are: '")?;
        let (kinds, advice) = rest.split_once("'.")?;
        let family = |kind: &str| kind.split(':').next().unwrap_or_default().to_owned();
        let mut kinds: Vec<&str> = kinds.split("', '").collect();
        let families: Vec<String> = kinds.iter().copied().map(family).collect();
        if let Some(meant) = spelling::closest(&family(kind), families.iter().map(String::as_str)) {
            kinds.retain(|kind| family(kind) == meant);
        }
        say(format!("the host has no kind '{kind}'"), format!("choose one of {}.{advice}", kinds.join(", ")))
    }

    /// Names the parameters of a call, or of a map, that its action has set for good.
    fn final_parameters(&self) -> Option<Explanation> {
        let body = self.body();
        let (name, given) = match &self.subject {
            Some(subject) if subject.noun == "action" => (subject.name.clone(), &body),
            Some(_) => return None,
            None => (Name::parse(body["action"].as_str()?).ok()?, &body["parameters"]),
        };
        let action = self.client.get(&name.route(Actions).query("code", false)).unwrap_or_default();
        let stored = action["parameters"].as_array().map_or(&[][..], Vec::as_slice);
        let is_final = action["annotations"].as_array()?.iter().any(|it| it["key"] == "final" && it["value"] == true);
        let is_set = |key: &str| stored.iter().any(|pair| pair["key"] == key && !pair["value"].is_null());
        let quoted = |is_refused: &dyn Fn(&str) -> bool| {
            let keys = given.as_object()?.keys().filter(|key| is_refused(key));
            keys.map(|key| format!("'{key}'")).reduce(|all, key| format!("{all}, {key}"))
        };
        let word = quote(&typed(&name));
        if let Some(keys) = quoted(&|key| is_final && is_set(key)) {
            let cause = format!("a call cannot override {keys}, because the action's parameters are final");
            let command = format!("`whisp action update {word} -a final false`");
            return say(cause, format!("leave that out, or let every caller override them with {command}"));
        }
        match quoted(&|key| key.starts_with("__ow_")) {
            Some(keys) => say(format!("the platform reserves {keys}"), "use names that do not start with __ow_"),
            None => say(
                "the call overrides a final parameter of the action or of one of its steps",
                "leave out those that `whisp action get NAME parameters` shows",
            ),
        }
    }

    fn first_missing_action<'v>(&self, names: impl IntoIterator<Item = &'v Value>) -> Option<Explanation> {
        let mut names = names.into_iter().filter_map(|name| Name::parse(name.as_str()?).ok());
        self.missing(Actions, &names.find(|name| !suggest::exists(self.client, Actions, name))?)
    }

    /// For an entity that the request needs.
    fn missing(&self, collection: Collection, name: &Name) -> Option<Explanation> {
        if let Some(broken) = suggest::broken_binding(self.client, collection, name) {
            return say(broken.cause, broken.remedy);
        }
        let noun = collection.singular();
        self.other_collection(noun, name).or_else(|| {
            let creation = format!("create it with `whisp {noun} create`, or see `whisp {noun} list`");
            let remedy = self.question(collection, name).unwrap_or(creation);
            say(format!("the {noun} '{}' does not exist", typed(name)), remedy)
        })
    }

    fn other_collection(&self, expected: &str, name: &Name) -> Option<Explanation> {
        let actual = self.collection_of(name)?.singular();
        let article = |noun: &str| if noun.starts_with('a') { "an" } else { "a" };
        let shown = typed(name);
        let cause = format!("'{shown}' is {} {actual}, not {} {expected}", article(actual), article(expected));
        say(cause, format!("use another name, or see `whisp {actual} get {}`", quote(&shown)))
            .filter(|_| actual != expected)
    }

    fn collection_of(&self, name: &Name) -> Option<Collection> {
        [Actions, Packages, Triggers, Rules].into_iter().find(|it| suggest::exists(self.client, *it, name))
    }

    fn question(&self, collection: Collection, name: &Name) -> Option<String> {
        suggest::entity(self.client, collection, name).as_deref().map(suggest::question)
    }

    /// The package that the request binds.
    fn bound(&self) -> Option<Name> {
        let binding = &self.body()["binding"];
        Name::parse(&format!("/{}/{}", binding["namespace"].as_str()?, binding["name"].as_str()?)).ok()
    }

    fn body(&self) -> Value {
        self.request.json.as_deref().and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
    }

    /// What stands in the text where `form` has [`ANY`].
    fn variable(&self, form: &str) -> Option<&str> {
        let (before, after) = form.split_once(ANY)?;
        self.text.strip_prefix(before)?.strip_suffix(after)
    }
}

fn say(cause: impl Into<String>, remedy: impl Into<String>) -> Option<Explanation> {
    Some(Explanation { cause: cause.into(), remedy: Some(remedy.into()) })
}

/// `name` as a user types it.
fn typed(name: &Name) -> String {
    if name.namespace == DEFAULT_NAMESPACE { name.relative() } else { name.to_string() }
}
