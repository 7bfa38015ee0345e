//! `--rate-limit` where `SetQueue` accepts no rate limit, as on released servers: `max_claims_per_s` for a rate per
//! second, and separate calls for the named limit otherwise.

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use super::rate_limit::{claims_per_second, fetch_queue_limits, named_limit};
use crate::cli::commands::limit::fetch_limits;
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::{Limit, RateLimit, SetLimitRequest};

/// `set_queue` stores [`claims_per_second`], and shows the named limits that it is given. The new limit is set before the
/// old one is removed, so that an error never leaves the queue unlimited.
pub async fn apply(
    client: &MutationFlags,
    queue: &str,
    rate: RateLimit,
    set_queue: impl AsyncFnOnce(&[Limit]) -> Result<CommandOutput, CommandError>,
) -> Result<CommandOutput, CommandError> {
    let limit = named_limit(queue, rate);
    let limits = fetch_queue_limits(&client.client).await;
    let old = limits.iter().find(|old| {
        (&old.name, &old.queues) == (&limit.name, &limit.queues)
            && old.by.is_empty()
            && old.unit.is_empty()
    });
    if rate.amount == claims_per_second(rate) {
        let output = set_queue(&[]).await?;
        if let Some(old) = old {
            set_limit(&client.client, old, true).await?;
        }
        if rate.amount > 0 {
            print_note(
                "this rate limit allows bursts of up to twice its amount; an exact one requires cluster version 6, and that the limit QUEUE-rate-limit can be created",
            );
        }
        return Ok(output);
    }
    replace_limit(&client.client, old, &limit).await?;
    let output = set_queue(std::slice::from_ref(&limit)).await;
    if output.is_err() {
        match old {
            Some(old) => replace_limit(&client.client, Some(&limit), old).await?,
            None => set_limit(&client.client, &limit, true).await?,
        }
    }
    output
}

/// Creates or changes a limit. Its period cannot be changed, so in that case this deletes the limit and creates the new
/// one. If that is rejected, it restores the old one.
async fn replace_limit(
    client: &ClientFlags,
    old: Option<&Limit>,
    new: &Limit,
) -> Result<(), CommandError> {
    let Some(old) = old.filter(|old| old.per != new.per) else {
        return set_limit(client, new, false).await;
    };
    let usage = fetch_limits(client, old.name.clone(), 1).await?.uses;
    if usage.iter().any(|key| key.paused_until != 0) {
        return Err(CommandError::Failed(format!(
            "the limit {} is paused, and changing its period would end the pause\nhint: run `corndogs limit resume` first, or keep the period",
            escape_name(&old.name)
        )));
    }
    set_limit(client, old, true).await?;
    let created = set_limit(client, new, false).await;
    if created.is_err() {
        set_limit(client, old, false).await?;
    }
    created
}

/// Sends no idempotency key: that belongs to the change of the queue's settings, and repeating this call is harmless.
async fn set_limit(client: &ClientFlags, limit: &Limit, remove: bool) -> Result<(), CommandError> {
    let limit = Some(limit.clone());
    let call = client.read(SetLimitRequest { limit, remove }, TaskService::set_limit);
    call.await.map(drop)
}
