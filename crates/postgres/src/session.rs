//! A connection to PostgreSQL. It uses no prepared statements and only transaction-local settings, so it works through
//! PgBouncer.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use corndogs_clock::background;
use corndogs_console::rpc_error::format_error_chain;
use futures::TryStreamExt;
use futures::future::poll_fn;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Error, Row};

use super::MAX_BATCH_ROWS;
use super::connector::{self, Connected, Endpoint};
use super::database_error::DatabaseError;
use super::peer_error::PeerError;
use super::settings::DatabaseConfig;

const MAX_FETCH_ROWS: usize = 50;
/// The row that reaches this size is the last one of its batch.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// How much longer than the call deadline a transaction may be idle before the database releases its row locks.
const IDLE_MARGIN: Duration = Duration::from_secs(20);

pub type Parameters<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

pub struct Session {
    client: Client,
    driver: JoinHandle<()>,
    name: String,
    deadline: Duration,
    endpoint: Endpoint,
    /// The number of rows in the next fetch. It doubles while rows are small.
    fetch_rows: AtomicUsize,
}

/// The first rows of a query.
#[derive(Default)]
pub struct FetchedRows {
    bytes: usize,
    pub rows: Vec<Row>,
    /// Whether more rows may follow.
    pub is_full: bool,
}

impl Session {
    /// Connects to the database. `woken` is signalled on each notification, and when the connection closes.
    pub async fn open(
        database: &DatabaseConfig,
        deadline: Duration,
        woken: Arc<Notify>,
    ) -> Result<Self, PeerError> {
        let name = database.display_name();
        match connector::connect(database, deadline).await {
            Ok(connected) => Ok(Self::start(connected, name, deadline, woken)),
            Err(error) => Err(error.into_peer_error(&name)),
        }
    }

    /// Opens a second connection to the same address.
    pub async fn open_another(&self) -> Result<Self, PeerError> {
        let connected = self.with_deadline(self.endpoint.connect()).await?;
        Ok(Self::start(
            connected,
            self.name.clone(),
            self.deadline,
            Arc::default(),
        ))
    }

    fn start(connected: Connected, name: String, deadline: Duration, woken: Arc<Notify>) -> Self {
        let Connected {
            client,
            mut connection,
            endpoint,
        } = connected;
        let driver = background::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await
            {
                if let AsyncMessage::Notification(_) = message {
                    woken.notify_one();
                }
            }
            woken.notify_one();
        });
        Self {
            client,
            driver,
            name,
            deadline,
            endpoint,
            fetch_rows: AtomicUsize::new(1),
        }
    }

    /// Begins a transaction with explicit settings, independent of the database's defaults.
    ///
    /// The planner is forced to use indexes, because these tables are empty when they are analyzed, and large when the
    /// plan matters.
    pub async fn begin(&self) -> Result<(), PeerError> {
        let in_ms = |time: Duration| time.as_millis().min(i32::MAX as u128);
        let statement_ms = in_ms(self.deadline);
        let idle_ms = in_ms(self.deadline.saturating_add(IDLE_MARGIN));
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = {statement_ms}; \
             SET LOCAL idle_in_transaction_session_timeout = {idle_ms}; SET LOCAL timezone = 'UTC'; \
             SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off"
        );
        self.execute(&begin).await
    }

    pub async fn commit(&self) -> Result<(), PeerError> {
        self.execute("COMMIT").await
    }

    /// Runs statements that have neither parameters nor rows.
    pub async fn execute(&self, sql: &str) -> Result<(), PeerError> {
        self.with_deadline(self.client.batch_execute(sql)).await
    }

    pub async fn query(
        &self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Row>, PeerError> {
        self.with_deadline(self.client.query_typed(sql, parameters))
            .await
    }

    /// Runs an `UPDATE` or `DELETE`, and returns the number of affected rows. Row-level security and triggers can skip
    /// rows without an error.
    pub async fn modify(&self, sql: &str, parameters: Parameters<'_>) -> Result<usize, PeerError> {
        let rows = self
            .with_deadline(self.client.execute_typed(sql, parameters))
            .await?;
        Ok(usize::try_from(rows).unwrap_or(usize::MAX))
    }

    /// Runs a query in its own transaction.
    pub async fn query_in_transaction(
        &self,
        sql: &str,
        parameters: Parameters<'_>,
    ) -> Result<Vec<Row>, PeerError> {
        let all = futures::try_join!(self.begin(), self.query(sql, parameters), self.commit());
        all.map(|((), rows, ())| rows)
    }

    /// Begins a transaction and reads a batch. A locking query locks only the rows that are fetched.
    pub async fn begin_batch(
        &self,
        select: &str,
        parameters: Parameters<'_>,
    ) -> Result<FetchedRows, PeerError> {
        let declare = format!("DECLARE batch NO SCROLL CURSOR FOR {select}");
        let mut batch = FetchedRows::default();
        // The three statements are pipelined.
        let declared = self.query(&declare, parameters);
        futures::try_join!(
            self.begin(),
            declared,
            self.with_deadline(self.fetch(&mut batch))
        )?;
        while batch.is_full && batch.rows.len() < MAX_BATCH_ROWS && batch.bytes < MAX_BATCH_BYTES {
            self.with_deadline(self.fetch(&mut batch)).await?;
        }
        Ok(batch)
    }

    /// Sizes are unknown until the rows arrive, so rows beyond the size limit are dropped. The next batch reads them
    /// again.
    async fn fetch(&self, batch: &mut FetchedRows) -> Result<(), Error> {
        let planned = self.fetch_rows.load(Ordering::Relaxed);
        let wanted = planned.min(MAX_BATCH_ROWS - batch.rows.len());
        let (fetch, parameters) = (
            format!("FETCH {wanted} FROM batch"),
            std::iter::empty::<(i32, Type)>(),
        );
        let mut rows = pin!(self.client.query_typed_raw(&fetch, parameters).await?);
        let (mut received, mut largest) = (0, 1);
        while let Some(row) = rows.try_next().await? {
            received += 1;
            largest = row.raw_size_bytes().max(largest);
            if batch.bytes < MAX_BATCH_BYTES {
                batch.bytes += row.raw_size_bytes();
                batch.rows.push(row);
            }
        }
        batch.is_full = received == wanted || batch.bytes >= MAX_BATCH_BYTES;
        let next = (MAX_BATCH_BYTES / largest).clamp(1, MAX_FETCH_ROWS.min(2 * planned));
        self.fetch_rows.store(next, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the value of a column in `row`.
    pub fn get_column<'a, T: FromSql<'a>>(
        &self,
        row: &'a Row,
        column: &str,
    ) -> Result<T, PeerError> {
        let wrong = |error: Error| {
            self.permanent_error(&format!("{column}: {}", format_error_chain(&error)))
        };
        row.try_get(column).map_err(wrong)
    }

    pub fn permanent_error(&self, why: &str) -> PeerError {
        DatabaseError::permanent(why).into_peer_error(&self.name)
    }

    async fn with_deadline<T>(
        &self,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, PeerError> {
        // The extra second lets the database report the cause of a timeout, if it can.
        let error = match timeout(
            self.deadline.saturating_add(Duration::from_secs(1)),
            response,
        )
        .await
        {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => DatabaseError::from(error),
            Err(_) => DatabaseError::timed_out(self.deadline),
        };
        Err(error.into_peer_error(&self.name))
    }
}

impl Drop for Session {
    /// Closes the connection. The database rolls back any open transaction.
    fn drop(&mut self) {
        self.driver.abort();
    }
}
