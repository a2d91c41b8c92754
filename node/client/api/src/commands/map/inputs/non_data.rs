//! The rows that a spreadsheet has besides its data: units below the header, and totals.

use super::{InputError, header::SAMPLED_ROWS, invalid, rows::Row};

/// The labels of a last row, in lower case and without spaces.
const TOTALS: [&str; 9] =
    ["gesamt", "grandtotal", "sum", "summe", "totaal", "total", "totale", "totals", "totalgeneral"];
const SUBTOTALS: [&str; 2] = ["subtotal", "sub-total"];
const MAX_UNIT_CHARS: usize = 12;

/// Looks at the rows below the header.
#[derive(Default)]
pub(super) struct NonDataCheck {
    /// The line and the values of the first row.
    first: Option<(u64, Vec<String>)>,
    /// For each column, whether its later values are quantities. `None` until it has one.
    has_quantities: Vec<Option<bool>>,
    later_rows: usize,
    /// The line of the latest row, if it has totals.
    totals: Option<u64>,
}

impl NonDataCheck {
    pub fn add(&mut self, row: &Row) -> Result<(), InputError> {
        let values = || row.values.iter().map(str::trim);
        if self.first.is_none() {
            self.first = Some((row.line, values().map(str::to_owned).collect()));
            self.has_quantities = vec![None; row.values.len()];
            return Ok(());
        }
        let label = label_of_sums(row).unwrap_or_default();
        if SUBTOTALS.contains(&label.as_str()) {
            return Err(refusal(row.line, "subtotals"));
        }
        self.totals = TOTALS.contains(&label.as_str()).then_some(row.line);
        if self.later_rows < SAMPLED_ROWS {
            self.later_rows += 1;
            for (column, value) in self.has_quantities.iter_mut().zip(values()).filter(|(_, value)| !value.is_empty()) {
                *column = Some(*column != Some(false) && is_quantity(value));
            }
        }
        Ok(())
    }

    pub fn finish(&self) -> Result<(), InputError> {
        match (&self.first, self.totals) {
            (Some((line, values)), _) if self.are_units(values) => Err(refusal(*line, "units")),
            (_, Some(line)) => Err(refusal(line, "totals")),
            _ => Ok(()),
        }
    }

    /// Whether `values` have words above the quantities, and nothing above other columns. One column is too little evidence.
    fn are_units(&self, values: &[String]) -> bool {
        let cells = || values.iter().zip(&self.has_quantities).map(|(value, it)| (value.as_str(), *it == Some(true)));
        values.len() > 1
            && cells().any(|(value, has_quantities)| has_quantities && !value.is_empty())
            && cells().all(|(value, has_quantities)| matches!(value, "" | "-") || has_quantities && is_unit(value))
    }
}

/// The only text of a row in which quantities follow it.
fn label_of_sums(row: &Row) -> Option<String> {
    let mut values = row.values.iter().map(str::trim).filter(|value| !matches!(*value, "" | "-")).peekable();
    let label = values.next().filter(|label| !is_quantity(label))?;
    (values.peek().is_some() && values.all(is_quantity)).then(|| label.to_lowercase().replace([' ', ':'], ""))
}

/// A number, an amount or a date.
fn is_quantity(text: &str) -> bool {
    text.trim_start_matches(['+', '-', '.', '(', '$', '€', '£', ' ']).starts_with(|it: char| it.is_ascii_digit())
        && !text.contains(|it: char| it.is_alphabetic() && !"eETZ".contains(it))
}

/// Such as `kg`, `[m/s2]` and `°C`.
fn is_unit(text: &str) -> bool {
    let name = text.trim_end_matches([')', ']']).trim_end_matches(['2', '3']);
    (1..=MAX_UNIT_CHARS).contains(&name.chars().count()) && !name.contains(|it: char| it.is_ascii_digit())
}

fn refusal(line: u64, content: &str) -> InputError {
    invalid(line, format!("the row seems to hold {content}; remove it, or pass --all-rows if it is an input"))
}
