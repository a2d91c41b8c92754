//! The parts of a node's messages by which the client recognizes a case that has no status of its own.
//!
//! Clients and nodes of different releases meet, so a phrase never changes.

/// Begins a 429 that concerns one ordering key, whereas the others concern the namespace.
pub const ORDERING_KEY: &str = "The ordering key ";
/// In the error of an activation whose result is too large.
pub const RESULT_TOO_LARGE: &str = "exceeded the allowed length";
/// In a built-in feed action's error for a trigger without a feed.
pub const NO_FEED: &str = "could not find trigger";
/// Precedes the quoted name of a sequence's missing step.
pub const NO_STEP: &str = "There is no action '";
/// Follows the name of a rule's missing trigger or action.
pub const DOES_NOT_EXIST: &str = " does not exist";
/// In the log line that says that the installation at a container's first start has failed.
pub const NOT_INSTALLED: &str = " not installed: ";
/// Begins the log line that says why a function with the annotation `fork` has started as an ordinary container.
pub const NOT_FORKED: &str = "The function starts without a fork, because";
/// Begins the log line that names what the forks of a function have in common by mistake.
pub const SHARED_BY_FORKS: &str = "All forks of the function share";
