//! The streams of a worker that reports its handlers.

use std::time::Duration;

use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Request;

use crate::client::{CALL_TIMEOUT, Caller};
use crate::world::with_world;

/// What a worker does with its tasks.
pub trait Handlers: Default {
    const QUEUE: &str;
    const LEASE_S: i64;
    const AUTOMATIC_PREFETCH_SLOTS: Option<usize>;

    /// Returns the held tasks, and the rest of a new stream's first message.
    fn resume(&mut self) -> (Vec<&Task>, WorkRequest);

    /// Handles a response, which is empty after a silence. Returns the next message, or `None` to reconnect.
    async fn step(&mut self, caller: &mut Caller, response: WorkResponse) -> Option<WorkRequest>;
}

/// Works until the simulation stops it.
pub async fn run_handlers<H: Handlers>(name: String, seed: u64) -> turmoil::Result {
    let (mut caller, mut handlers) = (Caller::new(&name, seed), H::default());
    with_world(|world| world.working += 1);
    while !with_world(|world| world.is_over) {
        run_stream(&mut caller, &mut handlers).await;
        caller.pause(1..300).await;
    }
    with_world(|world| world.working -= 1);
    Ok(())
}

async fn run_stream<H: Handlers>(caller: &mut Caller, handlers: &mut H) -> Option<()> {
    let (requests, outgoing) = mpsc::unbounded_channel();
    requests.send(first_message(&caller.name, handlers)).ok()?;
    let mut request = Request::new(UnboundedReceiverStream::new(outgoing));
    let headers = request.metadata_mut();
    headers.insert("corndogs-reports", "handlers".parse().ok()?);
    headers.insert("corndogs-confirms", "late".parse().ok()?);
    headers.insert("corndogs-instance", caller.name.parse().ok()?);
    if let Some(slots) = H::AUTOMATIC_PREFETCH_SLOTS {
        headers.insert("corndogs-prefetch", "auto".parse().ok()?);
        headers.insert("corndogs-slots", slots.into());
    }
    let node = caller.chance.random_range(0..caller.nodes.len());
    let opened = timeout(CALL_TIMEOUT, caller.nodes[node].work(request)).await;
    let mut responses = opened.ok()?.ok()?.into_inner();

    while !with_world(|world| world.is_over) && !caller.chance.random_bool(0.01) {
        let response = match timeout(Duration::from_millis(50), responses.message()).await {
            Ok(response) => response.ok()??,
            Err(_) => WorkResponse::default(),
        };
        requests.send(handlers.step(caller, response).await?).ok()?;
    }
    Some(())
}

fn first_message<H: Handlers>(session: &str, handlers: &mut H) -> WorkRequest {
    let (held, rest) = handlers.resume();
    // A listed task makes the server announce its capabilities immediately.
    let unknown = ("00000000-0000-4000-8000-000000000000".to_owned(), 1);
    let held = held
        .iter()
        .map(|task| (task.uuid.clone(), task.attempt))
        .chain([unknown]);
    let claim = GetNextTaskRequest {
        queue: H::QUEUE.into(),
        override_timeout: H::LEASE_S,
        ..Default::default()
    };
    let hello = WorkHello {
        claim: Some(claim),
        held: held
            .map(|(uuid, attempt)| WorkLease {
                uuid,
                attempt,
                ..WorkLease::default()
            })
            .collect(),
        session: session.to_owned(),
    };
    WorkRequest {
        hello: Some(hello),
        ..rest
    }
}
