//! Type erasure for futures and tasks off the warm path, which keeps compile times down.
//!
//! An `async fn` is compiled in every crate that awaits it, and Tokio's task harness up to four times for each type that
//! is spawned. A boxed future is compiled once, in the crate that defines it and at that crate's optimization level.

use std::{any::Any, pin::Pin, sync::OnceLock};

use tokio::{
    runtime::Handle,
    task::{JoinError, JoinHandle},
};
/// Makes an `async fn` return a boxed `Send` future. Put it on large functions that other crates call. The function can
/// declare one lifetime, which all borrowed arguments share. An argument that has no name is dropped at once.
///
/// It also replaces `#[async_trait]` on the `impl` of a trait for a type of the same crate, and compiles much faster.
pub use whisp_macros::boxed;

type Erased = Box<dyn Any + Send>;

static AFTER_BLOCKING: OnceLock<fn()> = OnceLock::new();

/// Like [`tokio::spawn`].
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_on(&Handle::current(), future)
}

/// Like [`Handle::spawn`].
pub fn spawn_on(runtime: &Handle, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(runtime, Box::pin(future))
}

/// Runs `work` on the blocking pool. Once polled, it runs to its end even if this future is dropped.
///
/// # Errors
/// If `work` panics or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let output = spawn_blocking_boxed(Box::new(move || Box::new(work()))).await?;
    Ok(*output.downcast().expect("the closure above boxed a `T`"))
}

/// Makes the threads of all blocking pools call `hook` after the work of [`blocking`]. A process keeps its first hook.
pub fn after_blocking(hook: fn()) {
    AFTER_BLOCKING.get_or_init(|| hook);
}

fn spawn_boxed(runtime: &Handle, future: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    runtime.spawn(future)
}

fn spawn_blocking_boxed(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(move || {
        let output = work();
        if let Some(hook) = AFTER_BLOCKING.get() {
            hook();
        }
        output
    })
}

#[cfg(test)]
mod tests {
    use std::{borrow::Cow, sync::Arc};

    use super::*;

    struct Journal(Vec<String>);

    impl Journal {
        #[boxed]
        async fn append(&mut self, first: Cow<'_, str>, rest: &mut Vec<&str>, keep: Box<dyn Fn(&str) -> bool + Send>) {
            self.0.push(first.into_owned());
            self.0.extend(rest.drain(..).filter(|line| keep(line)).map(str::to_owned));
        }

        #[boxed]
        async fn find<'a>(&'a self, prefix: Option<&str>) -> Option<&'a String> {
            let prefix = prefix?;
            self.0.iter().find(|line| line.starts_with(prefix))
        }

        #[boxed]
        async fn into_text(self) -> String {
            self.0.concat()
        }
    }

    #[async_trait::async_trait]
    trait Task {
        async fn describe(&self, words: &[&str], count: usize) -> Box<dyn ToString>;
        async fn finish(self: Box<Self>, permit: Arc<()>) -> u8;
    }

    struct Holder {
        code: u8,
        _permit: Arc<()>,
    }

    #[boxed]
    impl Task for Holder {
        async fn describe(&self, words: &[&str], _: usize) -> Box<dyn ToString> {
            Box::new(words.join(" "))
        }

        async fn finish(mut self: Box<Self>, _permit: Arc<()>) -> u8 {
            self.code += 1;
            self.code
        }
    }

    #[tokio::test]
    async fn a_boxed_method_of_a_trait_holds_its_arguments_until_it_ends() {
        let permit = Arc::new(());
        let task: Box<dyn Task> = Box::new(Holder { code: 1, _permit: Arc::clone(&permit) });
        assert_eq!(task.describe(&["a", "b"], 0).await.to_string(), "a b");
        let finishing = task.finish(Arc::clone(&permit));
        assert_eq!(Arc::strong_count(&permit), 3);
        assert_eq!(finishing.await, 2);
        assert_eq!(Arc::strong_count(&permit), 1);
    }

    #[tokio::test]
    async fn a_boxed_function_borrows_its_arguments_only_until_it_ends() {
        let (mut journal, mut rest) = (Journal(Vec::new()), vec!["b", "", "c"]);
        journal.append(Cow::Borrowed(&"A".to_lowercase()), &mut rest, Box::new(|line| !line.is_empty())).await;
        assert!(rest.is_empty());
        assert_eq!(journal.find(Some("b")).await.unwrap(), "b");
        // Only a future that is `Send` and borrows nothing can be spawned.
        assert_eq!(tokio::spawn(journal.into_text()).await.unwrap(), "abc");
    }

    #[tokio::test]
    async fn the_hook_runs_on_the_thread_that_did_the_work() {
        static THREADS: std::sync::Mutex<Vec<std::thread::ThreadId>> = std::sync::Mutex::new(Vec::new());
        after_blocking(|| THREADS.lock().unwrap().push(std::thread::current().id()));
        let worker = blocking(|| std::thread::current().id()).await.unwrap();
        assert!(THREADS.lock().unwrap().contains(&worker));
    }

    #[tokio::test]
    async fn blocking_work_returns_its_value_or_its_panic() {
        assert_eq!(blocking(|| "value".to_owned()).await.unwrap(), "value");
        let erased = blocking(|| Box::new(7_u8) as Erased).await.unwrap();
        assert_eq!(erased.downcast_ref(), Some(&7_u8), "a value that is itself erased");
        assert!(blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }
}
