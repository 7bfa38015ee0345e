//! Registers the caller of a claim or a stream as a connected worker.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::api::request::audit::client_address;
use crate::api::request::origin::CallOrigin;
use crate::node::{Node, WorkerRegistration};
use crate::proto::durable::{Claim, command::Kind};
use crate::proto::peer::WorkerDescription;

/// Longer header values are truncated. A claim never fails because of how its worker describes itself.
const MAX_HEADER_BYTES: usize = 64;

/// Registers the caller of a claim command until the result is dropped.
pub fn register_call(
    node: &Node,
    origin: &CallOrigin,
    command: &Kind,
) -> Option<WorkerRegistration> {
    match command {
        Kind::Claim(claim) => Some(register(node, origin, claim)),
        Kind::ClaimTasks(batch) => Some(register(node, origin, batch.next.as_ref()?)),
        _ => None,
    }
}

/// Registers a worker until the result is dropped. This allocates only for a new worker.
pub fn register(node: &Node, origin: &CallOrigin, claim: &Claim) -> WorkerRegistration {
    let header = |name: &'static str| {
        let value = origin
            .metadata
            .get(name)
            .and_then(|value| value.to_str().ok());
        value.map_or("", |text| {
            &text[..text.floor_char_boundary(MAX_HEADER_BYTES)]
        })
    };
    let (instance, slots) = (header("corndogs-instance"), header("corndogs-slots"));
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
    node.workers().register(key, || {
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
        }
    })
}
