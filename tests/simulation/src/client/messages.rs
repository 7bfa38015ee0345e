//! The client's calls for the checks in `history::messages`. The first message submits the chat, which continues in a
//! next task after every few messages.

use corndogs_protocol::proto::v1alpha1::*;

use super::{Caller, Client, NAME_KEY, now_ms, with_history};
use crate::payload;

/// The queue, the unique key and the topic.
const CHAT: &str = "chat";
const NUMBER_KEY: &str = "number";
const TURNS: u64 = 3;

fn chat_task(number: u64) -> SubmitTaskRequest {
    let name = format!("{CHAT}/{number}");
    with_history(|told| told.names.insert(name.clone(), false));
    SubmitTaskRequest {
        queue: CHAT.into(),
        unique_key: CHAT.into(),
        payload: payload::expand(&name).into(),
        metadata: [
            (NAME_KEY.into(), name),
            (NUMBER_KEY.into(), number.to_string()),
        ]
        .into(),
        ..Default::default()
    }
}

impl Caller {
    pub(super) async fn send_message(&mut self) -> Option<()> {
        let (name, start_ms) = (format!("{}/{}", self.name, self.calls), now_ms());
        let request = SendMessageRequest {
            submit: Some(chat_task(0)),
            topic: CHAT.into(),
            value: payload::expand(&name).into(),
            ..Default::default()
        };
        with_history(|told| told.messages.sent.insert(name.clone(), (start_ms, None)));
        let send = async |client: &mut Client, request| client.send_message(request).await;
        let end_ms = self
            .call("send message", request, send)
            .await
            .map(|_| now_ms());
        with_history(|told| match self.did_nothing {
            true => told.messages.sent.remove(&name),
            false => told.messages.sent.insert(name, (start_ms, end_ms)),
        });
        end_ms.map(drop)
    }

    pub(super) async fn run_chat(&mut self) -> Option<()> {
        let task = self.claim_with_steps(CHAT).await?;
        let number = task.metadata.get(NUMBER_KEY)?.parse().ok()?;
        for turn in 0..TURNS {
            let wait = Wait {
                name: format!("turn-{turn}"),
                topic: CHAT.into(),
                ..Default::default()
            };
            let request = SuspendTaskRequest {
                uuid: task.uuid.clone(),
                attempt: task.attempt,
                waits: vec![wait],
                ..Default::default()
            };
            let message = self.suspend(request).await?.steps.pop()?;
            let name = payload::name_of(&message.value).unwrap_or("with a corrupt value");
            with_history(|told| told.messages.received.insert((number, turn), name.into()));
        }

        let request = CompleteTaskRequest {
            uuid: task.uuid,
            attempt: task.attempt,
            next_task: Some(chat_task(number + 1)),
            ..Default::default()
        };
        let complete = async |client: &mut Client, request| client.complete_task(request).await;
        self.call("continue chat", request, complete)
            .await
            .map(drop)
    }
}
