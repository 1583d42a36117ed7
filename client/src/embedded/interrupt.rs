//! Handles SIGINT and SIGTERM in embedded mode, so that staged output is removed before the program exits.

use std::fs;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Shells report death by a signal as this value plus the signal number.
const EXIT_SIGNAL: i32 = 128;

/// The process-wide signal watcher. Handlers are never uninstalled, so it must also exit the program between jobs.
static WATCH: LazyLock<Arc<InterruptSignalState>> = LazyLock::new(InterruptSignalState::start);

#[derive(Debug)]
struct InterruptSignalState {
    /// The received signal; `None`: not interrupted.
    signal: watch::Sender<Option<i32>>,
    running: Mutex<usize>,
}

impl InterruptSignalState {
    fn start() -> Arc<Self> {
        let watch = Arc::new(Self { signal: watch::Sender::new(None), running: Mutex::new(0) });
        let kinds = unhandled();
        let watching = watch.clone();
        if !kinds.is_empty() {
            let named = thread::Builder::new().name("tidemill-signals".to_owned());
            if let Err(error) = named.spawn(move || watching.listen(&kinds)) {
                tracing::warn!(%error, "cannot install a signal handler, so an interrupt leaves staged output behind");
            }
        }
        watch
    }

    fn listen(&self, kinds: &[SignalKind]) {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        runtime.block_on(async {
            let mut signals: Vec<_> = kinds.iter().filter_map(|kind| Some((*kind, signal(*kind).ok()?))).collect();
            while !signals.is_empty() {
                let next = signals.iter_mut().map(|(kind, signal)| {
                    Box::pin(async move {
                        signal.recv().await;
                        kind.as_raw_value()
                    })
                });
                let (number, _, _) = futures::future::select_all(next).await;
                let is_first = self.signal.send_replace(Some(number)).is_none();
                let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
                // A second signal exits without waiting for jobs.
                if *running == 0 || !is_first {
                    std::process::exit(EXIT_SIGNAL + number);
                }
            }
        });
    }
}

/// Returns the termination signals that this process neither ignores nor handles.
fn unhandled() -> Vec<SignalKind> {
    let Ok(status) = fs::read_to_string("/proc/self/status") else { return Vec::new() };
    let mask = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(u64::MAX)
    };
    let decided = mask("SigIgn:") | mask("SigCgt:");
    let is_free = |kind: &SignalKind| decided & (1 << (kind.as_raw_value() - 1)) == 0;
    [SignalKind::interrupt(), SignalKind::terminate()].into_iter().filter(is_free).collect()
}

/// Guard that delays an interrupted program's exit while a job runs.
pub(super) struct ExitDelayGuard(watch::Receiver<Option<i32>>);

impl ExitDelayGuard {
    pub(super) fn begin() -> Self {
        *WATCH.running.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        Self(WATCH.signal.subscribe())
    }

    /// Waits for a termination signal.
    pub(super) async fn interrupted(&mut self) {
        // The sender lives as long as the process.
        let _ = self.0.wait_for(Option::is_some).await;
    }

    /// Exits if the program was interrupted, without waiting for jobs.
    pub(super) fn exit(&self) {
        if let Some(signal) = *self.0.borrow() {
            std::process::exit(EXIT_SIGNAL + signal);
        }
    }
}

impl Drop for ExitDelayGuard {
    /// After an interrupt, the last job exits the process; other jobs block until then.
    fn drop(&mut self) {
        let mut running = WATCH.running.lock().unwrap_or_else(PoisonError::into_inner);
        *running -= 1;
        if *running == 0 {
            return self.exit();
        }
        drop(running);
        while self.0.borrow().is_some() {
            thread::park();
        }
    }
}
