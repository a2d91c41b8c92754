//! Decides when a running map starts its next item, and which: the newest half, a retry that is due, or new inputs.
//!
//! Only items that run or are ready are accepted work. The others are rows of the map, so they hold no slot, and each
//! passes the namespace's current limits when its turn comes.

use protocol::{
    ActivationId, RawJson, SessionId,
    envelope::Input,
    map::{
        ItemTerms, MapState,
        isolation::Isolation,
        run::{ITEM_OVERHEAD_BYTES, MAX_WINDOW_BYTES, MapWait},
    },
};

use super::{
    MapEditor, incomplete,
    work::{Delivery, FILL_BUDGET_BYTES, fill_cost},
};
use crate::{
    apply::{
        self, State,
        activations::{Batch, retries::take},
    },
    error::StoreError,
    key_spaces::{Backlog, HALVES, MapDeferred, MapItem, MapWakes, MapWindows, WindowItem},
    query::maps::{due_wakes, first_backoffs, first_window_item, next_unsuccessful},
};

/// The most maps that one op lets take a turn, or wakes. The timer continues with the rest.
const MAX_TURNS: u32 = 256;
/// The start of the window is looked up again after this many activations.
const RESCAN_INTERVAL: u64 = 1024;

#[derive(Clone, Copy)]
enum NextItem {
    Half,
    Retry,
    NewInputs,
}

/// Continues the maps that wait for a time up to `until_ms`.
pub fn wake(state: &mut impl State, now_ms: u64, until_ms: u64, batch: &mut Batch) -> Result<(), StoreError> {
    for (namespace, id) in due_wakes(state, until_ms, MAX_TURNS)? {
        let mut editor = MapEditor::open(state, batch, now_ms, &namespace, id)?.ok_or_else(|| incomplete(id))?;
        editor.cancel_wake();
        editor.fill_window(None)?;
        editor.save()?;
    }
    Ok(())
}

