//! Admission of stem cells, which are refilled with memory that no call needs.

use std::time::Duration;

use super::{Admission, Resources};
use crate::{
    held::{ContainerId, Held, Share, StartKind},
    prewarm::{CellId, Failed},
    queue::Effect,
};

/// An evicted stem cell is not replaced for this long, so that its memory reaches the container that needs it.
const REFILL_AFTER_EVICTION: Duration = Duration::from_secs(10);

impl<C: Share, W, E> Admission<C, W, E> {
    /// Creates the first stem cells.
    pub fn open(&mut self) {
        self.finish();
    }

    pub fn cell_created(&mut self, cell: CellId, id: ContainerId, bytes: u64, value: C) {
        self.node.end_cell_creation(id);
        let held = Held { id, bytes, start: StartKind::Prewarmed, container: value };
        if self.node.is_closed {
            self.node.cells.discard(cell);
            self.node.destroy(held);
        } else {
            self.node.cells.created(cell, held, self.node.now);
        }
        self.finish();
    }

    /// Cancels a stem cell whose creation has not begun.
    pub fn cell_called_off(&mut self, cell: CellId, id: ContainerId, bytes: u64) {
        self.node.end_cell_creation(id);
        self.node.cells.discard(cell);
        self.node.free(bytes);
        self.finish();
    }

    /// Records a failed stem cell creation. `reason` is logged.
    pub fn cell_failed(&mut self, cell: CellId, id: ContainerId, reason: String) {
        self.node.end_cell_creation(id);
        let Failed { bytes, retry, is_news } = self.node.cells.failed(cell, reason.clone());
        self.node.free(bytes);
        if let Some(after) = retry {
            self.node.effects.push(Effect::RetryCell { cell, after, news: is_news.then_some(reason) });
        }
        self.finish();
    }

    pub fn retry_cell(&mut self, cell: CellId) {
        self.node.cells.retry(cell);
        self.finish();
    }

    /// Resizes reactive stem cell pools from the cold starts since the last call, and removes expired cells.
    pub fn adjust_cells(&mut self) {
        if self.is_open() {
            for held in self.node.cells.adjust(self.node.now) {
                self.node.destroy(held);
            }
        }
        self.finish();
    }

    /// Whether [`Self::adjust_cells`] must be called periodically.
    pub fn cells_are_reactive(&self) -> bool {
        self.node.cells.are_reactive()
    }
}

impl<C, W, E> Resources<C, W, E> {
    fn end_cell_creation(&mut self, id: ContainerId) {
        self.creating.remove(&id);
        self.pending_cells.remove(&id);
    }

    /// Destroys a stem cell. Returns false if none is ready.
    pub(super) fn evict_cell(&mut self) -> bool {
        let Some((cell, held)) = self.cells.evict() else { return false };
        self.destroy(held);
        self.effects.push(Effect::RetryCell { cell, after: REFILL_AFTER_EVICTION, news: None });
        true
    }

    pub(super) fn refill_cells(&mut self) {
        while self.creating.len() < self.counters.limits.creations {
            let memory = &self.memory;
            let fits = |&(cell, bytes): &(CellId, u64)| memory.fits(bytes + self.cells.headroom(cell));
            let Some((cell, bytes)) = self.cells.wanted().find(fits) else { break };
            if !memory.has_room(bytes) {
                // The cell fits as soon as a container is destroyed.
                return;
            }
            self.memory.commit(bytes);
            let (id, config) = (self.begin_creation(bytes), self.cells.creating(cell).clone());
            self.pending_cells.insert(id);
            self.effects.push(Effect::CreateCell { cell, id, config });
        }
        let short: Vec<_> = self.cells.wanted().filter(|(_, bytes)| !self.memory.fits(*bytes)).collect();
        for (cell, _) in short {
            if let Some(config) = self.cells.is_short(cell) {
                self.effects.push(Effect::CellDoesNotFit { config });
            }
        }
    }
}
