//! Seeds for fuzzing: requests that real clients send.

use std::collections::BTreeMap;

use prost::Message;
use uuid::Uuid;

use crate::api::convert::page_token;
use crate::proto::v1alpha1::*;
use crate::queue::BulkProgress;
use corndogs_fuzzing::InputBuilder;

const UUIDS: [&str; 3] = [
    "0192f5e0-1234-7abc-8def-0123456789ab",
    "0192f5e0-1234-7abc-8def-0123456789ac",
    "0192f5e0-1234-7abc-8def-0123456789ad",
];

fn submit(uuid: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        uuid: uuid.into(),
        payload: b"payload".as_slice().into(),
        ..SubmitTaskRequest::default()
    }
}

fn full_submit() -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: "default".into(),
        current_state: "submitted".into(),
        auto_target_state: "submitted-working".into(),
        timeout: 5,
        priority: 3,
        not_before: super::START_NS + super::NS_PER_S,
        unique_key: "unique".into(),
        metadata: BTreeMap::from([("customer".into(), "one".into())]),
        claim_timeout: 4,
        max_attempts: 2,
        retry_backoff: Some(RetryBackoff {
            initial: 1,
            cap: 60,
            factor_percent: 200,
            jitter_percent: 10,
        }),
        ..submit("")
    }
}

/// The calls of one task's lifecycle, calls on many tasks, and reads.
pub fn requests() -> Vec<Vec<u8>> {
    let (queue, working) = (|| "default".to_owned(), || "submitted-working".to_owned());
    let target = |act: &mut dyn FnMut(String)| act(UUIDS[0].into());
    let mut one = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        one.byte(method).byte(1).chunk(&request.encoded());
    };
    call(0, &submit(UUIDS[0]));
    call(0, &full_submit());
    let next = GetNextTaskRequest {
        worker: "worker".into(),
        ..GetNextTaskRequest::default()
    };
    call(1, &next);
    let mut extend = ExtendTaskRequest {
        queue: queue(),
        current_state: working(),
        attempt: 1,
        timeout: 9,
        ..ExtendTaskRequest::default()
    };
    target(&mut |uuid| extend.uuid = uuid);
    call(6, &extend);
    call(10, &fail());
    call(43, &release());
    call(1, &next);
    let update = UpdateTaskRequest {
        uuid: UUIDS[0].into(),
        queue: queue(),
        current_state: working(),
        new_state: "submitted".into(),
        ..UpdateTaskRequest::default()
    };
    call(2, &update);
    let complete = CompleteTaskRequest {
        uuid: UUIDS[0].into(),
        queue: queue(),
        current_state: "submitted".into(),
        next_task: Some(submit(UUIDS[1])),
        further_tasks: vec![submit(""), submit(UUIDS[0])],
        ..CompleteTaskRequest::default()
    };
    call(3, &complete);
    let cancel = CancelTaskRequest {
        uuid: UUIDS[1].into(),
        queue: queue(),
        current_state: "submitted".into(),
        attempt: 0,
        ..Default::default()
    };
    call(4, &cancel);
    call(5, &CleanUpTimedOutRequest::default());
    vec![
        one.bytes(),
        batch_seed(),
        reads_seed(),
        limits_seed(),
        steps_seed(),
        recovery_seed(),
    ]
}

