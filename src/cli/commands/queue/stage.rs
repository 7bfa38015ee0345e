//! The settings of a queue's stages in requests and responses.

use crate::cli::flags::filter::DEAD;
use crate::proto::v1alpha1::{QueueSettings, SetQueueRequest, SetStage, StageSettings};

/// A stage's settings, unless it has only defaults.
pub fn find_stage<'a>(queue: &'a QueueSettings, name: &str) -> Option<&'a StageSettings> {
    queue.stages.iter().find(|stage| stage.stage == name)
}

/// The state to which a stage's tasks move after `max_wait`.
pub fn deadline_state(stage: &StageSettings) -> &str {
    match stage.after_max_wait.as_str() {
        "" => DEAD,
        state => state,
    }
}

/// The request that changes a stage, and nothing else.
pub fn stage_request(queue: &str, change: SetStage) -> SetQueueRequest {
    SetQueueRequest {
        queue: queue.to_owned(),
        stage: Some(change),
        ..SetQueueRequest::default()
    }
}

/// The request that removes a stage's settings. Its pause stays.
pub fn clear_stage_request(queue: &str, stage: &str) -> SetQueueRequest {
    let change = SetStage {
        stage: stage.to_owned(),
        clear: true,
        ..SetStage::default()
    };
    stage_request(queue, change)
}
