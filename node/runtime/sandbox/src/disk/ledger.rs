//! A sum whose entries keep their order of arrival, so that reservations are granted first come, first served.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// Amounts by sequence number. Clones share the entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<BTreeMap<u64, u64>>>);

/// Counts in its ledger until it is dropped.
#[derive(Debug)]
pub(super) struct LedgerEntry {
    ledger: Ledger,
    sequence: u64,
}

impl Ledger {
    pub fn add(&self, amount: u64) -> LedgerEntry {
        let mut entries = self.0.lock();
        let sequence = entries.last_key_value().map_or(0, |(last, _)| last + 1);
        entries.insert(sequence, amount);
        LedgerEntry { ledger: self.clone(), sequence }
    }

    pub fn total(&self) -> u64 {
        self.0.lock().values().sum()
    }
}

impl LedgerEntry {
    /// The sum of this entry and the earlier ones that remain.
    pub fn running_total(&self) -> u64 {
        self.ledger.0.lock().range(..=self.sequence).map(|(_, amount)| amount).sum()
    }
}

impl Drop for LedgerEntry {
    fn drop(&mut self) {
        self.ledger.0.lock().remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_entry_does_not_take_what_an_earlier_one_released() {
        let ledger = Ledger::default();
        let released = ledger.add(100);
        let waiting = ledger.add(20);
        assert_eq!(waiting.running_total(), 120);

        drop(released);
        let later = ledger.add(300);
        assert_eq!((waiting.running_total(), later.running_total(), ledger.total()), (20, 320, 320));
    }
}
