//! A tree of path templates, whose lookup cost depends on the depth of a path and not on the number of templates.

use std::collections::HashMap;

/// A segment of a path template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    /// Percent-decoded.
    Literal(String),
    /// `{name}`: any segment that is not empty.
    Parameter(String),
}

/// Values by path template. Templates that differ only in the names of parameters are the same.
#[derive(Debug)]
pub struct Router<T> {
    value: Option<T>,
    literals: HashMap<String, Self>,
    parameter: Option<Box<Self>>,
}

impl<T> Default for Router<T> {
    fn default() -> Self {
        Self { value: None, literals: HashMap::new(), parameter: None }
    }
}

impl<T: Default> Router<T> {
    /// The value of `template`, inserted if absent.
    pub fn entry(&mut self, template: &[Segment]) -> &mut T {
        let node = template.iter().fold(self, |node, segment| match segment {
            Segment::Literal(text) => node.literals.entry(text.clone()).or_default(),
            Segment::Parameter(_) => node.parameter.get_or_insert_default(),
        });
        node.value.get_or_insert_default()
    }
}

impl<T> Router<T> {
    /// The value of the longest template that matches the start of `path`, and that template's length. Among equally
    /// long ones, the first literal wins over a parameter.
    pub fn find(&self, path: &[impl AsRef<str>]) -> Option<(usize, &T)> {
        let here = self.value.as_ref().map(|value| (0, value));
        let Some((first, rest)) = path.split_first() else { return here };
        let literal = self.literals.get(first.as_ref()).and_then(|child| child.find(rest));
        let parameter = match (&self.parameter, literal) {
            (_, Some((length, _))) if length == rest.len() => None,
            (Some(child), _) if !first.as_ref().is_empty() => child.find(rest),
            _ => None,
        };
        // `max_by_key` returns the last of equal elements.
        let below = parameter.into_iter().chain(literal).max_by_key(|(length, _)| *length);
        below.map(|(length, value)| (length + 1, value)).or(here)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_template_wins_and_then_the_first_literal() {
        let mut router = Router::<&str>::default();
        for template in ["a", "a/*", "a/me", "a/*/c", "*/b/c", "*/b/c/d"] {
            let segment = |text: &str| match text {
                "*" => Segment::Parameter("p".to_owned()),
                text => Segment::Literal(text.to_owned()),
            };
            *router.entry(&template.split('/').map(segment).collect::<Vec<_>>()) = template;
        }
        for (path, expected) in [
            ("a", Some((1, "a"))),
            ("a/", Some((1, "a"))),
            ("a/7", Some((2, "a/*"))),
            ("a/me", Some((2, "a/me"))),
            ("a/me/x", Some((2, "a/me"))),
            ("a/me/c", Some((3, "a/*/c"))),
            ("a/b/c", Some((3, "a/*/c"))),
            ("a/b/c/d/e", Some((4, "*/b/c/d"))),
            ("x/b", None),
            ("/b/c", None),
        ] {
            let found = router.find(&path.split('/').collect::<Vec<_>>());
            assert_eq!(found.map(|(length, template)| (length, *template)), expected, "{path}");
        }
    }
}
