//! The parameters of the built-in packages that have a feed or connect to a server, one module for each package.
//!
//! The marks of a parameter decide the rest: what the catalog shows as a password, which inputs may name a secret, where
//! a bound credential may be sent, and which change makes a feed lose its position.

pub mod alarms;
pub mod cloudant;
pub mod github;
pub mod incidents;
pub mod messaging;
pub mod mqtt;
pub mod postgres;
pub mod s3;
pub mod slack;
pub mod state;
pub mod weather;
pub mod webhook;
pub mod websocket;

pub static ALL: [&BuiltinPackage; 13] = [
    &alarms::PACKAGE,
    &cloudant::PACKAGE,
    &github::PACKAGE,
    &incidents::PACKAGE,
    &messaging::PACKAGE,
    &mqtt::PACKAGE,
    &postgres::PACKAGE,
    &s3::PACKAGE,
    &slack::PACKAGE,
    &state::PACKAGE,
    &weather::PACKAGE,
    &webhook::PACKAGE,
    &websocket::PACKAGE,
];

/// A package of `/whisk.system`.
#[derive(Debug)]
pub struct BuiltinPackage {
    pub name: &'static str,
    /// The parameters that a binding usually sets.
    pub parameters: &'static [Parameter],
    pub source: Option<FeedSource>,
}

/// What serves the feed actions of a package.
#[derive(Debug)]
pub struct FeedSource {
    /// Stored with each feed.
    pub name: &'static str,
    /// The parameters of each feed action.
    pub feeds: &'static [&'static [Parameter]],
    /// Whether an UPDATE can replace all parameters. Otherwise, a deployment creates the feed again.
    pub supports_replace: bool,
}

/// An element of the `parameters` annotation. A feed warns of inputs that have none.
#[derive(Debug, Clone, Copy)]
pub struct Parameter {
    pub name: &'static str,
    pub description: &'static str,
    pub required: bool,
    pub bind_time: bool,
    pub credential: Option<Credential>,
    pub destination: Option<Destination>,
    pub is_origin: bool,
}

/// A bound credential goes only to the [`Destination`] that is bound with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// It is hidden, and a feed takes `{"secret": "NAME"}` in its place.
    Secret,
    /// Like a secret, but it is shown, as the ID of an access key is.
    Identifier,
    /// A URL or a part of one. It is hidden, and a feed takes it only as text.
    Url,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// It chooses the server, or protects the way to it. If it is not bound, it is fixed at its default.
    Server,
    /// It chooses a part of the server. If it is not bound, the caller chooses it.
    Scope,
}

impl Parameter {
    pub const fn required(name: &'static str, description: &'static str) -> Self {
        Self { required: true, ..Self::optional(name, description) }
    }

    pub const fn optional(name: &'static str, description: &'static str) -> Self {
        let (credential, destination) = (None, None);
        Self { name, description, required: false, bind_time: false, credential, destination, is_origin: false }
    }

    /// Marks a parameter that is usually set in a package binding.
    pub const fn bind_time(self) -> Self {
        Self { bind_time: true, ..self }
    }

    const fn credential(self, credential: Credential) -> Self {
        Self { credential: Some(credential), ..self }
    }

    const fn destination(self, destination: Destination) -> Self {
        Self { destination: Some(destination), ..self }
    }

    /// Marks a parameter that a feed's position or delivery IDs belong to. READ must show it under its name.
    const fn origin(self) -> Self {
        Self { is_origin: true, ..self }
    }

    /// Whether results and errors must not show its value.
    pub fn is_hidden(&self) -> bool {
        matches!(self.credential, Some(Credential::Secret | Credential::Url))
    }
}

impl BuiltinPackage {
    pub fn named(name: &str) -> Option<&'static Self> {
        ALL.into_iter().find(|package| package.name == name)
    }

    /// The package whose feeds have the source `name`.
    pub fn of_source(name: &str) -> Option<&'static Self> {
        ALL.into_iter().find(|package| package.source.as_ref().is_some_and(|source| source.name == name))
    }

    /// The parameters of the package and of its feeds, each name once.
    pub fn all_parameters(&self) -> impl Iterator<Item = &'static Parameter> + use<> {
        let feeds = self.source.as_ref().map_or(&[][..], |source| source.feeds);
        let all = self.parameters.iter().chain(feeds.iter().copied().flatten());
        let earlier = all.clone();
        let is_first =
            move |(index, it): &(usize, &Parameter)| earlier.clone().take(*index).all(|other| other.name != it.name);
        all.enumerate().filter(is_first).map(|(_, parameter)| parameter)
    }

    /// The names of the parameters that have a mark.
    pub fn names(&self, is_marked: fn(&Parameter) -> bool) -> impl Iterator<Item = &'static str> + use<> {
        self.all_parameters().filter(move |parameter| is_marked(parameter)).map(|parameter| parameter.name)
    }

    /// The inputs of its feeds that can be `{"secret": "NAME"}`.
    pub fn feed_credentials(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names(|parameter| matches!(parameter.credential, Some(Credential::Secret | Credential::Identifier)))
    }
}
