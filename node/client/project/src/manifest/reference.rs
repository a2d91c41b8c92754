//! Generates the tables of `docs/reference/manifest.md` and `docs/schemas/manifest.json` from `keys`.

mod page;
mod schema;

use whisp_public_api::settings::Annotated;

use super::keys::LIMIT_KEYS;
use crate::project::LIMITS;

pub(super) struct Table {
    /// The heading in the manual, by which other tables refer to this one.
    pub title: &'static str,
    pub keys: &'static [Key],
}

pub(super) struct Key {
    pub name: &'static str,
    pub kind: Kind,
    pub description: &'static str,
}

/// The type of a key's value.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Any,
    /// Accepted for compatibility with wskdeploy.
    Ignored,
    /// Any scalar.
    Text,
    Boolean,
    Integer,
    /// A number that may have a unit, and what it measures.
    Quantity(&'static str),
    Choice(&'static [&'static str]),
    /// A list of scalars, or a single one.
    List,
    /// A list whose items are each a [`Kind::List`].
    Lists,
    /// A mapping of values or their declarations.
    Inputs,
    /// A mapping of the settings of this entity, and of any other values.
    Annotations(Annotated),
    /// A mapping with the keys of the table that has this title.
    Keys(&'static str),
    /// Like [`Kind::Keys`], with only the keys in these lists.
    Subset(&'static str, &'static [&'static [&'static str]]),
    /// A mapping whose keys the user chooses.
    Named(&'static Kind),
    Either(&'static Kind, &'static Kind),
    Required(&'static Kind),
}

/// The name of a table as an anchor in the manual, and as a definition in the schema.
fn slug(title: &str) -> String {
    title.to_lowercase().replace(' ', "-")
}

#[test]
fn every_limit_has_a_key() {
    assert_eq!(LIMIT_KEYS, LIMITS.each_ref().map(|kind| kind.key));
}
