//! Errors of node operations.

/// Why a node could not complete a request.
// Released clients match "nothing was done".
#[derive(Debug, Clone, thiserror::Error)]
pub enum NodeError {
    /// Nothing was done; safe to retry.
    #[error("{0}; nothing was done")]
    Unavailable(String),
    /// Nothing was done: the command needs more disk space or memory. The node still accepts commands that finish tasks.
    #[error("{0}; nothing was done")]
    DiskFull(String),
    /// Like [`Self::DiskFull`], but the command is likely to be accepted soon.
    #[error("{0}; nothing was done")]
    AwaitsSpace(String),
    /// Nothing was done, and a retry can't succeed: the command exceeds the node's size limit.
    #[error("{0}; nothing was done")]
    TooLarge(String),
    /// Nothing was done: a setting would need more memory than the node has left.
    #[error("{0}; nothing was done")]
    ExceedsMemory(String),
    /// Nothing was done: the cluster version is too low for the command.
    #[error("{0}; nothing was done")]
    TooEarly(String),
    /// The command may have been applied, or may still be.
    #[error("the outcome is not known: {0}")]
    Unknown(String),
}

impl NodeError {
    /// Adapts a step's error after earlier steps have changed `changed` tasks: it must not report that nothing was
    /// done.
    pub(super) fn after_partial_change(self, changed: u64) -> Self {
        match self {
            Self::Unavailable(why)
            | Self::DiskFull(why)
            | Self::AwaitsSpace(why)
            | Self::TooLarge(why)
                if changed > 0 =>
            {
                Self::Unknown(format!(
                    "the operation stopped after changing {changed} tasks: {why}"
                ))
            }
            other => other,
        }
    }

    pub(super) fn unexpected_outcome() -> Self {
        Self::Unknown("the state machine returned the outcome of a different command".into())
    }
}
