//! Sends signals to tasks.

use serde::Serialize;
use uuid::Uuid;

use crate::proto::SignalTaskRequest;
use crate::retry::NodeClient;
use crate::{Client, Error, json};

impl Client {
    /// Sends a value that a task receives from [`Job::wait`](crate::Job::wait), even if it is not waiting yet. Returns
    /// false if the name already has a value, for example because the wait has timed out.
    ///
    /// # Errors
    /// [`Error::NotFound`] if no such task is live; the errors of any [`Client`] call.
    pub async fn signal<T: Serialize + ?Sized>(
        &self,
        uuid: Uuid,
        name: &str,
        value: &T,
    ) -> Result<bool, Error> {
        let request = SignalTaskRequest {
            uuid: uuid.to_string(),
            name: name.to_owned(),
            value: json::encode(value)?.into(),
            ..Default::default()
        };
        self.send_signal(request).await
    }

    /// Like [`Self::signal`], for the live task that has this unique key.
    ///
    /// # Errors
    /// As [`Self::signal`].
    pub async fn signal_by_key<T: Serialize + ?Sized>(
        &self,
        queue: &str,
        unique_key: &str,
        name: &str,
        value: &T,
    ) -> Result<bool, Error> {
        let request = SignalTaskRequest {
            queue: queue.to_owned(),
            unique_key: unique_key.to_owned(),
            name: name.to_owned(),
            value: json::encode(value)?.into(),
            ..Default::default()
        };
        self.send_signal(request).await
    }

    async fn send_signal(&self, request: SignalTaskRequest) -> Result<bool, Error> {
        match self.write(request, NodeClient::signal_task).await {
            Ok(response) if response.step.is_some() => Ok(response.accepted),
            Ok(_) => Err(Error::NotFound),
            // The sender holds no lease, so another precondition has failed.
            Err(Error::LeaseLost(why)) => Err(Error::Invalid(why)),
            Err(error) => Err(error),
        }
    }
}
