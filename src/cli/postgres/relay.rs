//! `corndogs relay`: submits the rows of an outbox.
//!
//! A **pass** goes through the table once, from the oldest row to those of its own start, batch by batch. So rows that must wait are read once
//! for each pass, and not for each batch; and the next pass finds what was committed late.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use corndogs_clock::background;
use parking_lot::Mutex;
use uuid::Uuid;

use super::metrics::{self, Figures};
use super::outbox::{self, Outbox, OutboxRow, TABLE, Taken};
use super::sender::{Fate, Sender};
use super::session::Session;
use super::steps::{Next, POLL, Steps, Work};
use super::trouble::Trouble;
use super::url::DatabaseFlag;
use crate::cli::answer::{CallAnswer, CallFailure};
use crate::cli::client::ClientFlags;
use crate::cli::human::safe;
use crate::cli::json::written_at;
use crate::cli::print::{note, stand_aside};
use crate::config::value::socket;
use crate::proto::v1alpha1::SubmitTaskRequest;
use crate::{clock, systemd};

/// While queues are full, a pass reads over their rows: the relay then rests so many times as long as that took.
const REST_FACTOR: u32 = 4;
/// The database's times have this resolution.
const TICK_S: f64 = 1e-6;

/// Submits the tasks that programs write into PostgreSQL, in their own transactions.
///
/// A program inserts a row into the table corndogs_outbox, such as (gen_random_uuid(), '{"queue": "mail", "payload": {"order": 7}}'). Once it is
/// committed, the relay submits and deletes it; after any crash, it is one task. A row that can't be a task gets the reason in its column
/// `refused`. The relay looks every second, and at once after `NOTIFY corndogs_outbox`. Several relays may run side by side.
#[derive(Args)]
pub struct Relay {
    #[command(flatten)]
    database: DatabaseFlag,
    /// Makes the table and its indexes, and ends. If no database is named, prints their SQL.
    #[arg(long)]
    create_table: bool,
    /// Serves /metrics and /livez at this address [default: nowhere].
    #[arg(long, value_name = "IP:PORT", value_parser = socket, conflicts_with = "create_table")]
    http_listen: Option<SocketAddr>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Relay {
    pub async fn run(self) -> Result<CallAnswer, CallFailure> {
        if self.create_table {
            return self.create().await;
        }
        let database = self.database.needed()?;
        let mut passes = Passes {
            table: database.table(TABLE),
            figures: Arc::default(),
            next_look: Duration::ZERO,
            pass: None,
        };
        passes.figures.lock().looked = clock::monotonic();
        let steps = Steps::new(database, &self.client)?;
        if let Some(address) = self.http_listen {
            metrics::serve(address, passes.figures.clone(), steps.contacts.clone()).await?;
        }
        stand_aside()?;
        systemd::tell("READY=1");
        background::spawn(systemd::feed_watchdog());
        steps.repeat(&mut passes).await?;
        let Figures {
            submitted, refused, ..
        } = *passes.figures.lock();
        Ok(CallAnswer::text(String::new()).with_note(&format!(
            "stopped: {submitted} submitted, {refused} refused"
        )))
    }

    async fn create(&self) -> Result<CallAnswer, CallFailure> {
        let Some(database) = self.database.named()? else {
            return Ok(CallAnswer::text(outbox::definition(TABLE)));
        };
        let session = &Session::open(&database, self.client.deadline, Arc::default()).await?;
        let table = &database.table(TABLE);
        Outbox { session, table }.create().await?;
        Ok(CallAnswer::text(String::new()).with_note(&format!(
            "{} has the table {}",
            database.name(),
            safe(table)
        )))
    }
}

struct Passes {
    table: String,
    figures: Arc<Mutex<Figures>>,
    /// When the figures are read again, by the monotonic clock.
    next_look: Duration,
    pass: Option<Pass>,
}

/// How far a pass is, and where it ends, by the rows' times.
#[derive(Clone, Copy)]
struct Pass {
    from_s: f64,
    until_s: f64,
}

impl Work for Passes {
    async fn prepare(&mut self, session: &Session) -> Result<(), Trouble> {
        let checked = self.outbox(session).check().await;
        let has_index = checked.map_err(|mut trouble| {
            if trouble.why.ends_with(&format!("{TABLE}\" does not exist")) {
                trouble
                    .why
                    .push_str("; `corndogs relay --create-table` makes it");
            }
            trouble
        })?;
        if !has_index {
            note(&format!(
                "{TABLE} has no index on `at`, so each look reads all of it; `corndogs relay --create-table` adds one"
            ));
        }
        session.run(&format!("LISTEN {TABLE}")).await
    }

    async fn look(&mut self, session: &Session) -> Result<(), Trouble> {
        let now = clock::monotonic();
        if now >= self.next_look {
            let (age_s, refused_rows) = self.outbox(session).figures().await?;
            let mut figures = self.figures.lock();
            (figures.age_s, figures.refused_rows, figures.looked) = (age_s, refused_rows, now);
            self.next_look = now + POLL;
        }
        Ok(())
    }

