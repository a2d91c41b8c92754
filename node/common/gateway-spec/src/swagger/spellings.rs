//! Paths that an app may read as another operation's.
//!
//! Web frameworks and their file servers ignore case, repeated slashes or `;parameters`, and decode `%2F`. A caller could
//! otherwise reach a closed part of an app through an open operation. File servers also have several paths for one page.

use std::collections::{HashMap, HashSet};

use percent_encoding::percent_decode_str;

use crate::router::{Router, Segment};

pub(crate) struct Spellings {
    /// The indexes of operations, by the most lenient reading of their templates.
    router: Router<Vec<usize>>,
    /// The paths without parameters that require credentials, by their [`page`].
    protected_pages: HashMap<Vec<String>, HashSet<Vec<String>>>,
}

impl Spellings {
    /// `protected` are those of `routes` that require credentials.
    pub fn new(routes: &[(Vec<Segment>, usize)], protected: &[(Vec<Segment>, usize)]) -> Self {
        let mut router = Router::<Vec<usize>>::default();
        for (template, index) in routes {
            let folded = template.iter().flat_map(|segment| match segment {
                Segment::Literal(text) => fold(text).into_iter().map(Segment::Literal).collect(),
                parameter => vec![parameter.clone()],
            });
            router.entry(&folded.collect::<Vec<_>>()).push(*index);
        }
        let mut protected_pages = HashMap::<_, HashSet<_>>::new();
        for (template, _) in protected {
            let literals = template.iter().map(|segment| match segment {
                Segment::Literal(text) => Some(fold(text)),
                Segment::Parameter(_) => None,
            });
            if let Some(path) = literals.collect::<Option<Vec<_>>>().map(|parts| parts.concat()) {
                protected_pages.entry(page(path.clone())).or_default().insert(path);
            }
        }
        Self { router, protected_pages }
    }

    /// Whether a file server would answer the undecoded `path` with a page that requires credentials at another path.
    pub fn is_alias_of_protected_page(&self, path: &str) -> bool {
        let path = fold(&percent_decode_str(path).decode_utf8_lossy());
        self.protected_pages.get(&page(path.clone())).is_some_and(|protected| !protected.contains(&path))
    }

    /// Whether the lenient reading of the undecoded `path` leads to an operation that `is_matched`, or to none.
    pub fn agree(&self, path: &str, is_matched: impl Fn(usize) -> bool) -> bool {
        let segments = fold(&percent_decode_str(path).decode_utf8_lossy());
        !segments.iter().any(|segment| matches!(segment.as_str(), "." | ".."))
            && self.router.find(&segments).is_none_or(|(_, indexes)| indexes.iter().copied().any(is_matched))
    }
}

/// What `/docs`, `/docs.html`, `/docs/index` and `/docs/index.html` have in common.
fn page(mut path: Vec<String>) -> Vec<String> {
    if let Some(last) = path.pop() {
        let name = last.strip_suffix(".html").unwrap_or(&last);
        path.extend((name != "index").then(|| name.to_owned()));
    }
    path
}

fn fold(path: &str) -> Vec<String> {
    let segments = path.split(['/', '\\']).filter_map(|segment| segment.split(';').next());
    segments.filter(|segment| !segment.is_empty()).map(str::to_lowercase).collect()
}
