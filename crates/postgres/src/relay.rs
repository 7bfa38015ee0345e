//! `corndogs relay`: submits the rows of a transactional outbox.
//!
//! A **pass** scans the table once, in batches, from the oldest row to those inserted when the pass started. Rows that
//! must wait are therefore read once per pass instead of once per batch, and the next pass finds rows that were
//! committed late.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corndogs_clock::background;
use corndogs_clock::{clock, systemd};
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::{make_output_nonblocking, print_note};
use corndogs_protocol::proto::v1alpha1::SubmitTaskRequest;
use parking_lot::Mutex;

use super::batch::{Batch, RowOutcome, canonical_uuid};
use super::metrics::{self, RelayStats};
use super::outbox::{self, LockedRows, MAX_TASK_BYTES, Outbox, OutboxRow, TABLE};
use super::peer_error::PeerError;
use super::pooler::shares_server_connections;
use super::session::Session;
use super::settings::DatabaseConfig;
use super::submitter::{ServerConnection, Submitter};
use super::transfer_loop::{NextStep, POLL_INTERVAL, Transfer, TransferLoop};

/// While queues are full, each pass has to skip their rows. The relay then sleeps for this multiple of the time spent
/// reading.
const THROTTLE_FACTOR: u32 = 4;
/// The delay after a poll that found no rows. It is needed because each notification wakes all relays.
const EMPTY_POLL_DELAY: Duration = Duration::from_millis(10);
const NOT_DELETED: &str = "the task was submitted, but row-level security or a trigger prevented deleting the row; \
    allow the relay to delete rows, and delete this one";

/// Parses a row's JSON. Relative times in it count from the second argument, in nanoseconds since 1970.
pub type TaskParser = fn(&str, i64) -> Result<SubmitTaskRequest, String>;

/// Relays rows until a signal arrives, and returns how many were submitted and how many rejected.
///
/// # Errors
/// If a permanent problem, such as a wrong password, prevents the relay from starting.
pub async fn run(
    database: DatabaseConfig,
    server: ServerConnection,
    metrics_address: Option<SocketAddr>,
    parse_task: TaskParser,
) -> Result<(usize, usize), CommandError> {
    let mut relay = OutboxRelay {
        table: database.qualified_table(TABLE),
        parse_task,
        is_pooled: database.is_pooled,
        figures: Arc::default(),
        next_look: Duration::ZERO,
        pass: ScanCursor::START,
        reading: Duration::ZERO,
    };
    relay.figures.lock().looked = clock::monotonic();
    let transfer = TransferLoop::new(database, server);
    if let Some(address) = metrics_address {
        metrics::serve(address, relay.figures.clone(), transfer.contacts.clone()).await?;
    }
    make_output_nonblocking()?;
    systemd::notify("READY=1");
    background::spawn(systemd::feed_watchdog());
    transfer.run(&mut relay).await?;
    let stats = relay.figures.lock();
    Ok((stats.submitted, stats.refused))
}

/// The SQL that creates the outbox table and its indexes.
pub fn outbox_sql() -> String {
    outbox::create_table_sql(TABLE)
}

/// Creates the outbox table, and returns its qualified name.
///
/// # Errors
/// If the database is unreachable or rejects a statement.
pub async fn create_outbox(
    database: &DatabaseConfig,
    deadline: Duration,
) -> Result<String, CommandError> {
    let session = &Session::open(database, deadline, Arc::default()).await?;
    let table = &database.qualified_table(TABLE);
    Outbox { session, table }.create().await?;
    Ok(table.clone())
}

struct OutboxRelay {
    parse_task: TaskParser,
    table: String,
    /// The setting `pgbouncer`.
    is_pooled: Option<bool>,
    figures: Arc<Mutex<RelayStats>>,
    /// The time of the next statistics update, by the monotonic clock.
    next_look: Duration,
    pass: ScanCursor,
    /// How long the database took to find the rows of this pass.
    reading: Duration,
}

/// The position of a pass.
struct ScanCursor {
    /// The timestamp of the last row read.
    from_s: f64,
    /// The rows with exactly that timestamp that the pass has left in the table.
    passed: Vec<String>,
    /// The start time of the pass, by the database's clock.
    began_s: Option<f64>,
}

impl ScanCursor {
    const START: Self = Self {
        from_s: f64::NEG_INFINITY,
        passed: Vec::new(),
        began_s: None,
    };

    /// Advances past the `taken` rows, of which those in `waiting` remain in the table.
    fn advance_past(&mut self, taken: &LockedRows, waiting: &[&str]) {
        self.began_s.get_or_insert(taken.now_s);
        for row in &taken.rows {
            if row.at_s != self.from_s {
                self.from_s = row.at_s;
                self.passed.clear();
            }
            if waiting.contains(&&*row.uuid) {
                self.passed.push(row.uuid.clone());
            }
        }
    }
}

impl Transfer for OutboxRelay {
    async fn prepare(&mut self, session: &Session) -> Result<(), PeerError> {
        let checked = self.outbox(session).check().await;
        let flaws = checked.map_err(|mut trouble| {
            if trouble.why.ends_with(&format!("{TABLE}\" does not exist")) {
                trouble.why.push_str("; create it with `corndogs relay --create-table`");
            } else if trouble.why.contains("does not exist") {
                trouble.why.push_str("; the table must have the columns and types that `corndogs relay --create-table` prints");
            }
            trouble
        })?;
        flaws
            .iter()
            .for_each(|flaw| print_note(&format!("{TABLE} {flaw}")));
        if self.is_pooled.is_none() && shares_server_connections(session).await? {
            print_note(
                "detected a connection pooler in transaction mode; polling every second, without LISTEN",
            );
        } else if self.is_pooled != Some(true) {
            session.execute(&format!("LISTEN {TABLE}")).await?;
        }
        Ok(())
    }

