//! `state`: changes to the namespace's state.

use super::{BuiltinPackage, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "state",
    parameters: &[],
    source: Some(FeedSource { name: "state", feeds: &[CHANGES], supports_replace: true }),
};

pub const CHANGES: &[Parameter] = &[
    Parameter::required("prefix", "The beginning of the keys to watch; empty for all").origin(),
    Parameter::optional("includeValue", "Whether events carry values of up to 16 KB; default false").origin(),
];