impl<S: State> MapEditor<'_, S> {
    /// Stores the map, and lets the namespace's other maps use what its limits now allow.
    pub(super) fn save(mut self) -> Result<(), StoreError> {
        for _ in 0..MAX_TURNS {
            self.store();
            let Some(next) = self.next_claim()?.filter(|next| *next != self.map.id) else { return Ok(()) };
            let Self { state, batch, now_ms, map, .. } = self;
            self = Self::open(state, batch, now_ms, &map.namespace, next)?.ok_or_else(|| incomplete(next))?;
            self.fill_window(None)?;
        }
        self.wake_at(self.now_ms);
        self.store();
        Ok(())
    }

    /// The first new item goes to `owner`.
    pub(super) fn fill_window(&mut self, mut owner: Option<SessionId>) -> Result<(), StoreError> {
        if self.map.state != MapState::Running {
            return Ok(());
        }
        let mut spent = 0;
        self.run.wait = loop {
            let next = match self.next_item()? {
                Ok(next) if spent < FILL_BUDGET_BYTES => next,
                stopped => {
                    self.share.withdraw(self.map.id);
                    if stopped.is_ok() {
                        self.wake_at(self.now_ms);
                    }
                    break stopped.err().flatten();
                }
            };
            if !self.claim_turn()? {
                break None;
            }
            let (item, inputs) = self.take_item(next)?;
            let isolation = if matches!(next, NextItem::NewInputs) { None } else { self.isolation_of(&item)? };
            spent += fill_cost(&inputs);
            self.start_item(item, &inputs, isolation, owner.take())?;
        };
        if let Some(due_ms) = self.run.next_due_ms.filter(|due_ms| *due_ms > self.now_ms) {
            self.wake_at(due_ms);
        }
        Ok(())
    }

    /// What the map's own limits allow next. `Err` has the limit, unless it is `parallel` or nothing is left to start.
    fn next_item(&mut self) -> Result<Result<NextItem, Option<MapWait>>, StoreError> {
        let (options, active) = (&self.map.options, self.map.progress.active);
        if self.run.start_failures.are_conclusive(options.retry.max) {
            return Ok(Err(Some(MapWait::StartFailures)));
        }
        if active >= options.parallel {
            return Ok(Err(None));
        }
        let next = if self.run.halves > 0 {
            NextItem::Half
        } else if self.run.next_due_ms.is_some_and(|due_ms| due_ms <= self.now_ms) {
            NextItem::Retry
        } else {
            self.map.progress.cursor = next_unsuccessful(&*self.state, &self.map, self.map.progress.cursor)?;
            NextItem::NewInputs
        };
        Ok(match next {
            NextItem::NewInputs if self.map.progress.cursor >= self.map.total => Err(None),
            NextItem::NewInputs if self.run.is_backoff_full(self.map.options.batch) => Err(Some(MapWait::Backoff)),
            // One item is always allowed, and its end keeps the map going.
            _ if active == 0 => Ok(next),
            _ if self.run.window_bytes >= MAX_WINDOW_BYTES => Err(Some(MapWait::WindowBytes)),
            _ if !self.has_room_for_item() => Err(Some(MapWait::Quota)),
            _ => Ok(next),
        })
    }

    /// Queues the map for the namespace's limits, and returns whether they allow its item now.
    fn claim_turn(&mut self) -> Result<bool, StoreError> {
        self.share.claim(self.map.id, self.map.progress.active);
        let is_next = self.next_claim()? == Some(self.map.id);
        let Some(due_ms) = self.share.next_item_ms().filter(|_| is_next) else { return Ok(false) };
        if due_ms > self.now_ms {
            self.wake_at(due_ms);
        }
        Ok(due_ms <= self.now_ms)
    }

    fn next_claim(&self) -> Result<Option<ActivationId>, StoreError> {
        if !self.share.has_claims() {
            return Ok(None);
        }
        let backlog = apply::get::<Backlog>(&*self.state, &self.map.namespace)?.unwrap_or(0);
        Ok(self.share.next_claim(self.usage.running, backlog))
    }

    fn take_item(&mut self, next: NextItem) -> Result<(MapItem, Vec<RawJson>), StoreError> {
        let id = self.map.id;
        let key = match next {
            NextItem::NewInputs => {
                let (indexes, inputs) = self.take_inputs()?;
                return Ok((MapItem { inputs: indexes, ..MapItem::default() }, inputs));
            }
            NextItem::Half => {
                self.run.halves -= 1;
                (id, HALVES, self.run.halves)
            }
            NextItem::Retry => {
                let first = first_backoffs(&*self.state, id, &self.run, 2)?;
                let (key, item) = first.first().ok_or_else(|| incomplete(id))?;
                self.run.backoff_inputs -= item.inputs.len() as u32;
                self.run.next_due_ms = first.get(1).map(|((_, due_ms, _), _)| *due_ms);
                *key
            }
        };
        let item = take::<MapDeferred>(self.state, &key)?.ok_or_else(|| incomplete(id))?;
        let inputs = self.inputs(&item.inputs)?;
        Ok((item, inputs))
    }

    fn start_item(
        &mut self,
        item: MapItem,
        inputs: &[RawJson],
        isolation: Option<Isolation>,
        owner: Option<SessionId>,
    ) -> Result<(), StoreError> {
        let (arguments, parameter_bytes) = (self.arguments(inputs), self.run.parameter_bytes);
        let copied_bytes = if self.run.copies_parameters { parameter_bytes } else { 0 };
        let bytes = ITEM_OVERHEAD_BYTES + arguments.len() as u64 + copied_bytes;
        let terms = ItemTerms { run: self.map.run, parameter_bytes, rates: self.share.limits().rates };
        let delivery = Delivery { owner: self.next_owner(owner), due_ms: 0, attempt: item.losses };
        let mut template = self.template.item.clone();
        if let Some(isolation) = isolation {
            template.work.lineage.isolate(isolation);
        }
        let id = self.accept(template, Input::Item { terms, arguments }, delivery)?;
        apply::put::<MapWindows>(self.state, &(self.map.id, id), &WindowItem { item, bytes });
        self.map.progress.active += 1;
        self.run.window_bytes += bytes;
        self.share.add_item(self.map.id, bytes, self.now_ms);
        // IDs ascend, unless the leader's clock was set back.
        self.run.window_start = Some(self.run.window_start.map_or(id, |start| start.min(id)));
        if self.map.activations.is_multiple_of(RESCAN_INTERVAL) {
            self.run.window_start = first_window_item(&*self.state, self.map.id, &self.run)?;
        }
        Ok(())
    }

    /// Undoes the counts of [`Self::start_item`].
    pub(super) fn free_slot(&mut self, bytes: u64) {
        self.map.progress.active -= 1;
        self.run.window_bytes -= bytes;
        self.share.remove_item(bytes);
    }

    /// The newest half starts first, so a batch in which every input fails spends the budget before all of it has run again.
    pub(super) fn push_halves(&mut self, mut first: MapItem) {
        let inputs = first.inputs.split_off(first.inputs.len() / 2);
        self.push(&MapItem { inputs, ..first.clone() });
        self.push(&first);
    }

    /// Makes `item` the next one to start. It goes onto the stack of halves.
    pub(super) fn push(&mut self, item: &MapItem) {
        apply::put::<MapDeferred>(self.state, &(self.map.id, HALVES, self.run.halves), item);
        self.run.halves += 1;
    }

    /// Keeps `item` from starting before `due_ms`.
    pub(super) fn defer(&mut self, item: MapItem, due_ms: u64) {
        let Some(&first) = item.inputs.first() else { return };
        apply::put::<MapDeferred>(self.state, &(self.map.id, due_ms, first), &item);
        self.run.backoff_inputs += item.inputs.len() as u32;
        self.run.next_due_ms = Some(self.run.next_due_ms.map_or(due_ms, |earlier| earlier.min(due_ms)));
    }

    /// Has the window filled at `due_ms` at the latest.
    pub(super) fn wake_at(&mut self, due_ms: u64) {
        if self.run.wake_ms.is_none_or(|planned| due_ms < planned) {
            self.cancel_wake();
            apply::put::<MapWakes>(self.state, &(due_ms, self.map.id), &self.map.namespace);
            self.run.wake_ms = Some(due_ms);
            self.batch.has_new_timer = true;
        }
    }

    pub(super) fn cancel_wake(&mut self) {
        if let Some(due_ms) = self.run.wake_ms.take() {
            apply::delete::<MapWakes>(self.state, &(due_ms, self.map.id));
        }
    }
}
