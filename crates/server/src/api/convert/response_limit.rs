//! Fits the responses of calls that submit or complete tasks into the size that gRPC clients accept by default.
//!
//! A client reports a larger response as `RESOURCE_EXHAUSTED`, although the call has taken effect. Claims limit their size
//! before they commit, and the limits on requests keep the responses of all other writes small enough.

use std::any::Any;
use std::mem::take;

use prost::Message;

use super::page_token::CLIENT_MAX_MESSAGE_BYTES;
use crate::proto::v1alpha1::*;

/// What a response omits from all its tasks, in this order, until it fits.
const OMISSIONS: [fn(&mut Task); 2] = [
    |task| task.payload.clear(),
    |task| {
        *task = Task {
            uuid: take(&mut task.uuid),
            queue: take(&mut task.queue),
            current_state: take(&mut task.current_state),
            attempt: task.attempt,
            ..Task::default()
        };
    },
];

/// Omits parts of a response's tasks if it is too large. Responses of other calls are unchanged.
pub fn fit(response: &mut dyn Any) {
    shrink::<SubmitTaskResponse>(response, |it, omit| it.task.iter_mut().for_each(omit));
    shrink::<SubmitTasksResponse>(response, |it, omit| it.tasks.iter_mut().for_each(omit));
    shrink::<SubmitEachResponse>(response, |it, omit| {
        let results = it.results.iter_mut();
        results.flat_map(|result| &mut result.task).for_each(omit);
    });
    shrink::<RunScheduleResponse>(response, |it, omit| it.task.iter_mut().for_each(omit));
    shrink::<UpdateTaskResponse>(response, |it, omit| {
        if it.claimed_task.is_some() {
            it.task.iter_mut().for_each(omit);
        }
    });
    shrink::<CompleteTaskResponse>(response, omit_from_completion);
    shrink::<CompleteTasksResponse>(response, |it, omit| {
        for result in &mut it.results {
            omit_from_completion(result, omit);
        }
    });
}

fn omit_from_completion(response: &mut CompleteTaskResponse, omit: fn(&mut Task)) {
    let tasks = response.task.iter_mut().chain(&mut response.next_task);
    tasks.for_each(omit);
}

fn shrink<M: Message + 'static>(response: &mut dyn Any, for_each_task: fn(&mut M, fn(&mut Task))) {
    let Some(response) = response.downcast_mut::<M>() else {
        return;
    };
    for omit in OMISSIONS {
        if response.encoded_len() <= CLIENT_MAX_MESSAGE_BYTES {
            return;
        }
        for_each_task(response, omit);
    }
}