fn batch_seed() -> Vec<u8> {
    let mut many = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        many.byte(method).byte(1).chunk(&request.encoded());
    };
    let set = SetQueueRequest {
        queue: "default".into(),
        group_by: Some("customer".into()),
        max_in_flight_per_group: Some(1),
        max_claims_per_s: Some(10),
        max_waiting: Some(10),
        retention: Some(60),
        stage: Some(crate::proto::v1alpha1::SetStage {
            stage: "paid".into(),
            max_attempts: Some(3),
            max_in_flight: Some(2),
            max_wait: Some(60),
            after_max_wait: Some("lapsed".into()),
            ..Default::default()
        }),
        ..SetQueueRequest::default()
    };
    call(11, &set);
    let tasks = vec![submit(UUIDS[0]), submit(""), full_submit()];
    call(7, &SubmitTasksRequest { tasks });
    let claim = GetNextTasksRequest {
        next: Some(GetNextTaskRequest::default()),
        max_tasks: 2,
    };
    call(8, &claim);
    let complete = CompleteTaskRequest {
        uuid: UUIDS[0].into(),
        queue: "default".into(),
        current_state: "submitted-working".into(),
        ..CompleteTaskRequest::default()
    };
    let tasks = vec![complete];
    call(9, &CompleteTasksRequest { tasks });
    let target = Some(BulkTarget {
        include_in_flight: true,
        everything: true,
        ..BulkTarget::default()
    });
    let update = UpdateTasksRequest {
        target: target.clone(),
        new_state: "other".into(),
        priority: Some(7),
        ..UpdateTasksRequest::default()
    };
    call(14, &update);
    let requeue = RequeueTasksRequest {
        target: target.clone(),
        new_state: "submitted".into(),
        ..RequeueTasksRequest::default()
    };
    call(13, &requeue);
    call(
        12,
        &CancelTasksRequest {
            target,
            ..Default::default()
        },
    );
    let put = PutScheduleRequest {
        name: "nightly".into(),
        cron: "@daily".into(),
        task: Some(SubmitTaskRequest::default()),
        ..PutScheduleRequest::default()
    };
    call(15, &put);
    many.bytes()
}

/// A task that saves a step, waits for a signal and a child, and is requeued from its step.
fn steps_seed() -> Vec<u8> {
    let mut input = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        input.byte(method).byte(1).chunk(&request.encoded());
    };
    let (uuid, attempt) = (|| UUIDS[0].to_owned(), 1);
    call(0, &submit(UUIDS[0]));
    call(1, &GetNextTaskRequest::default());
    call(
        40,
        &SaveStepRequest {
            uuid: uuid(),
            attempt,
            name: "a".into(),
            value: "1".into(),
            ..Default::default()
        },
    );
    let waits = [
        ("b", 9, None),
        ("c", 0, Some(submit(UUIDS[1]))),
        ("d", 2, Some(submit(""))),
    ];
    let waits = waits.map(|(name, timeout, child)| Wait {
        name: name.into(),
        timeout,
        child,
        is_sleep: false,
        ..Default::default()
    });
    call(
        42,
        &SuspendTaskRequest {
            uuid: uuid(),
            attempt,
            waits: waits.into(),
            used: Default::default(),
            wait_for_all: true,
            ..Default::default()
        },
    );
    call(
        41,
        &SignalTaskRequest {
            uuid: uuid(),
            name: "b".into(),
            ..Default::default()
        },
    );
    call(
        3,
        &CompleteTaskRequest {
            uuid: UUIDS[1].into(),
            next_task: Some(submit("")),
            ..Default::default()
        },
    );
    call(
        13,
        &RequeueTasksRequest {
            from_step: "b".into(),
            ..Default::default()
        },
    );
    call(12, &CancelTasksRequest::default());
    input.bytes()
}

/// A task that a message submits, and that handles its cancellation.
fn recovery_seed() -> Vec<u8> {
    let mut input = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        input.byte(method).byte(1).chunk(&request.encoded());
    };
    let task = SubmitTaskRequest {
        uuid: UUIDS[0].into(),
        unique_key: "k".into(),
        ..Default::default()
    };
    let send = SendMessageRequest {
        submit: Some(task),
        topic: "t".into(),
        ..Default::default()
    };
    let caught = CaughtError {
        name: "a".into(),
        failure: Some(StepFailure::default()),
        ..Default::default()
    };
    let begin = BeginStepRequest {
        uuid: UUIDS[0].into(),
        attempt: 1,
        name: "b".into(),
        on_cancel: OnCancel::Raise.into(),
        caught: vec![caught],
    };
    let cancel = CancelTaskRequest {
        uuid: UUIDS[0].into(),
        ..Default::default()
    };
    call(46, &send);
    call(1, &GetNextTaskRequest::default());
    call(45, &begin);
    call(4, &cancel);
    input.bytes()
}

