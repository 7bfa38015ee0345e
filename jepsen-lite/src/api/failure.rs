//! The outcome of a failed call.

use std::error::Error;
use std::io;

use tonic::{Code, Status};

use crate::history::{Outcome, Response};

/// If in doubt, the outcome is unknown: if a call counted as not done but was done, that would be a false violation.
pub fn classify_failure(status: &Status) -> Outcome {
    let why = format!("{:?}: {}", status.code(), status.message());
    if let Some(source) = status.source() {
        return match is_connection_refused(source) {
            true => Outcome::Fail(why),
            false => Outcome::Unknown(why),
        };
    }
    let reason = status.metadata().get("corndogs-reason");
    match status.code() {
        // A rejection for the cluster version implies nothing about the lease.
        Code::FailedPrecondition if reason.is_some_and(|name| name == "cluster_version") => {
            Outcome::Fail(why)
        }
        // Like an empty response, a mismatch shows that the task is not in the state that the call names.
        Code::FailedPrecondition if reason.is_some_and(|name| name == "task_mismatch") => {
            Outcome::Ok(Response::Task {
                task: None,
                next: None,
            })
        }
        Code::FailedPrecondition => Outcome::Fenced(why),
        // The server has said that nothing was done, so an effect of this call is a violation.
        Code::Unavailable => Outcome::Fail(why),
        Code::InvalidArgument | Code::AlreadyExists | Code::ResourceExhausted => Outcome::Fail(why),
        _ => Outcome::Unknown(why),
    }
}

/// Whether the connection was refused, so that nothing was sent.
fn is_connection_refused(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(cause) = next {
        let io = cause.downcast_ref::<io::Error>();
        if io.is_some_and(|io| io.kind() == io::ErrorKind::ConnectionRefused) {
            return true;
        }
        next = cause.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_the_servers_own_word_is_taken() {
        let mut unavailable = Status::unavailable("no leader");
        assert!(matches!(classify_failure(&unavailable), Outcome::Fail(_)));
        unavailable.set_source(Arc::new(io::Error::other("reset")));
        assert!(matches!(
            classify_failure(&unavailable),
            Outcome::Unknown(_)
        ));
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        unavailable.set_source(Arc::new(refused));
        assert!(matches!(classify_failure(&unavailable), Outcome::Fail(_)));
        let unknown = Status::unknown("the outcome is not known");
        assert!(matches!(classify_failure(&unknown), Outcome::Unknown(_)));
    }
}
