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

/// `base` with writes on top.
pub struct Overlay<R> {
    base: R,
    /// The newest value of each written key; `None` for a deletion.
    newest: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Deleted ranges of the base. Later writes to these ranges are in `newest`.
    dropped: Vec<(Vec<u8>, Vec<u8>)>,
    /// A cache of reads from the base, because consecutive entries read the same keys.
    read: RefCell<HashMap<Vec<u8>, Option<Vec<u8>>>>,
}

impl<R: ReadState> Overlay<R> {
    pub fn new(base: R) -> Self {
        Self { base, newest: BTreeMap::new(), dropped: Vec::new(), read: RefCell::default() }
    }

    /// The writes to apply to the base. The caller must delete the ranges before it writes the values.
    pub fn into_writes(self) -> Writes {
        (self.dropped, self.newest)
    }

    fn is_dropped(&self, key: &[u8]) -> bool {
        self.dropped.iter().any(|(from, to)| from.as_slice() <= key && key < to.as_slice())
    }
}

impl<R: ReadState> ReadState for Overlay<R> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.newest.get(key) {
            Some(value) => Ok(value.clone()),
            None if self.is_dropped(key) => Ok(None),
            None => {
                if let Some(value) = self.read.borrow().get(key) {
                    return Ok(value.clone());
                }
                let value = self.base.get(key)?;
                self.read.borrow_mut().insert(key.to_vec(), value.clone());
                Ok(value)
            }
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        if from >= to {
            return Ok(());
        }
        let mut ours = self.newest.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))).peekable();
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
                None if self.is_dropped(key) => ControlFlow::Continue(()),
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
        self.newest.insert(key, Some(value));
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.newest.insert(key, None);
    }

    fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>) {
        if from >= to {
            return;
        }
        self.newest.retain(|key, _| *key < from || *key >= to);
        self.dropped.push((from, to));
    }
}
