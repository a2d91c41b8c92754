//! An overlay that buffers the writes of the entries being applied, until one batch writes them to the state on disk.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
    ops::{Bound, ControlFlow},
};

use super::{ReadState, State, Visit};
use crate::error::StoreError;

/// The deleted key ranges, and the written values by key (`None` for a deletion).
pub type Writes = (Vec<(Vec<u8>, Vec<u8>)>, BTreeMap<Vec<u8>, Option<Vec<u8>>>);

/// A view of `base` with buffered writes on top.
///
/// A key in `values` overrides a deleted range, and a deleted range overrides the base. That order is correct because
/// deleting a range also removes its keys from `values`, so every value that remains in the range was written later.
pub struct Overlay<R> {
    base: R,
    /// The newest value of each written key; `None` for a deletion.
    values: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Deleted ranges of the base. Later writes to these ranges are in `values`.
    deleted_ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// A cache of reads from the base, because consecutive entries read the same keys.
    read_cache: RefCell<HashMap<Vec<u8>, Option<Vec<u8>>>>,
}

impl<R: ReadState> Overlay<R> {
    pub fn new(base: R) -> Self {
        Self { base, values: BTreeMap::new(), deleted_ranges: Vec::new(), read_cache: RefCell::default() }
    }

    /// The writes to apply to the base. The caller must delete the ranges before it writes the values.
    pub fn into_writes(self) -> Writes {
        (self.deleted_ranges, self.values)
    }

    fn is_in_deleted_range(&self, key: &[u8]) -> bool {
        self.deleted_ranges.iter().any(|(from, to)| from.as_slice() <= key && key < to.as_slice())
    }
}

impl<R: ReadState> ReadState for Overlay<R> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.values.get(key) {
            Some(value) => Ok(value.clone()),
            None if self.is_in_deleted_range(key) => Ok(None),
            None => {
                if let Some(value) = self.read_cache.borrow().get(key) {
                    return Ok(value.clone());
                }
                let value = self.base.get(key)?;
                self.read_cache.borrow_mut().insert(key.to_vec(), value.clone());
                Ok(value)
            }
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        if from >= to {
            return Ok(());
        }
        let mut ours = self.values.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))).peekable();
        let mut stopped = false;
        self.base.scan(from, to, &mut |key, value| {
            // Buffered keys that sort before this key of the base are visited first.
            while let Some((our_key, our_value)) = ours.next_if(|(our_key, _)| our_key.as_slice() < key) {
                if let Some(our_value) = our_value
                    && visit(our_key, our_value)?.is_break()
                {
                    stopped = true;
                    return Ok(ControlFlow::Break(()));
                }
            }
            let flow = match ours.next_if(|(our_key, _)| our_key.as_slice() == key) {
                Some((_, Some(our_value))) => visit(key, our_value)?,
                Some((_, None)) => ControlFlow::Continue(()),
                None if self.is_in_deleted_range(key) => ControlFlow::Continue(()),
                None => visit(key, value)?,
            };
            stopped = flow.is_break();
            Ok(flow)
        })?;
        if !stopped {
            for (key, value) in ours {
                if let Some(value) = value
                    && visit(key, value)?.is_break()
                {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl<R: ReadState> State for Overlay<R> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.values.insert(key, Some(value));
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.values.insert(key, None);
    }

    fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>) {
        if from >= to {
            return;
        }
        self.values.retain(|key, _| *key < from || *key >= to);
        self.deleted_ranges.push((from, to));
    }
}
