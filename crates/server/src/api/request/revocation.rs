//! Revocation of permissions during a call. They are checked again whenever the access rules change, and when the
//! caller's credentials expire.

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt, future, stream};
use tokio::time::sleep;
use tonic::Status;

use super::authorization::{AccessControlled, Authorizer};
use super::origin::CallOrigin;
use crate::clock;
use crate::node::WaitTime;

/// How often expired credentials are checked again. They are accepted slightly longer, to allow for clock skew.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After a revocation, how often a claim in progress is polled until it starts waiting.
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Authorizer {
    /// Waits until the caller is no longer authorized for this request, and returns the reason.
    pub async fn wait_for_revocation(
        &self,
        origin: &CallOrigin,
        request: &dyn AccessControlled,
    ) -> Status {
        let mut rules = self.guard.clone();
        loop {
            let ends_at = match self.authenticate(origin) {
                Ok(known) => known.caller.expires_at,
                Err(denied) => return denied.into(),
            };
            let left = ends_at.map(|end| end.saturating_sub(clock::monotonic()));
            tokio::select! {
                () = rules.changed() => {}
                () = sleep(left.unwrap_or_default().max(RECHECK_INTERVAL)), if left.is_some() => {}
            }
            let checked = async {
                let known = self.authenticate(origin)?;
                self.authorize_caller(&known.caller, request).await
            };
            if let Err(status) = checked.await {
                return status;
            }
        }
    }

    /// Waits for a claim's result while the caller remains authorized. Returns `None` if the permission is revoked: the
    /// wait then ends without a task, and the caller's next claim returns the error.
    pub async fn while_authorized<T>(
        &self,
        origin: &CallOrigin,
        request: &dyn AccessControlled,
        waited: &WaitTime,
        claim: impl Future<Output = T>,
    ) -> Option<T> {
        let mut claim = pin!(claim);
        let mut revoked = pin!(self.wait_for_revocation(origin, request));
        tokio::select! {
            biased;
            claimed = &mut claim => return Some(claimed),
            _ = &mut revoked => {}
        }
        // Do not abandon a claim that is already in the log: its task would stay in flight until the lease expires.
        while !waited.is_waiting() {
            tokio::select! {
                biased;
                claimed = &mut claim => return Some(claimed),
                () = sleep(CLAIM_POLL_INTERVAL) => {}
            }
        }
        None
    }
}

/// Forwards a stream, and yields the error that ends it as soon as `revoked` resolves.
pub fn until_revoked<T>(
    items: impl Stream<Item = Result<T, Status>>,
    revoked: impl Future<Output = Status>,
) -> impl Stream<Item = Result<T, Status>> {
    let items = items.map(Some).chain(stream::iter([None]));
    let revoked = stream::once(revoked).map(|status| Some(Err(status)));
    let all = stream::select(items, revoked);
    all.take_while(|item| future::ready(item.is_some()))
        .filter_map(future::ready)
}
