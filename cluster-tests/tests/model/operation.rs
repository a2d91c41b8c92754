//! The operations of a history.
//!
//! An operation's position in its history, an [`Index`], also identifies what it creates: a piece of work, the code of
//! a version, or a parameter value.

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub type Index = usize;
pub type Arguments = BTreeMap<String, Value>;

#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// A non-blocking invocation, optionally pinned to a version number.
    Invoke(Call, Option<u32>),
    /// A blocking invocation that outlasts its wait. With an ordering key, it may also wait for its result.
    InvokeBlocking(Call, Option<u32>),
    /// A call with a short delay. The operation lasts until the call is due.
    InvokeDelayed(Call, Option<u32>),
    /// Fires a trigger whose only rule names the target.
    Fire(Call),
    /// Posts to the webhook of that trigger, without a key. The work belongs to the namespace.
    Event(Call),
    /// The caller gives each trigger a webhook.
    CreateFeeds,
    /// The caller's key invokes a sequence that reads a feed.
    ReadFeedInSequence,
    Cancel(Index, CancelBy),
    /// Redrives the dead letter that the work left for the target.
    Redrive(Index, Target),

    /// Creates or updates an action. With a weight, the new version is a canary's candidate.
    Deploy(Target, Definition, Option<Weight>),
    Delete(Target),
    SetWeight(Target, Weight),
    Abort(Target),
    Promote(Target),
    /// Creates or updates the binding, with a new parameter value.
    Bind,
    Unbind,
    /// Publishes the provider's package, with new parameter values.
    Share,
    /// Makes the provider's package private, with new parameter values.
    Unshare,
    /// Gives the namespace's secret a new value.
    SetSecret(Namespace),
    DeleteSecret {
        namespace: Namespace,
        force: bool,
    },

    /// The caller revokes its named key, if it has one, and continues with a new one.
    SwitchKey(Role),
    /// The caller's key makes a request that is otherwise the colleague's.
    AsCaller(Box<Operation>),

    Block,
    Unblock,
    DeleteUser,
    CreateUser,
    /// Replaces the caller's own key.
    Rotate,
    /// Deletes all users of the caller's namespace, and creates them again.
    ReplaceUsers,

    /// Kills the node and starts it again.
    Restart,
    /// Takes all free memory with another user's activation, so that new work is queued.
    FillMemory,
    FreeMemory,
    /// Activations of this code keep running until its gate opens.
    CloseGate(Index),
    OpenGate(Index),
}

/// Both namespaces use this name for their secret. A simulated action adds the variable to its result.
pub const SECRET: &str = "ANSWER";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Namespace {
    Caller,
    Provider,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, PartialOrd)]
pub enum Role {
    Viewer,
    Invoker,
    Deployer,
    #[default]
    Owner,
}

/// The names that the caller can invoke.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Alpha,
    Beta,
    /// An action in the provider's package.
    Shared,
    /// The same action, through the caller's binding.
    Bound,
    /// A sequence of plain actions.
    Inner,
    Conductor,
    /// A sequence that may also contain `Inner` and `Conductor`.
    Outer,
}

impl Target {
    /// Components precede the flows that can contain them.
    pub const ALL: [Self; 7] =
        [Self::Alpha, Self::Beta, Self::Shared, Self::Bound, Self::Inner, Self::Conductor, Self::Outer];

    /// The action's name in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alpha => "alpha",
            Self::Beta => "beta",
            Self::Shared | Self::Bound => "write",
            Self::Inner => "inner",
            Self::Conductor => "conductor",
            Self::Outer => "outer",
        }
    }

    /// The name within its namespace.
    pub fn path(self) -> &'static str {
        match self {
            Self::Shared => "library/write",
            Self::Bound => "binding/write",
            _ => self.name(),
        }
    }

    /// The target under which the action is stored.
    pub fn stored(self) -> Self {
        if self == Self::Bound { Self::Shared } else { self }
    }

    /// The namespace that stores the action.
    pub fn namespace(self) -> Namespace {
        if self.stored() == Self::Shared { Namespace::Provider } else { Namespace::Caller }
    }

    pub fn is_sequence(self) -> bool {
        matches!(self, Self::Inner | Self::Outer)
    }

    pub fn is_flow(self) -> bool {
        self.is_sequence() || self == Self::Conductor
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    pub target: Target,
    /// The components that a conductor asks for, if the call reaches one.
    pub route: Vec<Target>,
    /// The ordering key in the header of a direct call, and the member `key` of the payload.
    pub key: Option<&'static str>,
    /// The parameters that the action has at the call. Every second call sends them as its own arguments.
    pub defaults: Arguments,
}

impl Call {
    /// A webhook refuses an event that names a parameter of an action with a secret.
    pub fn without_defaults(self) -> Self {
        Self { defaults: Arguments::new(), ..self }
    }

    /// Simulated actions return their arguments, so a conductor's continuations are nested in the payload.
    pub fn payload(&self, work: Index) -> Arguments {
        let mut payload = json!({ "work": work });
        for component in self.route.iter().rev() {
            payload = json!({ "action": component.path(), "params": { "work": work }, "state": payload });
        }
        if let Some(key) = self.key {
            payload["key"] = json!(key);
        }
        let repeated = self.defaults.clone().into_iter().filter(|_| work.is_multiple_of(2));
        repeated.chain(arguments(&payload)).collect()
    }
}

/// The members of a JSON object; none for another value.
pub fn arguments(object: &Value) -> Arguments {
    object.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value.clone())).collect()
}

#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    pub body: Body,
    pub retry: Option<Retry>,
    pub keeps_history: bool,
    pub names_secret: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Body {
    /// Returns its arguments, which is a failure if they contain `error`.
    Echo,
    Fail,
    Sequence(Vec<Target>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Retry {
    pub max: u32,
    pub backoff: Backoff,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Backoff {
    Zero,
    /// Longer than any test, so only a cancellation ends it.
    Hour,
}

/// The candidate's share. Other weights would make the version random.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Weight {
    Zero = 0,
    Hundred = 100,
}

/// The ID that a cancellation names.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CancelBy {
    Work,
    CurrentAttempt,
    PreviousAttempt,
}