/// A quota, and a task that pauses it.
fn limits_seed() -> Vec<u8> {
    let mut limited = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        limited.byte(method).byte(1).chunk(&request.encoded());
    };
    let limit = Limit {
        name: "tokens".into(),
        by: vec!["customer".into()],
        unit: "tokens".into(),
        amount: Some(10),
        per: 60,
        amounts: [("two".to_owned(), 5)].into(),
        ..Limit::default()
    };
    let limit = Some(limit);
    let remove = false;
    call(16, &SetLimitRequest { limit, remove });
    let costly = SubmitTaskRequest {
        uuid: UUIDS[0].into(),
        costs: [("tokens".to_owned(), 7)].into(),
        ..full_submit()
    };
    call(0, &costly);
    call(1, &GetNextTaskRequest::default());
    let fail = FailTaskRequest {
        uuid: UUIDS[0].into(),
        attempt: 1,
        retry_after: 1,
        used: [("tokens".to_owned(), 8)].into(),
        pause_limits: vec!["tokens".into()],
        ..FailTaskRequest::default()
    };
    call(10, &fail);
    let resume = PauseLimitRequest {
        name: "tokens".into(),
        key: "one".into(),
        ..PauseLimitRequest::default()
    };
    call(17, &resume);
    call(26, &GetLimitsRequest::default());
    limited.bytes()
}

fn reads_seed() -> Vec<u8> {
    let mut looks = InputBuilder::default();
    let mut call = |method: u8, request: &dyn Encoded| {
        looks.byte(method).byte(1).chunk(&request.encoded());
    };
    call(0, &submit(UUIDS[2]));
    let filter = TaskFilter {
        queue: "default".into(),
        is_in_flight: Some(false),
        metadata: BTreeMap::from([("customer".into(), "one".into())]),
        or_archived: true,
        ..TaskFilter::default()
    };
    let list = ListTasksRequest {
        filter: Some(filter),
        ..ListTasksRequest::default()
    };
    call(20, &list);
    let window = (super::START_NS, super::START_NS + 3600 * super::NS_PER_S);
    let queues = GetQueueFiguresRequest {
        since: window.0,
        until: window.1,
        queue: "default".into(),
        ..GetQueueFiguresRequest::default()
    };
    call(21, &queues);
    call(22, &GetWorkersRequest::default());
    let history = GetHistoryRequest {
        step_length_s: 60,
        ..GetHistoryRequest::default()
    };
    call(23, &history);
    let queue = "default".into();
    call(
        24,
        &GetQueueRequest {
            queue,
            max_groups: 10,
            ..Default::default()
        },
    );
    call(25, &ListQueueSettingsRequest::default());
    looks.bytes()
}

/// A message of any type.
trait Encoded {
    fn encoded(&self) -> Vec<u8>;
}

impl<M: Message> Encoded for M {
    fn encoded(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

/// Metadata, and page tokens.
pub fn metadata() -> Vec<Vec<u8>> {
    let mut keyed = InputBuilder::default();
    keyed.byte(0).number(5000);
    keyed.byte(0).chunk(b"a key").byte(1).chunk(b"250m");
    let filter = TaskFilter {
        queue: "default".into(),
        ..TaskFilter::default()
    };
    let cursor = BulkProgress {
        uuid: Uuid::from_u128(7),
        before_seq: 3,
    };
    let token = page_token::encode("ListTasks", &filter, cursor);
    let mut paged = InputBuilder::default();
    paged
        .byte(1)
        .chunk(&filter.encode_to_vec())
        .chunk(token.as_bytes());
    let mut made = InputBuilder::default();
    made.byte(2).chunk(&filter.encode_to_vec());
    made.number(1).number(2).number(3);
    vec![keyed.bytes(), paged.bytes(), made.bytes()]
}

fn fail() -> FailTaskRequest {
    FailTaskRequest {
        error_details: Some(Default::default()),
        uuid: UUIDS[0].into(),
        queue: "default".into(),
        current_state: "submitted-working".into(),
        attempt: 1,
        retry_after: 1,
        message: "why".into(),
        not_tried: true,
        used: [("tokens".to_owned(), 7)].into(),
        pause_limits: vec!["tokens".into()],
        fallback_backoff: Some(Default::default()),
        fallback_max_attempts: 3,
        ..Default::default()
    }
}

fn release() -> ReleaseTaskRequest {
    ReleaseTaskRequest {
        uuid: UUIDS[0].into(),
        attempt: 1,
        has_begun: true,
        used: fail().used,
        cause: 1,
        message: "why".into(),
        ..Default::default()
    }
}
