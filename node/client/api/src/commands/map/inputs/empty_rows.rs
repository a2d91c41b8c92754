//! Empty rows of CSV and text. Leaving one out shifts all later results against their rows, and running it calls the
//! action without values, so the user decides. Those at the end shift nothing, and are no inputs.

use super::{InputError, Spool, invalid};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum EmptyRows {
    /// Each is an input with empty values, so that results stay in line with rows
    Keep,
    /// They are no inputs and get no results
    Skip,
}

/// The empty rows since the last input.
pub(super) struct Gap {
    choice: Option<EmptyRows>,
    first_line: u64,
    rows: u64,
}

impl Gap {
    pub fn new(choice: Option<EmptyRows>) -> Self {
        Self { choice, first_line: 0, rows: 0 }
    }

    pub fn add(&mut self, line: u64) {
        if self.rows == 0 {
            self.first_line = line;
        }
        self.rows += 1;
    }

    /// Ends the gap, because an input follows. `empty` is the JSON of an empty row.
    pub fn close(&mut self, empty: &str, spool: &mut Spool) -> Result<(), InputError> {
        match (std::mem::take(&mut self.rows), self.choice) {
            (0, _) | (_, Some(EmptyRows::Skip)) => Ok(()),
            (rows, Some(EmptyRows::Keep)) => (0..rows).try_for_each(|row| spool.push(self.first_line + row, empty)),
            (_, None) => Err(invalid(
                self.first_line,
                "the row is empty; pass --empty-rows keep to run it too, so that results stay in line with rows, or \
                 --empty-rows skip",
            )),
        }
    }
}
