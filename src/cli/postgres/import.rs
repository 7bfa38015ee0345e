//! `corndogs import`: moves the live tasks of the original Corndogs.

use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::batch::{Batch, Fate};
use super::original::{ASIDE, Left, Original, TABLE};
use super::sender::Sender;
use super::session::Session;
use super::steps::{Next, Steps, Work};
use super::trouble::Trouble;
use super::url::DatabaseFlag;
use crate::cli::answer::{CallAnswer, CallFailure};
use crate::cli::client::ClientFlags;
use crate::cli::human::{lines, quoted, safe};
use crate::cli::print::note;
use crate::clock;

/// How often it says how far it is.
const TELL_EVERY: Duration = Duration::from_secs(10);
/// With so many refused rows, the fault is not theirs, and the import ends.
const MOST_REFUSED: usize = 10_000;
/// So many of them are named.
const NAMED_REFUSED: usize = 100;

/// Moves the live tasks of the original Corndogs here, from its PostgreSQL.
///
/// Tasks keep their uuids and their order. A row is deleted once its task is submitted; rows that a worker holds stay until they are free. It ends
/// when the table is empty, and can be ended and started again at any time. Move the submitters first, then the workers.
#[derive(Args)]
pub struct Import {
    #[command(flatten)]
    database: DatabaseFlag,
    /// A state in which tasks wait, and no worker holds them; may be repeated. Only needed if its auto_target_state is not STATE-working.
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',')]
    states: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct Counts {
    imported: usize,
    refused: usize,
}

impl Import {
    pub async fn run(self) -> Result<CallAnswer, CallFailure> {
        let database = self.database.needed()?;
        let mut moving = Moving {
            table: database.table(TABLE),
            states: self.states,
            from_ns: i64::MIN,
            imported: 0,
            refused: Vec::new(),
            told: None,
            next_word: clock::monotonic() + TELL_EVERY,
        };
        let is_done = Steps::new(database, &self.client)?
            .repeat(&mut moving)
            .await?;
        let counts = Counts {
            imported: moving.imported,
            refused: moving.refused.len(),
        };
        let human = |counts: &Counts| {
            lines(&[
                ("imported", counts.imported.to_string()),
                ("refused", counts.refused.to_string()),
            ])
        };
        let answer = self.client.answer(&counts, human)?;
        Ok(match (is_done, counts.refused) {
            (false, _) => answer.unmatched(&format!(
                "stopped early: start it again, since it may have left rows in the state {ASIDE}, which no old worker gets"
            )),
            (true, 0) => answer,
            (true, MOST_REFUSED..) => {
                answer.unmatched("too many rows are refused: mend the cause, and start it again")
            }
            (true, _) => answer.unmatched("the refused rows are still in the table, as they were"),
        })
    }
}

struct Moving {
    table: String,
    states: Vec<String>,
    /// Older rows were passed over in this pass through the table.
    from_ns: i64,
    imported: usize,
    /// Uuids.
    refused: Vec<String>,
    /// What it has last said that it waits for.
    told: Option<String>,
    /// When it may say something again, by the monotonic clock.
    next_word: Duration,
}

impl Work for Moving {
    async fn prepare(&mut self, session: &Session) -> Result<(), Trouble> {
        Original {
            session,
            table: &self.table,
        }
        .check()
        .await
    }

    async fn step(&mut self, session: &Session, sender: &mut Sender) -> Result<Next, Trouble> {
        let table = &self.table.clone();
        let original = Original { session, table };
        let mut batch = Batch::new(original.take(&sender.full_queues()).await?);
        let sent = sender.send(&mut batch).await;
        self.settle(&original, &batch).await?;
        sent?;
        if self.refused.len() >= MOST_REFUSED {
            return Ok(Next::Done);
        }
        if !batch.tasks.is_empty() {
            return Ok(Next::AtOnce);
        }
        let last_ns = original
            .set_aside(
                self.from_ns,
                &self.states,
                &sender.full_queues(),
                &self.refused,
            )
            .await?;
        self.from_ns = last_ns.unwrap_or(i64::MIN);
        if last_ns.is_some() {
            return Ok(Next::AtOnce);
        }
        let left = original.left(&self.states, &self.refused).await?;
        if left.is_empty() {
            return Ok(Next::Done);
        }
        self.tell(&left, &sender.full_queues());
        let next_try = sender.next_try();
        sender.try_full_queues();
        Ok(match sender.next_try() == next_try {
            true => Next::Rest {
                at_least: Duration::ZERO,
            },
            false => Next::AtOnce,
        })
    }
}

impl Moving {
    async fn settle(&mut self, original: &Original<'_>, batch: &Batch) -> Result<(), Trouble> {
        let (submitted, refused) = (batch.with(&Fate::Submitted), batch.refused());
        let uuids: Vec<&str> = refused.iter().map(|(uuid, _)| *uuid).collect();
        original.settle(&submitted, &uuids).await?;
        self.imported += submitted.len();
        for (uuid, why) in refused {
            if self.refused.len() < NAMED_REFUSED {
                note(&format!("row {uuid} is refused: {why}"));
            }
            self.refused.push(uuid.to_owned());
        }
        if !submitted.is_empty() && clock::monotonic() >= self.next_word {
            self.say(&format!("{} imported so far", self.imported));
        }
        Ok(())
    }

    /// Says what it waits for: at once the first time, and then now and again if that has changed.
    fn tell(&mut self, left: &[Left], full_queues: &[&str]) {
        let left: Vec<String> = left
            .iter()
            .map(|left| described(left, &self.states, full_queues))
            .collect();
        let text = safe(&format!("waits for {}", left.join("; ")));
        let is_due = |told: &String| *told != text && clock::monotonic() >= self.next_word;
        if self.told.as_ref().is_none_or(is_due) {
            self.say(&text);
            self.told = Some(text);
        }
    }

    fn say(&mut self, text: &str) {
        note(text);
        self.next_word = clock::monotonic() + TELL_EVERY;
    }
}

fn described(
    Left {
        state,
        target,
        rows,
    }: &Left,
    named: &[String],
    full_queues: &[&str],
) -> String {
    let rows = match rows {
        1 => "1 row".to_owned(),
        rows => format!("{rows} rows"),
    };
    match (state == ASIDE, full_queues) {
        (true, []) => format!("{rows} that came or got free just now"),
        (true, full) => format!("{rows} whose queue is full: {}", full.join(", ")),
        _ if state.strip_suffix("-working") == Some(target) || named.contains(target) => {
            format!("{rows} that workers hold, in the state {state}")
        }
        _ => format!(
            "{rows} in the state {state}, which workers may hold: if tasks only wait there, add --state {}",
            quoted(state)
        ),
    }
}