    async fn step(&mut self, session: &Session, sender: &mut Sender) -> Result<Next, Trouble> {
        let pass = self.pass.take();
        if pass.is_none() {
            sender.try_full_queues();
        }
        let outbox = self.outbox(session);
        let from_s = pass.map_or(f64::NEG_INFINITY, |pass| pass.from_s);
        let began = clock::monotonic();
        let taken = outbox.take(from_s, &sender.full_queues()).await?;
        let reading = clock::monotonic() - began;
        let full_before = sender.full_queues().len();
        let fates = self.relay(&outbox, &taken.rows, sender).await?;
        let is_settled = |fate: &Fate| matches!(fate, Fate::Submitted | Fate::Refused(_));
        let has_moved = fates.iter().any(is_settled) || sender.full_queues().len() > full_before;
        if fates.contains(&Fate::Untried) {
            self.pass = pass;
        } else if taken.is_full {
            self.pass = further(pass, &taken, has_moved);
        }
        Ok(
            match fates.contains(&Fate::Untried)
                || taken.is_full && (has_moved || self.pass.is_some())
            {
                true => Next::AtOnce,
                false if sender.next_try().is_some() => Next::Rest {
                    at_least: reading * REST_FACTOR,
                },
                false => Next::Rest {
                    at_least: Duration::ZERO,
                },
            },
        )
    }
}

impl Passes {
    fn outbox<'a>(&'a self, session: &'a Session) -> Outbox<'a> {
        Outbox {
            session,
            table: &self.table,
        }
    }

    /// Submits locked rows, and ends their transaction.
    async fn relay(
        &self,
        outbox: &Outbox<'_>,
        rows: &[OutboxRow],
        sender: &mut Sender,
    ) -> Result<Vec<Fate>, Trouble> {
        let mut tasks = Vec::new();
        let mut fates = Vec::new();
        for row in rows {
            fates.push(request(row).map_or_else(Fate::Refused, |task| {
                tasks.push(task);
                Fate::Untried
            }));
        }
        // Before the submit: afterwards, another relay may have submitted and deleted a part that was lacking.
        let named: Vec<String> = tasks.iter().flat_map(named).collect();
        let waiting = outbox.waiting(&named).await?;
        let (sent, ended) = sender.send(&tasks).await;
        let readable = fates.iter_mut().filter(|fate| **fate == Fate::Untried);
        for ((fate, sent), task) in readable.zip(sent).zip(&tasks) {
            *fate = with_parts(sent, task, &waiting);
        }
        self.settle(outbox, rows, &fates).await?;
        ended.map(|()| fates)
    }

    async fn settle(
        &self,
        outbox: &Outbox<'_>,
        rows: &[OutboxRow],
        fates: &[Fate],
    ) -> Result<(), Trouble> {
        let (mut submitted, mut refused) = (Vec::new(), Vec::new());
        for (row, fate) in rows.iter().zip(fates) {
            match fate {
                Fate::Submitted => submitted.push(&*row.uuid),
                Fate::Refused(why) => refused.push((&*row.uuid, shortened(why))),
                _ => {}
            }
        }
        outbox.settle(&submitted, &refused).await?;
        match &refused[..] {
            [] => {}
            [(uuid, why)] => note(&format!("row {uuid} is refused: {why}")),
            [(uuid, why), others @ ..] => note(&format!(
                "row {uuid} and {} more are refused; it says: {why}",
                others.len()
            )),
        }
        let mut figures = self.figures.lock();
        figures.submitted += submitted.len();
        figures.refused += refused.len();
        Ok(())
    }
}

/// The pass after a full batch; none if it is over. If no row has moved, it steps over those of the last time.
fn further(pass: Option<Pass>, taken: &Taken, has_moved: bool) -> Option<Pass> {
    let last_s = taken.rows.last()?.at_s;
    let from_s = if has_moved { last_s } else { last_s + TICK_S };
    let until_s = pass.map_or(taken.now_s, |pass| pass.until_s);
    (from_s.is_finite() && from_s <= until_s).then_some(Pass { from_s, until_s })
}

/// The same row is the same request at each try: else the server would take a repeat for another task.
fn request(row: &OutboxRow) -> Result<SubmitTaskRequest, String> {
    if row.task.starts_with('"') {
        return Err(
            "task: must be a JSON object, and is a string: it was probably encoded twice"
                .to_owned(),
        );
    }
    let task: Result<SubmitTaskRequest, _> = written_at(&row.task, (row.at_s * 1e9) as i64);
    let task = task.map_err(|why| format!("task: {why}"))?;
    if !task.uuid.is_empty() && canonical(&task.uuid).as_ref() != Some(&row.uuid) {
        return Err("task: its uuid is not that of the row: leave it out".to_owned());
    }
    Ok(SubmitTaskRequest {
        uuid: row.uuid.clone(),
        ..task
    })
}

fn canonical(uuid: &str) -> Option<String> {
    Some(Uuid::try_parse(uuid).ok()?.to_string())
}

/// The other tasks that a task names.
fn named(task: &SubmitTaskRequest) -> impl Iterator<Item = String> {
    let named = task.after.iter().chain(&task.before);
    named
        .filter_map(|uuid| canonical(uuid))
        .filter(|uuid| *uuid != task.uuid)
}

/// A task that lacks another waits as long as that is in the table.
fn with_parts(fate: Fate, task: &SubmitTaskRequest, waiting: &BTreeSet<String>) -> Fate {
    match fate {
        Fate::LacksPart(_) if named(task).any(|uuid| waiting.contains(&uuid)) => Fate::Waits,
        Fate::LacksPart(why) => Fate::Refused(why),
        fate => fate,
    }
}

/// A reason may quote its row, however large that is.
fn shortened(why: &str) -> String {
    safe(&why[..why.floor_char_boundary(1000)])
}
