//! Starts the data flow's threads, each with a name and a kind.

use std::io;
use std::thread::JoinHandle;

use crossbeam_utils::sync::WaitGroup;

/// A thread's purpose, which determines the effect of its failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskKind {
    /// A sub-task, which catches panics and reports its terminal state.
    Subtask,
    /// A data connection's reader or writer. Its exit fails the connection's channels.
    Connection,
    /// A control thread that this process needs in order to work.
    Control,
}

/// Starts a thread.
///
/// # Errors
/// The operating system cannot create a thread.
pub fn spawn<F>(kind: TaskKind, name: &str, body: F) -> io::Result<JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    tracing::trace!(?kind, name, "start thread");
    // An operator name may contain NUL, which thread names must not.
    let name = name.replace('\0', " ");
    std::thread::Builder::new().name(name).spawn(body)
}

/// Starts a thread that holds `threads` until `body` has ended and everything that it owns is dropped.
///
/// # Errors
/// The operating system cannot create a thread.
pub(crate) fn spawn_awaited<F>(kind: TaskKind, name: &str, threads: WaitGroup, body: F) -> io::Result<JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    spawn(kind, name, move || {
        let _held = threads;
        body();
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    /// A resource that takes long to close.
    struct Slow(Arc<()>);

    impl Drop for Slow {
        fn drop(&mut self) {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    #[test]
    fn the_wait_ends_after_the_threads_resources_are_closed_even_if_it_panics() {
        for panics in [false, true] {
            let held = Arc::new(());
            let slow = Slow(Arc::clone(&held));
            let threads = WaitGroup::new();
            let body = move || assert!(!panics, "it holds {:?}", slow.0);
            let thread = spawn_awaited(TaskKind::Subtask, "slow", threads.clone(), body).expect("a thread");
            threads.wait();
            assert_eq!(Arc::strong_count(&held), 1);
            assert_eq!(thread.join().is_err(), panics);
        }
    }
}
