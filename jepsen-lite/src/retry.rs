//! Calls that are retried until they succeed.

use std::time::{Duration, Instant};

use crate::RunError;
use crate::history::{Outcome, Request, Response};
use crate::session::Session;

const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Repeats a request until there is an answer.
pub async fn call_until_ok(session: &mut Session, request: Request) -> Result<Response, RunError> {
    retry(session, request, None).await
}

/// Makes a change once, however often it must be tried.
pub async fn call_exactly_once(
    session: &mut Session,
    request: Request,
) -> Result<Response, RunError> {
    let key = session.unique_name();
    retry(session, request, Some(&key)).await
}

/// Repeats a request, always with the same idempotency key, until there is a response.
pub async fn retry(
    session: &mut Session,
    request: Request,
    key: Option<&str>,
) -> Result<Response, RunError> {
    let began = Instant::now();
    loop {
        match session.call_with_key(&request, key).await {
            Outcome::Ok(answer) => return Ok(answer),
            Outcome::Fenced(why) | Outcome::Fail(why) | Outcome::Unknown(why) => {
                if began.elapsed() > RETRY_TIMEOUT {
                    return Err(format!("no response to {request:?}: {why}").into());
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
