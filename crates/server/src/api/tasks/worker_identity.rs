//! Identifies the caller of a claim or a stream, and registers it as a connected worker.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::api::request::audit::client_address;
use crate::api::request::origin::CallOrigin;
use crate::node::{Node, WorkerRegistration};
use crate::proto::durable::Claim;
use crate::proto::peer::WorkerDescription;
use crate::queue::rules::release::worker_id;

/// Longer header values are truncated. A claim never fails because of how its worker describes itself.
const MAX_HEADER_BYTES: usize = 64;

const INSTANCE_HEADER: &str = "corndogs-instance";
const ABANDONED_HEADER: &str = "corndogs-abandoned";

fn header<'a>(origin: &'a CallOrigin, name: &'static str) -> &'a str {
    let value = origin.metadata.get(name);
    let text = value.and_then(|value| value.to_str().ok()).unwrap_or("");
    &text[..text.floor_char_boundary(MAX_HEADER_BYTES)]
}

/// The id of the worker that makes a claim.
pub fn claimer_id(origin: &CallOrigin, claim: &Claim) -> u64 {
    worker_id([
        header(origin, INSTANCE_HEADER),
        &claim.session,
        &claim.worker,
    ])
}

/// The id of the worker that releases a task; 0 if only its lease identifies it.
pub fn instance_id(origin: &CallOrigin) -> u64 {
    worker_id([header(origin, INSTANCE_HEADER)])
}

/// The part of a stream's credit that its worker uses for prefetching.
pub fn prefetch(origin: &CallOrigin) -> u64 {
    header(origin, "corndogs-prefetch").parse().unwrap_or(0)
}

/// Whether a worker accepts tasks beyond its credit.
pub fn has_automatic_prefetch(origin: &CallOrigin) -> bool {
    header(origin, "corndogs-prefetch") == "auto" && reporting_slots(origin) > 0
}

/// Copies what a worker reports into its claim.
pub fn declare_reports(origin: &CallOrigin, claim: &mut Claim) {
    claim.reporting_slots = reporting_slots(origin);
    claim.confirms_late_tasks = header(origin, "corndogs-confirms") == "late";
}

/// The slots of a worker that reports its handlers; otherwise 0.
fn reporting_slots(origin: &CallOrigin) -> u32 {
    match header(origin, "corndogs-reports") {
        "handlers" => header(origin, "corndogs-slots").parse().unwrap_or(1).max(1),
        _ => 0,
    }
}

/// The number of abandoned handlers, and of the slots that they occupy.
fn abandoned(origin: &CallOrigin) -> [u32; 2] {
    let (count, occupied) = header(origin, ABANDONED_HEADER)
        .split_once(',')
        .unwrap_or_default();
    [count, occupied].map(|number| number.trim().parse().unwrap_or(0))
}

/// The origin of a call, if it reports abandoned handlers.
pub fn origin_with_abandoned<T>(request: &tonic::Request<T>) -> Option<CallOrigin> {
    let metadata = request.metadata();
    metadata
        .contains_key(ABANDONED_HEADER)
        .then(|| CallOrigin::new(metadata.clone(), request.extensions()))
}

/// Applies the report in a heartbeat, because a polling worker without a free slot makes no claim.
pub fn record_abandoned(node: &Node, origin: &CallOrigin) {
    let ([count, occupied], instance) = (abandoned(origin), header(origin, INSTANCE_HEADER));
    if !instance.is_empty() {
        node.workers()
            .set_abandoned((instance, &client_address(origin)), count, occupied);
    }
}

/// Registers a worker until the result is dropped. This allocates only for a new worker.
pub fn register(node: &Node, origin: &CallOrigin, claim: &Claim) -> WorkerRegistration {
    let header = |name| header(origin, name);
    let (instance, slots) = (header(INSTANCE_HEADER), header("corndogs-slots"));
    let lanes = (&claim.queue, &claim.queues, &claim.current_state);
    let identity = (
        &claim.worker,
        &claim.session,
        instance,
        slots,
        origin.address(),
        lanes,
    );
    let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(identity);
    let registration = node.workers().register(key, || {
        let queues = claim.queues.iter().chain([&claim.queue]);
        WorkerDescription {
            name: claim.worker.clone(),
            instance: instance.to_owned(),
            client: header("corndogs-client").to_owned(),
            address: client_address(origin),
            queues: queues.filter(|queue| !queue.is_empty()).cloned().collect(),
            state: claim.current_state.clone(),
            slots: slots.parse().unwrap_or(0),
            session: claim.session.clone(),
            has_automatic_prefetch: has_automatic_prefetch(origin),
        }
    });
    let [count, occupied] = abandoned(origin);
    registration.set_abandoned(count, occupied);
    registration
}
