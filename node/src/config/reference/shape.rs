//! The type of a configuration value.

use whisp_testkit::generated::code_list;

pub(super) enum Shape {
    Any,
    Boolean,
    Integer,
    Number,
    Text,
    Path,
    Address,
    Size,
    Duration,
    Choice(&'static [&'static str]),
    List(Box<Shape>),
    /// A table whose keys the user chooses.
    Map(Box<Shape>),
    Table(Vec<(&'static str, Shape)>),
}

impl Shape {
    /// The shape of the key with this dotted path.
    pub fn at(&self, path: &str) -> &Self {
        path.split('.').try_fold(self, Self::member).unwrap_or_else(|| panic!("there is no key `{path}`"))
    }

    fn member(&self, key: &str) -> Option<&Self> {
        match self {
            Self::List(item) => item.member(key),
            Self::Map(value) => Some(value),
            Self::Table(fields) => fields.iter().find(|(name, _)| *name == key).map(|(_, shape)| shape),
            _ => None,
        }
    }

    /// The name in the manual.
    pub fn name(&self) -> String {
        match self {
            Self::Any => "any".into(),
            Self::Boolean => "boolean".into(),
            Self::Integer => "integer".into(),
            Self::Number => "number".into(),
            Self::Text => "string".into(),
            Self::Path => "path".into(),
            Self::Address => "address".into(),
            Self::Size => "size".into(),
            Self::Duration => "duration".into(),
            Self::Choice(variants) => code_list(*variants),
            Self::List(item) => match item.name().split_once(' ') {
                Some((noun, keys)) => format!("list of {noun}s {keys}"),
                None => format!("list of {}s", item.name()),
            },
            Self::Map(_) => "table".into(),
            Self::Table(fields) => format!("table with {}", code_list(fields.iter().map(|(key, _)| key))),
        }
    }
}
