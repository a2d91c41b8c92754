//! Paths that an app may read as another operation's.
//!
//! Web frameworks and their file servers ignore case, repeated slashes or `;parameters`, and decode `%2F`. A caller could
//! otherwise reach a closed part of an app through an open operation.

use percent_encoding::percent_decode_str;

use crate::router::{Router, Segment};

/// The indexes of operations, by the most lenient reading of their templates.
pub(crate) struct Spellings(Router<Vec<usize>>);

impl Spellings {
    pub fn new(routes: &[(Vec<Segment>, usize)]) -> Self {
        let mut router = Router::<Vec<usize>>::default();
        for (template, index) in routes {
            let folded = template.iter().flat_map(|segment| match segment {
                Segment::Literal(text) => fold(text).into_iter().map(Segment::Literal).collect(),
                parameter => vec![parameter.clone()],
            });
            router.entry(&folded.collect::<Vec<_>>()).push(*index);
        }
        Self(router)
    }

    /// Whether the lenient reading of the undecoded `path` leads to an operation that `is_matched`, or to none.
    pub fn agree(&self, path: &str, is_matched: impl Fn(usize) -> bool) -> bool {
        let segments = fold(&percent_decode_str(path).decode_utf8_lossy());
        !segments.iter().any(|segment| matches!(segment.as_str(), "." | ".."))
            && self.0.find(&segments).is_none_or(|(_, indexes)| indexes.iter().copied().any(is_matched))
    }
}

fn fold(path: &str) -> Vec<String> {
    let segments = path.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    segments.filter(|segment| !segment.is_empty()).map(str::to_lowercase).collect()
}
