//! Renders a report as cells, for the terminal and for CSV.

use super::{UsageFigures, UsageReport, UsageRow};

const DIMENSIONS: [&str; 3] = ["day", "namespace", "action"];
const FIGURES: [&str; 7] = ["activations", "failures", "cold_starts", "duration_ms", "billed_ms", "gb_seconds", "cost"];

impl UsageReport {
    /// The number of leading columns that hold names instead of figures.
    pub fn dimensions(&self) -> usize {
        self.dimension_names().count()
    }

    pub fn header(&self) -> Vec<String> {
        self.dimension_names().chain(FIGURES).map(str::to_owned).collect()
    }

    /// The cells of each row. `text` renders names and `number` renders fractions.
    pub fn cells(&self, text: fn(&str) -> String, number: fn(f64) -> String) -> impl Iterator<Item = Vec<String>> {
        self.rows.iter().map(move |UsageRow { day, namespace, action, figures }| {
            let names = [namespace, action].into_iter().flatten().map(|name| text(name));
            day.iter().cloned().chain(names).chain(figures.cells(number)).collect()
        })
    }

    pub fn total_cells(&self, number: fn(f64) -> String) -> Vec<String> {
        self.total.cells(number).into()
    }

    /// The name, keys and bytes of each namespace that stores state.
    pub fn state_cells(&self) -> Vec<[String; 3]> {
        let stored = self.state.iter().flatten();
        stored.map(|state| [state.namespace.clone(), state.keys.to_string(), state.bytes.to_string()]).collect()
    }

    /// RFC 4180 with a header and without the total and the state, so that columns can be summed.
    pub fn csv(&self) -> Result<String, csv::Error> {
        let mut writer = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::new());
        writer.write_record(self.header())?;
        self.cells(spreadsheet_text, |number| number.to_string()).try_for_each(|row| writer.write_record(row))?;
        let bytes = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn dimension_names(&self) -> impl Iterator<Item = &'static str> {
        let chosen = [self.by.day, self.by.namespace, self.by.action];
        DIMENSIONS.into_iter().zip(chosen).filter_map(|(name, chosen)| chosen.then_some(name))
    }
}

impl UsageFigures {
    fn cells(&self, number: fn(f64) -> String) -> [String; FIGURES.len()] {
        let [a, b, c, d, e] = [self.activations, self.failures, self.cold_starts, self.duration_ms, self.billed_ms]
            .map(|n| n.to_string());
        [a, b, c, d, e, number(self.gb_seconds), number(self.cost)]
    }
}

/// Prefixes an apostrophe to a name that a spreadsheet would read as a formula, a number, a date or a truth value.
/// Entity names cannot contain an apostrophe, so the prefix is unambiguous.
fn spreadsheet_text(name: &str) -> String {
    const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let lower = name.to_ascii_lowercase();
    let after_word = lower.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    let is_date = MONTHS.iter().any(|month| lower.starts_with(month))
        && after_word.contains(|c: char| c.is_ascii_digit())
        && !after_word.contains(|c: char| c.is_ascii_alphabetic());
    let is_word = name.starts_with(|c: char| c.is_alphabetic() || c == '_');
    if is_word && !is_date && !["true", "false"].contains(&lower.as_str()) {
        name.to_owned()
    } else {
        format!("'{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        for name in ["guest", "_x", "guest/1e5", "mark/hello2", "march"] {
            assert_eq!(spreadsheet_text(name), name);
        }
        for name in ["=1+1", "+1", "-1", "@a", "007", "1e5", "12/25", "TRUE", "Mar-1", "sept2", "may/5", "\t=1"] {
            assert_eq!(spreadsheet_text(name), format!("'{name}"));
        }
    }
}
