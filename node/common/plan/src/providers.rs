//! The languages. A new one takes a module here, and a line in a list.

pub(crate) mod actions;
pub(crate) mod go;
pub(crate) mod java;
pub(crate) mod javascript;
pub(crate) mod python;
pub(crate) mod rust;

use crate::provider::{ActionProvider, Provider};

/// JavaScript comes last, because it accepts an `--entry` that its build has yet to write.
pub(crate) const APPS: &[&dyn Provider] =
    &[&go::Go, &java::Java, &rust::Rust, &python::Python, &javascript::JavaScript];

pub(crate) const ACTIONS: &[&dyn ActionProvider] = &[
    &javascript::JavaScript,
    &python::Python,
    &actions::go::GO,
    &actions::java::JAVA,
    &actions::php::PHP,
    &actions::ruby::RUBY,
    &actions::swift::SWIFT,
];

pub(crate) fn named(language: &str) -> Option<&'static dyn Provider> {
    APPS.iter().copied().find(|provider| provider.name() == language)
}
