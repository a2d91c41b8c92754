//! One field of a cron pattern: its values, and what is wrong with it.

use crate::shorten;

pub(super) const MONTH_NAMES: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAY_NAMES: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// A larger step selects the same values in every field.
const MAX_STEP: u16 = 60;

pub(super) struct Field {
    name: &'static str,
    min: u16,
    max: u16,
    /// The names of the values from `min`.
    names: &'static [&'static str],
    /// For the value `max + 1`, which other cron programs accept.
    remedy: Option<&'static str>,
}

/// The values from `first` to `last`, in steps.
pub(super) struct Term {
    first: u16,
    last: u16,
    step: Option<u16>,
    is_wildcard: bool,
}

impl Field {
    pub(super) const SECOND: Self = Self::new("second", 0, 59, &[]);
    pub(super) const MINUTE: Self = Self::new("minute", 0, 59, &[]);
    pub(super) const HOUR: Self = Self { remedy: Some("Write 0 for midnight"), ..Self::new("hour", 0, 23, &[]) };
    pub(super) const DAY: Self = Self::new("day of month", 1, 31, &[]);
    pub(super) const MONTH: Self = Self::new("month", 1, 12, &MONTH_NAMES);
    pub(super) const WEEKDAY: Self = Self::new("day of week", 0, 7, &WEEKDAY_NAMES);
    pub(super) const OPENWHISK_MONTH: Self = Self {
        remedy: Some("Write dec for December, or set cronDialect to standard, in which months are 1 to 12"),
        ..Self::new("month", 0, 11, &MONTH_NAMES)
    };
    pub(super) const OPENWHISK_WEEKDAY: Self = Self {
        remedy: Some("Write 0 or sun for Sunday, or set cronDialect to standard, in which 7 is Sunday too"),
        ..Self::new("day of week", 0, 6, &WEEKDAY_NAMES)
    };

    const fn new(name: &'static str, min: u16, max: u16, names: &'static [&'static str]) -> Self {
        Self { name, min, max, names, remedy: None }
    }

    /// The terms of the comma-separated list `text`, or the cause and remedy of its first error.
    pub(super) fn terms(&self, text: &str) -> Result<Vec<Term>, String> {
        let terms: Result<_, String> = text.split(',').map(|term| self.term(term)).collect();
        terms.map_err(|problem| format!("the {} field {problem}", self.name))
    }

    /// The values of `text`, ascending and counted from 0. The weekday 7 is 0.
    pub(super) fn indices(&self, text: &str) -> Result<Vec<u16>, String> {
        let count = if self.names.is_empty() { self.max - self.min + 1 } else { self.names.len() as u16 };
        let values = |term: &Term| (term.first..=term.last).step_by(term.step.unwrap_or(1).into());
        let mut indices: Vec<u16> =
            self.terms(text)?.iter().flat_map(values).map(|value| (value - self.min) % count).collect();
        indices.sort_unstable();
        indices.dedup();
        Ok(indices)
    }

    fn term(&self, term: &str) -> Result<Term, String> {
        let shown = || shorten(term);
        let (range, step) = term.split_once('/').map_or((term, None), |(range, step)| (range, Some(step)));
        if range.is_empty() || range.starts_with('-') || range.ends_with('-') {
            return Err(match term {
                "" => "has an empty list item. Remove the extra comma".to_owned(),
                _ => format!("lacks a value in '{}'. Write a range as 1-5 and a step as */5", shown()),
            });
        }
        let (first, mut last) = match range.split_once('-') {
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if range == "*" => (self.min, self.max),
            None => self.value(range).map(|value| (value, if step.is_some() { self.max } else { value }))?,
        };
        // `fri-sun`, where Sunday has two numbers.
        if self.max == Self::WEEKDAY.max && last == 0 && first > 0 {
            last = self.max;
        }
        if first > last {
            let (head, tail) = (self.range(first, self.max), self.range(self.min, last));
            let remedy = if step.is_some() { "List its values".to_owned() } else { format!("Write {head},{tail}") };
            return Err(format!("has the reversed range '{}'. {remedy}", shown()));
        }
        let step = step.map(|step| {
            let problem = || format!("has an invalid step in '{}'. Write a number from 1 to {}", shown(), self.max);
            number(step).filter(|step| *step > 0).map(|step| step.min(MAX_STEP)).ok_or_else(problem)
        });
        Ok(Term { first, last, step: step.transpose()?, is_wildcard: range == "*" })
    }

    fn value(&self, text: &str) -> Result<u16, String> {
        let named = (self.min..).zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text));
        let value = named.map(|(value, _)| value).or_else(|| number(text));
        let Some(value) = value.filter(|value| (self.min..=self.max).contains(value)) else {
            let names = match self.names {
                [first, .., last] => format!(" or {first} to {last}"),
                _ => String::new(),
            };
            let is_extension =
                text.contains('#') || matches!(text.trim_start_matches(char::is_numeric), "L" | "W" | "LW");
            let remedy = match text {
                "?" => Some("Write * for any value"),
                _ if is_extension => Some("L, W and # are not supported; check the date in the action instead"),
                _ => self.remedy.filter(|_| value == Some(self.max + 1)),
            };
            let remedy = remedy.map(|remedy| format!(". {remedy}")).unwrap_or_default();
            return Err(format!("takes {} to {}{names}, not '{}'{remedy}", self.min, self.max, shorten(text)));
        };
        Ok(value)
    }

    /// For a message, with names if the field has them.
    fn range(&self, first: u16, last: u16) -> String {
        let [from, to] = [first, last].map(|value| match self.names {
            [] => value.to_string(),
            names => names[usize::from(value - self.min) % names.len()].to_owned(),
        });
        if first == last { from } else { format!("{from}-{to}") }
    }
}

impl Term {
    /// In croner's syntax. Wildcards and steps are kept, because they decide what happens at a clock change.
    pub(super) fn text(&self) -> String {
        let Self { first, last, .. } = self;
        match (self.is_wildcard, self.step) {
            (true, None) => "*".to_owned(),
            (true, Some(step)) => format!("*/{step}"),
            (false, None) if first == last => first.to_string(),
            (false, None) => format!("{first}-{last}"),
            (false, Some(step)) => format!("{first}-{last}/{step}"),
        }
    }
}

fn number(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}
