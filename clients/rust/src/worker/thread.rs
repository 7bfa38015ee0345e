//! A worker's dedicated thread. It isolates the stream and the heartbeats from handlers, which may block the
//! application's threads.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::handler::Handler;
use super::session::Session;
use super::slots::Slots;
use super::{Summary, Worker};
use crate::task_logs::{Attempts, send_logs};
use crate::{Error, TaskLogs};

/// Runs the worker until `stop` completes; `hurry` then ends the grace period early. Dropping the future ends the thread.
pub async fn run(
    worker: Worker,
    handler: Handler,
    stop: impl Future<Output = ()> + Send + 'static,
    hurry: impl Future<Output = ()> + Send + 'static,
) -> Result<Summary, Error> {
    let no_thread = |error| Error::Options(format!("cannot start the worker thread: {error}"));
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(no_thread)?;
    let (handlers, (mut reply, ended)) = (Handle::current(), oneshot::channel());
    let work = Box::pin(async move {
        let result = tokio::select! {
            result = work(worker, handler, handlers, stop, hurry) => result,
            () = reply.closed() => return,
        };
        match result {
            Ok((summary, followers)) => {
                drop(reply.send(Ok(summary)));
                // Handlers that block keep their holds. The thread is detached, so this doesn't delay an exit.
                followers.join_all().await;
            }
            Err(error) => drop(reply.send(Err(error))),
        }
    });

    let thread = std::thread::Builder::new().name("corndogs-worker".into());
    thread
        .spawn(move || runtime.block_on(work))
        .map_err(no_thread)?;
    ended.await.map_err(panicked)?
}

fn panicked<E>(_: E) -> Error {
    Error::Options("the worker thread panicked".into())
}

async fn work(
    worker: Worker,
    handler: Handler,
    handlers: Handle,
    stop: impl Future<Output = ()>,
    hurry: impl Future<Output = ()>,
) -> Result<(Summary, JoinSet<()>), Error> {
    let settings = worker.settings.resolve();
    let logs = settings.task_logs.map_or_else(TaskLogs::from_env, Ok)?;
    let logs = Arc::new(Attempts::new(logs));
    // Connections are bound to the runtime that creates them.
    let client = worker.client.nodes.options().clone().build()?;
    let (queues, addresses) = (settings.claim.queue_names(), client.addresses().join(", "));
    tracing::info!("started: claiming tasks of {queues} from {addresses}");

    let (grace, (sender, mut arrivals)) = (settings.grace, mpsc::unbounded_channel());
    let session = Arc::new(Session::new(client.clone(), settings, logs.clone(), sender));
    let log_sender = tokio::spawn(send_logs(logs, client, session.exiting.clone()));
    let slots = Arc::new(Slots::new(session.clone(), handler, handlers));
    tokio::spawn(slots.clone().schedule());
    let mut rejected = tokio::spawn(session.clone().run());
    tokio::spawn(session.clone().follow_concurrency_limit());

    let mut stop = pin!(stop);
    let mut shut_down = pin!(async {
        let hurry = session.settings.end_of_grace.run_until_cancelled(hurry);
        let _ = tokio::join!(session.drain(), timeout(grace, hurry));
        session.halted.cancel();
        pending().await
    });
    let (mut held, mut summary) = (JoinSet::new(), Summary::default());
    let (mut number, mut is_stopping) = (0, false);
    loop {
        tokio::select! {
            biased;
            () = &mut stop, if !is_stopping => {
                is_stopping = true;
                match held.len() {
                    0 => tracing::info!("stopping: no tasks are running"),
                    tasks => tracing::info!("stopping: waiting up to {grace:?} for running tasks: {tasks}"),
                }
            }
            () = &mut shut_down, if is_stopping => {}
            Some(arrival) = arrivals.recv() => {
                number += 1;
                held.spawn(slots.clone().process(number, arrival));
            }
            Some(end) = held.join_next() => summary.add(end),
            error = &mut rejected => return Err(error.unwrap_or_else(panicked)),
            () = session.drained.cancelled(), if held.is_empty() && arrivals.is_empty() => break,
        }
    }
    let followers = session.close(rejected.abort_handle()).await;
    _ = log_sender.await;
    Ok((summary, followers))
}
