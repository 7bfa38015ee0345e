//! A worker's dedicated thread. It isolates the stream and the heartbeats from handlers, which may block the
//! application's threads.

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::handler::Handler;
use super::pool::Pool;
use super::{Summary, Worker};
use crate::{Client, Error};

/// A worker that runs in its own thread. Dropping this stops the worker.
pub struct WorkerThread {
    ended: oneshot::Receiver<Result<Summary, Error>>,
    _dropped: DropGuard,
}

impl WorkerThread {
    /// Starts the worker, which runs until `stop` completes; `hurry` then ends the grace period early. Handlers run in
    /// the caller's runtime; `handler` is called in the worker's, with the worker's own client.
    pub fn start(
        worker: Worker,
        stop: impl Future<Output = ()> + Send + 'static,
        hurry: impl Future<Output = ()> + Send + 'static,
        handler: impl FnOnce(&Client) -> Handler + Send + 'static,
    ) -> Result<Self, Error> {
        let no_thread = |error| Error::Options(format!("cannot start the worker thread: {error}"));
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(no_thread)?;
        let handlers = Handle::current();
        let dropped = CancellationToken::new();
        let (tell, ended) = oneshot::channel();
        let work = async move {
            // Connections are bound to the runtime that creates them.
            let client = worker.client.nodes.options().clone().build()?;
            let handler = handler(&client);
            let mut pool = Pool::new(client, worker.claim, worker.settings, handlers, handler);
            let ended = tokio::select! {
                () = stop => Ok(()),
                refused = pool.work() => Err(refused),
            };
            let summary = pool.stop(hurry).await;
            ended.map(|()| summary)
        };
        let until = dropped.clone();
        let run = move || {
            if let Some(ended) = runtime.block_on(until.run_until_cancelled(work)) {
                // The receiver may have been dropped.
                let _ = tell.send(ended);
            }
        };
        let thread = std::thread::Builder::new().name("corndogs-worker".into());
        thread.spawn(run).map_err(no_thread)?;
        Ok(Self {
            ended,
            _dropped: dropped.drop_guard(),
        })
    }

    /// Waits for the worker to exit.
    pub async fn join(&mut self) -> Result<Summary, Error> {
        let ended = (&mut self.ended).await;
        ended.unwrap_or_else(|_| Err(Error::Options("the worker thread panicked".into())))
    }
}
