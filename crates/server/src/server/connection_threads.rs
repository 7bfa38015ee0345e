//! The threads that serve connections.
//!
//! If there are spare cores, connections get dedicated threads, which handle HTTP/2 and TLS and translate calls. The
//! node's main thread then only orders and applies commands. Everything that it hands over in one batch costs a single
//! wake-up, because a running thread polls for more work. With few cores, one thread does everything, because there a
//! call costs less than waking a thread.

use std::io;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::background::{self, BoxedFuture};

/// The cores that a node reserves: one orders and applies commands, and the other writes the log and the checkpoints.
const RESERVED_CORES: usize = 2;
/// Serving a call costs about four times as much as applying it, so four threads can keep the node's thread busy. This
/// allows twice that for TLS and JSON. More would only compete for the state's lock, and each has its own heap.
const MAX_AUTO_THREADS: usize = 8;

/// The threads on which connections are served.
#[derive(Clone, Debug, Default)]
pub struct ConnectionThreads(Option<Handle>);

impl ConnectionThreads {
    /// Uses the threads of this runtime, or the node's main thread if there is none.
    pub fn new(runtime: Option<&Runtime>) -> Self {
        Self(runtime.map(|runtime| runtime.handle().clone()))
    }

    /// Spawns the future that accepts and serves connections. Everything that it spawns runs on the same threads.
    pub fn spawn(&self, serving: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let serving: BoxedFuture<()> = Box::pin(serving);
        match &self.0 {
            Some(threads) => threads.spawn(serving),
            None => background::spawn(serving),
        }
    }
}

/// Starts the requested number of threads, by default one per spare core up to a maximum. Returns `None` if that number is 0.
///
/// # Errors
/// If the operating system can't create the threads.
pub fn start(asked: Option<usize>) -> io::Result<Option<Runtime>> {
    let count = thread_count(asked, available_parallelism().map_or(1, usize::from));
    if count == 0 {
        return Ok(None);
    }
    let threads = Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name("connections")
        .enable_all()
        .build();
    threads.map(Some)
}

fn thread_count(asked: Option<usize>, cores: usize) -> usize {
    asked.unwrap_or(cores.saturating_sub(RESERVED_CORES).min(MAX_AUTO_THREADS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_count_is_the_spare_cores_up_to_eight() {
        let counts = [1, 2, 3, 10, 11, 64].map(|cores| thread_count(None, cores));
        assert_eq!(counts, [0, 0, 1, 8, 8, 8]);
    }

    #[test]
    fn explicit_count_is_not_capped() {
        assert_eq!(thread_count(Some(32), 2), 32);
        assert_eq!(thread_count(Some(0), 64), 0);
    }
}
