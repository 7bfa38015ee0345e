//! Retention periods. A number without a unit means seconds, although its author may have meant days.

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::flags::confirmation::confirm;
use crate::cli::flags::filter::DEAD;
use crate::clock;
use crate::proto::v1alpha1::{ListTasksRequest, TaskFilter};

/// The value of a retention flag.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    pub seconds: i64,
    has_unit: bool,
}

impl Retention {
    pub fn parse(text: &str, parse: impl Fn(&str) -> Result<i64, String>) -> Result<Self, String> {
        Ok(Self {
            seconds: parse(text)?,
            has_unit: text.trim().parse::<i64>().is_err(),
        })
    }
}

/// Asks before a retention without a unit deletes anything. `given` are those of the archive, the payloads and dead tasks.
pub async fn confirm_bare_numbers(
    client: &ClientFlags,
    queue: &str,
    given: [Option<Retention>; 3],
) -> Result<(), CommandError> {
    let flags = [
        ("--retention", "finished tasks"),
        ("--payload-retention", "the payloads of finished tasks"),
        ("--dead-retention", "dead tasks"),
    ];
    for ((flag, what), given) in flags.into_iter().zip(given) {
        let Some(Retention {
            seconds: seconds @ 1..,
            has_unit: false,
        }) = given
        else {
            continue;
        };
        let is_dead = flag == "--dead-retention";
        let filter = TaskFilter {
            queue: queue.to_owned(),
            current_state: if is_dead { DEAD } else { "" }.to_owned(),
            is_archived: Some(!is_dead),
            updated_before: clock::wall_ns()
                .saturating_sub(seconds.saturating_mul(1_000_000_000))
                .max(1),
            ..TaskFilter::default()
        };
        let request = ListTasksRequest {
            filter: Some(filter),
            page_size: 1,
            ..ListTasksRequest::default()
        };
        let found = client.read(request, TaskService::list_tasks).await;
        if !found.is_ok_and(|found| found.tasks.is_empty() && found.next_page_token.is_empty()) {
            confirm(&format!(
                "{flag} {seconds} means {seconds} seconds, and deletes {what} in {} now; {seconds}d would be days. Continue?",
                escape_name(queue)
            ))?;
        }
    }
    Ok(())
}
