//! How much of its namespace's limit on unfinished work a function's due calls may use. From feature level 8.

/// What a namespace uses of that limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DueShare {
    /// All its unfinished work.
    pub backlog: u32,
    /// The part of it that began as delayed calls.
    pub woken: u32,
}

impl DueShare {
    /// Whether a function that has `own` of the woken calls may have another. `apply` uses it, so a change needs a feature
    /// level.
    ///
    /// All functions together leave a quarter of the limit to callers. One may hold as many places as remain free in the
    /// namespace, and twice as many as remain of those three quarters. It therefore gets half of an idle namespace and leaves
    /// room for the next function, whose calls need not wait for its own to end.
    pub fn has_room(self, own: u32, allowed: u32) -> bool {
        let max_woken = (allowed - allowed.div_ceil(4)).max(1);
        own < allowed.saturating_sub(self.backlog) && own / 2 < max_woken.saturating_sub(self.woken)
    }

    #[must_use]
    pub const fn with_another_call(self) -> Self {
        Self { backlog: self.backlog + 1, woken: self.woken + 1 }
    }
}

/// What decides whether the due calls of a namespace can advance, apart from its limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DueState {
    pub share: DueShare,
    /// The woken calls of the function whose turn it is. `None` if no function waits for a turn.
    pub next_own: Option<u32>,
    /// Whether a due call has yet to join the queue of its function.
    pub has_unsorted: bool,
}

impl DueState {
    /// Whether a [`Wake`](super::DelayOp::Wake) with the limit `allowed` would change anything.
    pub fn can_advance(self, allowed: u32) -> bool {
        self.has_unsorted || self.next_own.is_some_and(|own| self.share.has_room(own, allowed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The places that four functions get, one after the other, beside `backlog` other activations.
    fn places(backlog: u32, allowed: u32) -> [u32; 4] {
        let mut share = DueShare { backlog, woken: 0 };
        [(); 4].map(|()| {
            let mut own = 0;
            while share.has_room(own, allowed) {
                (share, own) = (share.with_another_call(), own + 1);
            }
            own
        })
    }

    #[test]
    fn a_function_gets_half_of_the_room_and_all_get_three_quarters_of_the_limit() {
        assert_eq!(places(0, 30), [15, 5, 2, 0]);
        assert_eq!(places(14, 30), [8, 4, 2, 1]);
        assert_eq!([places(0, 1), places(29, 30)], [[1, 0, 0, 0]; 2]);
        assert_eq!([places(0, 0), places(31, 30)], [[0; 4]; 2]);
    }
}
