//! One actor per action and invoking namespace. It queues requests that found no warm container, runs the pool's tasks
//! for the action's containers, and drives their pause and removal timers.
//!
//! Actors make no decisions and do no I/O: I/O runs on the main runtime and reports back. They share a dedicated
//! arbiter, so they never run on a request worker. An actor stops when its action has no containers or waiters.

use std::{collections::HashMap, io, sync::mpsc, time::Instant};

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use actix_rt::{Arbiter, ArbiterHandle, System};
use parking_lot::Mutex;

use crate::{AcquireError, Need, PoolKey, Pools, container::Task, pool::Reply, pool_state::WaiterId};

/// Requests a container after a warm-path miss. Answered through `reply`, possibly much later.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Acquire {
    pub need: Need,
    pub waiter: WaiterId,
    pub reply: Reply,
}

/// Starts, pauses or resumes one of the action's containers.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Perform(Task);

/// The action had no containers or waiters when this message was sent.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct NothingLeft;

struct ActionActor {
    key: PoolKey,
    pools: Pools,
    timer: Option<(Instant, SpawnHandle)>,
    /// The actor has deregistered and may already have been replaced.
    left: bool,
}

impl Actor for ActionActor {
    type Context = Context<Self>;
}

impl Handler<Acquire> for ActionActor {
    type Result = ();

    fn handle(&mut self, message: Acquire, ctx: &mut Context<Self>) {
        self.pools.enqueue(message);
        self.pools.actors().one_read(&self.key);
        self.set_timer_or_leave(ctx);
    }
}

impl Handler<Perform> for ActionActor {
    type Result = ();

    fn handle(&mut self, Perform(task): Perform, ctx: &mut Context<Self>) {
        let end = self.pools.perform(task).into_actor(self);
        ctx.spawn(end.map(|outcome, actor, ctx| {
            actor.pools.settle(outcome);
            actor.set_timer_or_leave(ctx);
        }));
    }
}

impl Handler<NothingLeft> for ActionActor {
    type Result = ();

    fn handle(&mut self, _: NothingLeft, ctx: &mut Context<Self>) {
        self.set_timer_or_leave(ctx);
    }
}

impl ActionActor {
    fn set_timer_or_leave(&mut self, ctx: &mut Context<Self>) {
        if self.left {
            return;
        }
        let now = Instant::now();
        let Some(due) = self.pools.next_tick(&self.key, now) else {
            self.left = self.pools.actors().leave(&self.pools, &self.key);
            if self.left {
                ctx.stop();
            }
            return;
        };
        match self.timer {
            Some((at, _)) if at <= due => return,
            Some((_, handle)) => {
                ctx.cancel_future(handle);
            }
            None => {}
        }
        let handle = ctx.run_later(due.saturating_duration_since(now), |actor, ctx| {
            actor.timer = None;
            actor.pools.tick(&actor.key);
            actor.set_timer_or_leave(ctx);
        });
        self.timer = Some((due, handle));
    }
}

/// The actors of a node and the thread they live on.
#[derive(Debug)]
pub struct Actors {
    system: System,
    arbiter: ArbiterHandle,
    /// Maximum number of pending `Acquire` messages per actor.
    bound: usize,
    entries: Mutex<HashMap<PoolKey, Entry>>,
}

#[derive(Debug)]
struct Entry {
    actor: Addr<ActionActor>,
    /// Pending `Acquire` messages. The actor does not stop until it has handled them.
    unread: usize,
}

impl Actors {
    /// Starts the actor thread. `bound` limits the pending `Acquire` messages per actor.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(bound: usize) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        std::thread::Builder::new().name("action-actors".into()).spawn(move || {
            let runner = System::new();
            // The send fails only if the spawning thread is gone; the system then idles forever.
            let _ = sender.send((System::current(), Arbiter::current()));
            runner.run()
        })?;
        let (system, arbiter) =
            receiver.recv().map_err(|_| io::Error::other("action actor thread exited during startup"))?;
        Ok(Self { system, arbiter, bound, entries: Mutex::new(HashMap::new()) })
    }

    /// Sends a miss to the action's actor, which is started if need be.
    pub fn acquire(&self, pools: &Pools, message: Acquire) -> Result<(), AcquireError> {
        let mut entries = self.entries.lock();
        let entry = self.entry(&mut entries, pools, &message.need.key);
        if entry.unread >= self.bound.max(1) {
            return Err(AcquireError::Full);
        }
        entry.unread += 1;
        entry.actor.do_send(message);
        Ok(())
    }

    /// Sends `task` to the action's actor. Never rejected: the pool state needs the outcome of every task.
    pub fn perform(&self, pools: &Pools, key: &PoolKey, task: Task) {
        let mut entries = self.entries.lock();
        self.entry(&mut entries, pools, key).actor.do_send(Perform(task));
    }

    pub fn nothing_left(&self, key: &PoolKey) {
        if let Some(entry) = self.entries.lock().get(key) {
            entry.actor.do_send(NothingLeft);
        }
    }

    /// Actors alive.
    pub fn count(&self) -> usize {
        self.entries.lock().len()
    }

    /// Ends all actors and their thread.
    pub fn stop(&self) {
        self.system.stop();
    }

    fn entry<'a>(&self, entries: &'a mut HashMap<PoolKey, Entry>, pools: &Pools, key: &PoolKey) -> &'a mut Entry {
        entries.entry(key.clone()).or_insert_with(|| {
            let (key, pools) = (key.clone(), pools.clone());
            let start = move |_: &mut Context<ActionActor>| ActionActor { key, pools, timer: None, left: false };
            Entry { actor: ActionActor::start_in_arbiter(&self.arbiter, start), unread: 0 }
        })
    }

    fn one_read(&self, key: &PoolKey) {
        if let Some(entry) = self.entries.lock().get_mut(key) {
            entry.unread -= 1;
        }
    }

    /// Deregisters the actor if its action has no state or pending messages. The next miss starts a new actor.
    fn leave(&self, pools: &Pools, key: &PoolKey) -> bool {
        let mut entries = self.entries.lock();
        let wanted = entries.get(key).is_some_and(|entry| entry.unread > 0) || pools.knows(key);
        if !wanted {
            entries.remove(key);
        }
        !wanted
    }
}
