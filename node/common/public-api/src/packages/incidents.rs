//! `incidents`: failures and recoveries.

use super::{BuiltinPackage, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "incidents",
    parameters: &[],
    source: Some(FeedSource { name: "incidents", feeds: &[CHANGES], supports_replace: true }),
};

pub const CHANGES: &[Parameter] = &[];
