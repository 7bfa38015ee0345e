//! The claim that a completion or an update can make in the same commit.
//!
//! It is an optimization, so once the request is valid, it neither delays nor fails that change. A worker that gets no task
//! makes a claim of its own.

use std::sync::{Arc, OnceLock};

use tonic::{Response, Status};

use super::worker_identity;
use crate::api::convert::responses;
use crate::api::request::authorization::AuthorizedCall;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::request::deliveries::Deliveries;
use crate::api::request::idempotency;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::status::to_status;
use crate::node::{ClaimCall, DeliveryPermit, NextClaim};
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::{GetNextTaskRequest, Task};
use crate::queue::Outcome;

/// The state of a call that may have `claim_next`.
pub struct ClaimNext<'a> {
    backend: &'a Backend,
    origin: &'a CallOrigin,
    call: ClaimCall,
    /// Set once the response has the claimed task.
    delivery: OnceLock<Option<Arc<Deliveries>>>,
}

impl<'a> ClaimNext<'a> {
    pub fn new(backend: &'a Backend, origin: &'a CallOrigin) -> Self {
        Self {
            backend,
            origin,
            call: ClaimCall::default(),
            delivery: OnceLock::new(),
        }
    }

    /// Executes a command like [`Backend::execute`], followed by the requested claim, if any.
    ///
    /// # Errors
    /// If the claim is invalid, or the command's outcome is not known.
    pub async fn execute(
        &self,
        (kind, terms): (Kind, CommandContext),
        pass: &AuthorizedCall,
        request: Option<Box<GetNextTaskRequest>>,
    ) -> Result<(Outcome, Option<Task>), Status> {
        match request {
            None => Ok((self.backend.execute(kind, terms).await?, None)),
            // Boxed, to keep the future small for calls without a claim.
            Some(request) => Box::pin(self.execute_both((kind, terms), pass, *request)).await,
        }
    }

    async fn execute_both(
        &self,
        (mut kind, terms): (Kind, CommandContext),
        pass: &AuthorizedCall,
        request: GetNextTaskRequest,
    ) -> Result<(Outcome, Option<Task>), Status> {
        let node = &self.backend.node;
        let key = terms.key.as_ref();
        let key = key.map(|key| idempotency::key_of_next_claim(key, &request));
        let claim = self.backend.translator.claim(request);
        let mut claim = claim.map_err(|invalid| invalid.nested_in("claim_next"))?;
        claim.worker_id = worker_identity::claimer_id(self.origin, &claim);
        let _connected = worker_identity::register(node, self.origin, &claim);
        let next = NextClaim {
            claim,
            key,
            count: &|| pass.try_spare_claim(),
        };
        let envelope = terms.bind_with_envelope(&mut kind);
        let outcomes = node.execute_and_claim((kind, envelope), next, &self.call);
        let (outcome, (claimed, memory)) = outcomes.await.map_err(to_status)?;
        Ok((outcome, self.load(claimed, memory)))
    }

    fn load(&self, mut claimed: Outcome, memory: Option<DeliveryPermit>) -> Option<Task> {
        let deliveries = Deliveries::track(self.backend.node.deliveries(), &claimed, memory);
        claimed.load_payloads().ok()?;
        let task = responses::claimed_task_to_proto(claimed.claimed_tasks().first()?).ok()?;
        self.delivery.get_or_init(|| deliveries);
        Some(task)
    }

    /// Reports that the response is complete. Otherwise, the claim is undone.
    pub fn deliver<T>(&self, mut response: Response<T>) -> Response<T> {
        if let Some(deliveries) = self.delivery.get() {
            self.call.mark_delivered();
            if let Some(deliveries) = deliveries {
                response.extensions_mut().insert(deliveries.clone());
            }
        }
        response
    }
}
