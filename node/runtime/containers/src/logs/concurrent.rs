//! Keeps a separate log for each activation that runs in a shared container.
//!
//! The launcher tags what an activation writes, and writes it before the response, so no sentinels are needed. Untagged
//! output, such as a child process's or a fatal error, goes to every activation that is running. Output that
//! no running activation gets goes to the idle log.

use std::{collections::HashMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use protocol::{ActivationId, ByteSize};
use whisp_base::clock;

use super::{
    CollectedLogs, IdleLog, LogBuffer, LogMask, LogRequest, LogWatcher, Stream, frames::FrameDecoder, pipes::Pipes,
};

/// The running activations of one container together keep at most this many times the largest log limit.
const CAPACITIES_PER_CONTAINER: u64 = 4;

/// The logs of the activations in one container. No method blocks.
#[derive(Debug)]
pub struct ConcurrentLogs {
    pipes: Arc<Pipes>,
    /// Held while the pipes are read, so that bytes are decoded in order.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    decoders: [FrameDecoder; 2],
    buffers: Buffers,
}

#[derive(Debug)]
struct Buffers {
    /// The largest log limit of any action.
    capacity: ByteSize,
    /// Receives all output until the first activation begins and takes it over.
    startup: Option<LogBuffer>,
    running: HashMap<ActivationId, LogBuffer>,
    /// The bytes that `running` keeps.
    kept: u64,
    mask: Option<Arc<LogMask>>,
    idle: Option<(LogBuffer, IdleLog)>,
}

impl ConcurrentLogs {
    pub(crate) fn new(pipes: Arc<Pipes>, capacity: ByteSize) -> Self {
        let startup = Some(LogBuffer::new(capacity));
        let buffers = Buffers { capacity, startup, running: HashMap::new(), kept: 0, mask: None, idle: None };
        Self { pipes, state: Mutex::new(State { decoders: Default::default(), buffers }) }
    }

    /// Masks all further output.
    pub(crate) fn set_mask(&self, mask: &Arc<LogMask>) {
        let buffers = &mut self.state.lock().buffers;
        buffers.running.values_mut().chain(&mut buffers.startup).for_each(|buffer| buffer.set_mask(mask));
        buffers.mask = Some(Arc::clone(mask));
    }

    /// From now on, `log` gets the output that belongs to no running activation.
    pub(crate) fn set_idle_log(&self, mut log: IdleLog) {
        let buffers = &mut self.read().buffers;
        let mut buffer = buffers.startup.take().unwrap_or_else(|| LogBuffer::new(buffers.capacity));
        buffers.mask.iter().for_each(|mask| buffer.set_mask(mask));
        log.take_from(&mut buffer);
        buffers.idle = Some((buffer, log));
    }

    /// Passes the rest of the output to the idle log, followed by `last_line`.
    pub(crate) fn close(&self, last_line: Option<&str>) {
        let Buffers { running, idle: Some((buffer, log)), .. } = &mut self.read().buffers else { return };
        // Their activations have gone to other containers.
        for buffer in running.values_mut().chain([buffer]) {
            buffer.end_lines(clock::now());
            log.take_from(buffer);
        }
        last_line.into_iter().for_each(|line| log.write(Stream::Stderr, line));
    }

    /// Starts the log of `id`. Call it before the activation's first request.
    pub fn begin(&self, id: ActivationId) {
        let buffers = &mut self.read().buffers;
        let mut buffer = buffers.startup.take().unwrap_or_else(|| LogBuffer::new(buffers.capacity));
        buffer.unshare();
        if let Some(mask) = &buffers.mask {
            buffer.set_mask(mask);
        }
        buffers.kept += buffer.kept;
        buffers.running.insert(id, buffer);
    }

    /// Ends the log of `id` and returns it. The activation's later output goes to the idle log.
    pub fn collect(&self, id: ActivationId, request: LogRequest) -> CollectedLogs {
        let removed = self.read().buffers.remove(id);
        match removed {
            // A truncated log cannot spill into another, so the container stays usable.
            Some(mut buffer) => CollectedLogs { unreliable: false, ..buffer.collect(request, false, clock::now()) },
            None => self.collect_unclaimed(request),
        }
    }

    /// Returns the output of a container in which no activation was begun, because it is used by one at a time.
    pub(crate) fn collect_unclaimed(&self, request: LogRequest) -> CollectedLogs {
        let startup = &mut self.read().buffers.startup;
        startup.as_mut().map(|buffer| buffer.collect(request, false, clock::now())).unwrap_or_default()
    }

    /// Shares the output of a container in which no activation was begun.
    pub(crate) fn share_unclaimed(&self, watcher: &dyn LogWatcher) {
        if let Some(startup) = &mut self.state.lock().buffers.startup {
            startup.share(watcher);
        }
    }

    /// Reads the log of `id`, unless it has ended.
    pub(super) fn with_running<T>(&self, id: ActivationId, read: impl FnOnce(&LogBuffer) -> T) -> Option<T> {
        self.state.lock().buffers.running.get(&id).map(read)
    }

    /// Moves what the pipes hold into the logs.
    pub(crate) fn read_available(&self) {
        drop(self.read());
    }

    /// Appends a platform message to the logs of all running activations.
    pub(crate) fn add(&self, stream: Stream, bytes: &[u8]) {
        self.read().buffers.push(None, stream, bytes);
    }

    /// As [`LogBuffer::find_recent`], in any uncollected log.
    pub(crate) fn find_recent<T>(&self, find: impl Fn(&str) -> Option<T>) -> Option<T> {
        let buffers = &self.read().buffers;
        buffers.running.values().chain(&buffers.startup).find_map(|buffer| buffer.find_recent(&find))
    }

    /// Locks the state and brings it up to date.
    fn read(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let State { decoders, buffers } = &mut *state;
        self.pipes.read_available(|stream, bytes| {
            decoders[stream as usize].decode(bytes, |id, payload| buffers.push(id, stream, payload));
        });
        state
    }
}

impl Buffers {
    fn push(&mut self, id: Option<ActivationId>, stream: Stream, bytes: &[u8]) {
        let now = clock::now();
        if let Some(startup) = &mut self.startup {
            return startup.push(stream, bytes, now);
        }
        let is_claimed = id.map_or(!self.running.is_empty(), |id| self.running.contains_key(&id));
        if let Some((buffer, log)) = self.idle.as_mut().filter(|_| !is_claimed) {
            buffer.push(stream, bytes, now);
            return log.take_from(buffer);
        }
        let budget = self.capacity.bytes().saturating_mul(CAPACITIES_PER_CONTAINER);
        let push = |buffer: &mut LogBuffer| {
            buffer.overflowed |= self.kept >= budget;
            if !buffer.overflowed {
                let before = buffer.kept;
                buffer.push(stream, bytes, now);
                self.kept += buffer.kept - before;
            }
        };
        match id {
            Some(id) => self.running.get_mut(&id).into_iter().for_each(push),
            None => self.running.values_mut().for_each(push),
        }
    }

    fn remove(&mut self, id: ActivationId) -> Option<LogBuffer> {
        self.running.remove(&id).inspect(|buffer| self.kept -= buffer.kept)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Write};

    use super::*;
    use crate::logs::frames::tests::frame;

    const CAPACITY: ByteSize = ByteSize(1000);
    const REQUEST: LogRequest = LogRequest { limit: CAPACITY, wait_for_sentinels: true, developer_error: false };

    fn container() -> (ConcurrentLogs, impl FnMut(&str)) {
        let (pipes, writers) = Pipes::new().unwrap();
        let mut stdout = File::from(writers.stdout);
        (ConcurrentLogs::new(Arc::new(pipes), CAPACITY), move |text: &str| stdout.write_all(text.as_bytes()).unwrap())
    }

    fn id(number: u8) -> ActivationId {
        ActivationId::from_bytes([number; 16])
    }

    fn messages(logs: &CollectedLogs) -> Vec<&str> {
        logs.lines.iter().map(|line| line.split_once(": ").unwrap().1).collect()
    }

    #[test]
    fn each_activation_gets_its_own_output_and_the_untagged_output_of_its_time() {
        let (logs, mut write) = container();
        write("startup\n");
        logs.begin(id(1));
        write("init\n");
        logs.begin(id(2));
        write(&[&frame(id(1), "one "), &frame(id(2), "two\n"), &frame(id(1), "more\n"), "child\n"].concat());
        assert_eq!(messages(&logs.collect(id(1), REQUEST)), ["startup", "init", "one more", "child"]);
        write(&[frame(id(1), "too late\n"), frame(id(2), "no newline")].concat());
        assert_eq!(messages(&logs.collect(id(2), REQUEST)), ["two", "child", "no newline"]);
        write("between activations\n");
        logs.begin(id(3));
        assert_eq!(logs.collect(id(3), REQUEST), CollectedLogs::default());
    }

    #[test]
    fn logs_are_limited_for_each_activation_and_for_the_container() {
        let (logs, mut write) = container();
        let is_truncated = |logs: &CollectedLogs| messages(logs).last().unwrap().starts_with("Logs were truncated");
        // As the log driver counts, this line has 500 bytes.
        let line = format!("{}\n", "x".repeat(429));
        (0..6).for_each(|number| logs.begin(id(number)));
        for number in 0..5 {
            write(&frame(id(number), &line.repeat(if number == 0 { 3 } else { 2 })));
        }
        let collected = [0, 1, 2, 3, 4].map(|number| logs.collect(id(number), REQUEST));
        assert_eq!(collected.each_ref().map(is_truncated), [true, false, false, false, true]);
        assert!(collected.iter().all(|logs| !logs.unreliable));
        write(&frame(id(5), "the budget is free again\n"));
        assert_eq!(messages(&logs.collect(id(5), REQUEST)), ["the budget is free again"]);
    }

    #[test]
    fn a_container_that_is_not_shared_has_one_log() {
        let (logs, mut write) = container();
        write(&[&frame(id(1), "tagged\n"), "untagged\n"].concat());
        assert_eq!(messages(&logs.collect(id(1), REQUEST)), ["tagged", "untagged"]);
    }
}
