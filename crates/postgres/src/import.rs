//! `corndogs import`: migrates the live tasks of the original Corndogs.

use std::time::Duration;

use corndogs_clock::clock;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, shell_quote};
use corndogs_console::notice::print_note;
use serde::Serialize;

use super::batch::{Batch, RowOutcome};
pub use super::legacy_table::STAGING_STATE;
use super::legacy_table::{LegacyTable, RemainingRows, TABLE};
use super::peer_error::PeerError;
use super::session::Session;
use super::settings::DatabaseConfig;
use super::submitter::{ServerConnection, Submitter};
use super::transfer_loop::{NextStep, Transfer, TransferLoop};

/// The interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The import stops after this many rejected rows, because the cause is then not in the individual rows.
pub const MAX_REJECTED: usize = 10_000;
/// The maximum number of rejected rows that are logged individually.
const MAX_LOGGED_REJECTIONS: usize = 100;

/// The result of an import.
#[derive(Serialize)]
pub struct ImportCounts {
    /// Rows that became tasks.
    pub imported: usize,
    /// Rows that the server rejected.
    pub refused: usize,
    /// False if a signal stopped the import.
    #[serde(skip)]
    pub is_complete: bool,
}

/// Imports tasks until the table is empty or a signal arrives. `states` are additional states in which no worker holds a task.
///
/// # Errors
/// If a permanent problem, such as a missing table, prevents the import from starting.
pub async fn run(
    database: DatabaseConfig,
    server: ServerConnection,
    states: Vec<String>,
) -> Result<ImportCounts, CommandError> {
    let mut importer = Importer {
        table: database.qualified_table(TABLE),
        states,
        from_ns: i64::MIN,
        imported: 0,
        refused: Vec::new(),
        told: None,
        next_word: clock::monotonic() + PROGRESS_INTERVAL,
    };
    let is_complete = TransferLoop::new(database, server)
        .run(&mut importer)
        .await?;
    Ok(ImportCounts {
        imported: importer.imported,
        refused: importer.refused.len(),
        is_complete,
    })
}

struct Importer {
    table: String,
    states: Vec<String>,
    /// The `update_time` that the current pass through the table has reached. Older rows were skipped.
    from_ns: i64,
    imported: usize,
    /// The uuids of the rejected rows.
    refused: Vec<String>,
    /// The last message about the rows that the import is waiting for.
    told: Option<String>,
    /// The earliest time of the next progress message, by the monotonic clock.
    next_word: Duration,
}

impl Transfer for Importer {
    async fn prepare(&mut self, session: &Session) -> Result<(), PeerError> {
        LegacyTable {
            session,
            table: &self.table,
        }
        .check()
        .await
    }

    async fn step(
        &mut self,
        session: &Session,
        sender: &mut Submitter,
    ) -> Result<NextStep, PeerError> {
        let table = &self.table.clone();
        let original = LegacyTable { session, table };
        let mut batch = Batch::new(original.lock_staged(&sender.full.queues()).await?);
        let sent = sender.submit_batch(&mut batch).await;
        self.commit_batch(&original, &batch).await?;
        sent?;
        if self.refused.len() >= MAX_REJECTED {
            return Ok(NextStep::Done);
        }
        if !batch.tasks.is_empty() {
            return Ok(NextStep::AtOnce);
        }
        let last_ns = original
            .stage_rows(
                self.from_ns,
                &self.states,
                &sender.full.queues(),
                &self.refused,
            )
            .await?;
        self.from_ns = last_ns.unwrap_or(i64::MIN);
        if last_ns.is_some() {
            return Ok(NextStep::AtOnce);
        }
        let left = original
            .count_remaining(&self.states, &self.refused)
            .await?;
        if left.is_empty() {
            return Ok(NextStep::Done);
        }
        self.report_remaining(&left, &sender.full.queues());
        let next_try = sender.full.next_retry_at();
        sender.full.expire(clock::monotonic());
        Ok(match sender.full.next_retry_at() == next_try {
            true => NextStep::Rest {
                at_least: Duration::ZERO,
            },
            false => NextStep::AtOnce,
        })
    }
}

impl Importer {
    async fn commit_batch(
        &mut self,
        original: &LegacyTable<'_>,
        batch: &Batch,
    ) -> Result<(), PeerError> {
        let (submitted, refused) = (
            batch.uuids_with_outcome(&RowOutcome::Submitted),
            batch.rejected(),
        );
        let uuids: Vec<&str> = refused.iter().map(|(uuid, _)| *uuid).collect();
        original.commit_batch(&submitted, &uuids).await?;
        self.imported += submitted.len();
        for (uuid, why) in refused {
            if self.refused.len() < MAX_LOGGED_REJECTIONS {
                print_note(&format!("row {uuid} was rejected: {why}"));
            }
            self.refused.push(uuid.to_owned());
        }
        if !submitted.is_empty() && clock::monotonic() >= self.next_word {
            self.print_progress(&format!("{} imported so far", self.imported));
        }
        Ok(())
    }

    /// Reports the rows that the import is waiting for: immediately the first time, then periodically if they have
    /// changed.
    fn report_remaining(&mut self, left: &[RemainingRows], full_queues: &[&str]) {
        let left: Vec<String> = left
            .iter()
            .map(|left| describe_remaining(left, &self.states, full_queues))
            .collect();
        let text = escape_control(&format!("waiting for {}", left.join("; ")));
        let is_due = |told: &String| *told != text && clock::monotonic() >= self.next_word;
        if self.told.as_ref().is_none_or(is_due) {
            self.print_progress(&text);
            self.told = Some(text);
        }
    }

    fn print_progress(&mut self, text: &str) {
        print_note(text);
        self.next_word = clock::monotonic() + PROGRESS_INTERVAL;
    }
}

fn describe_remaining(
    RemainingRows {
        state,
        target,
        rows,
    }: &RemainingRows,
    named: &[String],
    full_queues: &[&str],
) -> String {
    let rows = match rows {
        1 => "1 row".to_owned(),
        rows => format!("{rows} rows"),
    };
    match (state == STAGING_STATE, full_queues) {
        (true, []) => format!("{rows} just added or released"),
        (true, full) => format!("{rows} whose queue is full: {}", full.join(", ")),
        _ if state.strip_suffix("-working") == Some(target) || named.contains(target) => {
            format!("{rows} claimed by workers, in state {state}")
        }
        _ => format!(
            "{rows} in state {state}, possibly claimed by workers (if tasks in this state are only waiting, add --state {})",
            shell_quote(state)
        ),
    }
}
