//! The client's calls for the checks in `history::joins`.

use corndogs_protocol::proto::v1alpha1::{CancelRunRequest, IfPartFails, SubmitTaskRequest};

use super::history::joins::{BLOCKS_KEY, PARTS_KEY};
use super::{Caller, LEASE_S, now_ms, with_history};

impl Caller {
    /// Submits some tasks, then one that waits for them, and sometimes another one that it waits for, too.
    pub async fn submit_join(&mut self) {
        let mut after = Vec::new();
        for _ in 0..=self.random_below(3) {
            after.extend(self.submit_any().await.map(|part| part.uuid));
        }
        if after.is_empty() {
            return;
        }
        let join = SubmitTaskRequest {
            metadata: [(PARTS_KEY.to_owned(), after.join(" "))].into(),
            after,
            if_part_fails: IfPartFails::Run.into(),
            ..self.plain_request()
        };
        let Some(join) = self.submit(join).await else {
            return;
        };
        if self.random_below(2) == 0 {
            let later = SubmitTaskRequest {
                metadata: [(BLOCKS_KEY.to_owned(), join.uuid.clone())].into(),
                before: vec![join.uuid],
                ..self.plain_request()
            };
            self.submit(later).await;
        }
    }

    /// Submits tasks of a run, and usually cancels it in their middle.
    pub async fn submit_run(&mut self) {
        let run = format!("{}/{}", self.name, self.calls);
        let cancels_after = self.random_below(4);
        for number in 0..3 {
            let task = SubmitTaskRequest {
                run: run.clone(),
                ..self.plain_request()
            };
            self.submit(task).await;
            if number == cancels_after {
                self.cancel_run(&run).await;
            }
        }
    }

    async fn cancel_run(&mut self, run: &str) {
        let request = CancelRunRequest {
            run: run.to_owned(),
            ..Default::default()
        };
        let answer = self
            .call("cancel run", request, async |client, request| {
                client.cancel_run(request).await
            })
            .await;
        if answer.is_some_and(|answer| answer.into_inner().is_known) {
            with_history(|told| told.joined.canceled.insert(run.to_owned(), now_ms()));
        }
    }

    fn plain_request(&mut self) -> SubmitTaskRequest {
        SubmitTaskRequest {
            queue: self.random_queue(),
            claim_timeout: LEASE_S,
            ..Default::default()
        }
    }
}
