//! Runs blocking work outside the async runtime. In a simulation, the work runs synchronously, so that nothing depends
//! on thread scheduling.

use std::io;

use tokio::sync::{Semaphore, oneshot};

use crate::simulation;

/// Runs work that may block briefly.
///
/// # Errors
/// If the work panicked, or the runtime is shutting down.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if simulation::is_enabled() {
        return run_and_join(work);
    }
    let (done, result) = oneshot::channel();
    // Boxing gives all work one type, so the runtime's generic code is compiled once. The receiver may have been
    // dropped.
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(done.send(work())));
    drop(tokio::task::spawn_blocking(work));
    result.await.map_err(|_| panic_error())
}

/// Runs work that reads or writes whole files on a dedicated low-priority thread.
///
/// # Errors
/// If the work panicked, or no thread can be started.
pub async fn run_low_priority<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if simulation::is_enabled() {
        return run_and_join(work);
    }
    let (done, result) = oneshot::channel();
    let work: Box<dyn FnOnce() + Send> = Box::new(move || {
        lower_thread_priority();
        // The receiver is dropped when the node shuts down.
        drop(done.send(work()));
    });
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(work)?;
    result.await.map_err(|_| panic_error())
}

/// Runs one job at a time on a low-priority thread. However many jobs are requested, at most one competes with serving
/// calls.
pub struct SerialWorker {
    name: &'static str,
    turn: Semaphore,
}

impl SerialWorker {
    /// Creates a worker whose thread is called `name`.
    pub const fn new(name: &'static str) -> Self {
        let turn = Semaphore::const_new(1);
        Self { name, turn }
    }

    /// Runs a potentially long job, after the earlier jobs have finished.
    ///
    /// # Errors
    /// If the job panicked, or no thread can be started.
    pub async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        if simulation::is_enabled() {
            return run_and_join(work);
        }
        let turn = self.turn.acquire().await.map_err(io::Error::other)?;
        // The permit is held until the work ends, even if the caller gives up earlier.
        let work = move || (work(), drop(turn)).0;
        run_low_priority(self.name, work).await
    }
}

/// Runs work on a separate thread and waits for it, so that the random numbers it draws don't affect those of a
/// simulation.
///
/// # Errors
/// If the work panicked.
pub fn run_and_join<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let mut result = None;
    run_on_scoped_thread(Box::new(|| result = Some(work())))?;
    result.ok_or_else(panic_error)
}

/// Not generic, so that the standard library's thread code is compiled once instead of for each caller.
fn run_on_scoped_thread(work: Box<dyn FnOnce() + Send + '_>) -> io::Result<()> {
    let runtime = tokio::runtime::Handle::try_current();
    let work = || {
        let _runtime = runtime.as_ref().map(tokio::runtime::Handle::enter);
        work();
    };
    let done = std::thread::scope(|scope| scope.spawn(work).join());
    done.map_err(|_| panic_error())
}

fn panic_error() -> io::Error {
    io::Error::other("a thread panicked")
}

/// How much the priority of I/O-heavy threads is lowered.
const NICENESS: i32 = 10;

/// Lowers this thread's priority, so that serving calls takes precedence. On Linux, this applies to the thread and to
/// the threads that it starts. If the system call fails, the thread competes with calls at normal priority.
pub fn lower_thread_priority() {
    // On other systems, each call would lower the priority of the whole process further.
    if cfg!(target_os = "linux") {
        _ = rustix::process::nice(NICENESS);
    }
}