    async fn before_step(&mut self, session: &Session) -> Result<(), PeerError> {
        let now = clock::monotonic();
        if now >= self.next_look {
            let (age_s, refused_rows) = self.outbox(session).read_stats().await?;
            let mut figures = self.figures.lock();
            (figures.age_s, figures.refused_rows, figures.looked) = (age_s, refused_rows, now);
            self.next_look = now + POLL_INTERVAL;
        }
        Ok(())
    }

    async fn step(
        &mut self,
        session: &Session,
        sender: &mut Submitter,
    ) -> Result<NextStep, PeerError> {
        // After an error, a new pass begins.
        let mut pass = std::mem::replace(&mut self.pass, ScanCursor::START);
        if pass.began_s.is_none() {
            sender.full.expire(clock::monotonic());
            self.reading = Duration::ZERO;
        }
        let began = clock::monotonic();
        let taken = self
            .outbox(session)
            .lock_rows(pass.from_s, &pass.passed, &sender.full)
            .await?;
        self.reading += clock::monotonic() - began;
        let batch = self.submit_rows(session, &taken, sender).await?;
        if batch.fates.contains(&RowOutcome::Untried) || !taken.unreadable.is_empty() {
            self.pass = pass;
            return Ok(NextStep::AtOnce);
        }
        let waiting = batch.uuids_with_outcome(&RowOutcome::Waits);
        if !taken.is_full {
            let at_least = match sender.full.next_retry_at().is_none() {
                false => self.reading * THROTTLE_FACTOR,
                true if taken.rows.is_empty() => EMPTY_POLL_DELAY,
                true => Duration::ZERO,
            };
            return Ok(NextStep::Rest { at_least });
        }
        pass.advance_past(&taken, &waiting);
        // A steady stream of new rows must not prevent the next pass from starting.
        if Some(pass.from_s) <= pass.began_s || waiting.len() == taken.rows.len() {
            self.pass = pass;
        }
        Ok(NextStep::AtOnce)
    }
}

impl OutboxRelay {
    fn outbox<'a>(&'a self, session: &'a Session) -> Outbox<'a> {
        Outbox {
            session,
            table: &self.table,
        }
    }

    /// Submits locked rows, and ends their transaction.
    async fn submit_rows(
        &self,
        session: &Session,
        locked: &LockedRows,
        sender: &mut Submitter,
    ) -> Result<Batch, PeerError> {
        let (mut tasks, mut refused) = (Vec::new(), Vec::new());
        for (uuid, why) in &locked.unreadable {
            refused.push((&**uuid, truncate_reason(why)));
        }
        for row in &locked.rows {
            match row_to_request(row, self.parse_task) {
                Ok(task) => tasks.push(task),
                Err(why) => refused.push((&*row.uuid, truncate_reason(&why))),
            }
        }
        let outbox = self.outbox(session);
        let mut batch = Batch::new(tasks);
        batch.still_rows = outbox.pending_uuids(&batch.referenced_uuids()).await?;
        for (uuid, _) in &refused {
            batch.still_rows.remove(*uuid);
        }
        let sent = sender.submit_batch(&mut batch).await;
        refused.extend(
            batch
                .rejected()
                .into_iter()
                .map(|(uuid, why)| (uuid, truncate_reason(why))),
        );
        let mut submitted = batch.uuids_with_outcome(&RowOutcome::Submitted);
        let kept = outbox.delete(&submitted).await?;
        submitted.retain(|uuid| !kept.contains(*uuid));
        refused.extend(kept.iter().map(|uuid| (&**uuid, NOT_DELETED.to_owned())));
        outbox.reject_and_commit(&refused).await?;
        self.record_outcomes(&submitted, &refused);
        sent.map(|()| batch)
    }

    fn record_outcomes(&self, submitted: &[&str], refused: &[(&str, String)]) {
        match refused {
            [] => {}
            [(uuid, why)] => print_note(&format!("row {uuid} was rejected: {why}")),
            [(uuid, why), others @ ..] => print_note(&format!(
                "row {uuid} and {} more were rejected; first error: {why}",
                others.len()
            )),
        }
        let mut figures = self.figures.lock();
        figures.submitted += submitted.len();
        figures.refused += refused.len();
    }
}

/// A row must produce the same request on every attempt. Otherwise the server would treat a retry as a different task.
fn row_to_request(row: &OutboxRow, parse_task: TaskParser) -> Result<SubmitTaskRequest, String> {
    if row.task.len() > MAX_TASK_BYTES {
        return Err(format!("task: at most {MAX_TASK_BYTES} bytes of JSON"));
    }
    let json = std::str::from_utf8(&row.task).map_err(|_| "task: must be valid UTF-8")?;
    if json.starts_with('"') {
        return Err(
            "task: must be a JSON object, not a string; it was probably encoded twice".to_owned(),
        );
    }
    let task = parse_task(json, (row.at_s * 1e9) as i64);
    let task = task.map_err(|why| format!("task: {why}"))?;
    if !task.uuid.is_empty() && canonical_uuid(&task.uuid).as_ref() != Some(&row.uuid) {
        return Err("task: its uuid differs from the row's uuid; omit it from the task".to_owned());
    }
    Ok(SubmitTaskRequest {
        uuid: row.uuid.clone(),
        ..task
    })
}

/// Truncates a reason, which may quote a row of any size.
fn truncate_reason(why: &str) -> String {
    escape_control(&why[..why.floor_char_boundary(1000)])
}
