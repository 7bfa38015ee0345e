//! The table `corndogs_outbox`.

use std::collections::BTreeSet;

use tokio_postgres::types::Type;

use super::MAX_BATCH_ROWS;
use super::full_queues::FullQueues;
use super::peer_error::PeerError;
use super::session::{Parameters, Session};

pub const TABLE: &str = "corndogs_outbox";
pub const MAX_TASK_BYTES: usize = 16 << 20;
/// A row's task as UTF-8. The database converts a JSON payload to text, because it preserves all digits of numbers.
const REQUEST_SQL: &str = "convert_to(CASE WHEN jsonb_typeof(task -> 'payload') IN ('object', 'array') AND NOT task ? 'payload_text'
    THEN task - 'payload' || jsonb_build_object('payload_text', task ->> 'payload') ELSE task END::text,
    CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::name)";
/// Selects and locks the next rows. The parameters are those of `lock_rows`.
const NEXT_ROWS_SQL: &str =
    "WHERE refused IS NULL AND at >= to_timestamp($1) AND coalesce(task ->> 'queue', '') <> ALL($2)
    AND uuid <> ALL($3::uuid[]) AND (task @> ANY($4::jsonb[])) IS NOT TRUE ORDER BY at FOR UPDATE SKIP LOCKED";

/// Returns the statements that create the table. They use `clock_timestamp()`, because `now()` would give all rows of a
/// transaction the same time, and so no order.
pub fn create_table_sql(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {table} (
    uuid uuid PRIMARY KEY,
    task jsonb NOT NULL,
    at timestamptz NOT NULL DEFAULT clock_timestamp(),
    refused text
);
CREATE INDEX IF NOT EXISTS {TABLE}_waiting ON {table} (at) WHERE refused IS NULL;
CREATE INDEX IF NOT EXISTS {TABLE}_refused ON {table} (at) WHERE refused IS NOT NULL;
"
    )
}

pub struct Outbox<'a> {
    pub session: &'a Session,
    /// The table's qualified SQL name.
    pub table: &'a str,
}

pub struct OutboxRow {
    pub uuid: String,
    /// The task as JSON, truncated if it exceeds `MAX_TASK_BYTES`. In a database without an encoding, it may contain
    /// any bytes.
    pub task: Vec<u8>,
    /// Seconds since 1970.
    pub at_s: f64,
}

/// Rows that are locked until `reject_and_commit`.
#[derive(Default)]
pub struct LockedRows {
    pub rows: Vec<OutboxRow>,
    /// The uuids of rows that the database can't convert, each with the error. If there are any, `rows` is empty.
    pub unreadable: Vec<(String, String)>,
    /// Whether more rows may follow.
    pub is_full: bool,
    /// The database's current time. Set only if there are rows.
    pub now_s: f64,
}

impl Outbox<'_> {
    pub async fn create(&self) -> Result<(), PeerError> {
        self.session.begin().await?;
        // Without the advisory lock, one of two concurrent calls would fail. The timeout is needed because all inserts
        // block while `CREATE INDEX` waits for its lock.
        let first = format!(
            "SELECT pg_advisory_xact_lock(hashtext('{TABLE}')); SET LOCAL lock_timeout = '5s';"
        );
        self.session.execute(&first).await?;
        // Even with `IF NOT EXISTS`, the statements would lock the table and require its ownership.
        let indexes = format!(
            "SELECT relname FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
             WHERE indrelid = to_regclass($1) AND relname IN ('{TABLE}_waiting', '{TABLE}_refused')"
        );
        let existing = self
            .session
            .query(&indexes, &[(&self.table, Type::TEXT)])
            .await?;
        if existing.len() < 2 {
            self.session.execute(&create_table_sql(self.table)).await?;
        }
        self.session.commit().await
    }

    /// Fails if the table, a column or a privilege is missing. Returns warnings about other problems with the table.
    pub async fn check(&self) -> Result<Vec<String>, PeerError> {
        self.lock_rows(f64::INFINITY, &[], &FullQueues::default())
            .await?;
        self.session
            .query(
                &self.delete_sql(),
                &[(&[""; 0].as_slice(), Type::TEXT_ARRAY)],
            )
            .await?;
        self.check_time_zone().await?;
        let flaws = "SELECT flaw FROM pg_attribute, LATERAL (VALUES
                (NOT EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indkey[0] = attnum AND indisvalid),
                    'has no index on `at`, so every poll scans the whole table; add one with `corndogs relay --create-table`'),
                (atttypid = 'timestamp'::regtype, 'has no time zone in `at`, so delays are wrong unless all sessions use UTC; change its type to timestamptz'),
                (NOT attnotnull, 'allows NULL in `at`; such rows are never submitted'),
                (row_security_active(attrelid), 'has row-level security: rows that no policy makes visible to this user are never submitted')
             ) AS flaws (is_so, flaw) WHERE attrelid = $1::regclass AND attname = 'at' AND is_so";
        let flaws = self
            .session
            .query(flaws, &[(&self.table, Type::TEXT)])
            .await?;
        self.session.commit().await?;
        flaws
            .iter()
            .map(|row| self.session.get_column(row, "flaw"))
            .collect()
    }

    /// Delays count from `at`, so it must be an absolute time. A `timestamp` is one only in a database that uses UTC.
    async fn check_time_zone(&self) -> Result<(), PeerError> {
        let select = "SELECT attname FROM pg_attribute, pg_settings, (VALUES (now()), (now() + interval '6 months')) AS seasons (moment)
            WHERE attrelid = $1::regclass AND attname = 'at' AND name = 'TimeZone' AND (atttypid = 'date'::regtype
                OR atttypid = 'timestamp'::regtype AND timezone(reset_val, moment) <> timezone('UTC', moment))";
        let table = self.table;
        if self
            .session
            .query(select, &[(&table, Type::TEXT)])
            .await?
            .is_empty()
        {
            return Ok(());
        }
        Err(self.session.permanent_error(&format!(
            "the column `at` has no time zone, so delays would be wrong; run `ALTER TABLE {table} ALTER at TYPE timestamptz`"
        )))
    }

    /// Begins a transaction, and locks the oldest rows from `from_s` onwards that no other relay has locked.
    pub async fn lock_rows(
        &self,
        from_s: f64,
        but_uuids: &[String],
        full: &FullQueues,
    ) -> Result<LockedRows, PeerError> {
        let select = format!(
            "SELECT uuid::text AS id, extract(epoch FROM at)::float8 AS at_s, extract(epoch FROM now())::float8 AS now_s,
                substring({REQUEST_SQL} FOR {MAX_TASK_BYTES} + 1) AS request FROM {} {NEXT_ROWS_SQL}",
            self.table
        );
        let session = self.session;
        let parameters: Parameters = &[
            (&from_s, Type::FLOAT8),
            (&full.queues(), Type::TEXT_ARRAY),
            (&but_uuids, Type::TEXT_ARRAY),
            (&full.group_patterns(), Type::TEXT_ARRAY),
        ];
        let batch = match session.begin_batch(&select, parameters).await {
            Err(error) if error.is_data_error => {
                let unreadable = self.lock_unreadable(parameters).await?;
                return match unreadable.is_empty() {
                    true => Err(error),
                    false => Ok(LockedRows {
                        unreadable,
                        ..LockedRows::default()
                    }),
                };
            }
            batch => batch?,
        };
        let mut taken = LockedRows {
            is_full: batch.is_full,
            ..LockedRows::default()
        };
        for row in batch.rows {
            taken.now_s = session.get_column(&row, "now_s")?;
            taken.rows.push(OutboxRow {
                uuid: session.get_column(&row, "id")?,
                task: session
                    .get_column::<Option<_>>(&row, "request")?
                    .unwrap_or_default(),
                at_s: session.get_column(&row, "at_s")?,
            });
        }
        Ok(taken)
    }

    /// Restarts a transaction whose fetch has failed, and tries its rows individually.
    async fn lock_unreadable(
        &self,
        parameters: Parameters<'_>,
    ) -> Result<Vec<(String, String)>, PeerError> {
        let (session, table) = (self.session, self.table);
        session.execute("ROLLBACK").await?;
        session.begin().await?;
        let select =
            format!("SELECT uuid::text AS id FROM {table} {NEXT_ROWS_SQL} LIMIT {MAX_BATCH_ROWS}");
        let candidates = session.query(&select, parameters).await?;
        session.execute("SAVEPOINT locked").await?;
        let convert = format!("SELECT length({REQUEST_SQL}) FROM {table} WHERE uuid = $1::uuid");
        let mut unreadable = Vec::new();
        for row in candidates {
            let uuid: String = session.get_column(&row, "id")?;
            let converted = session.query(&convert, &[(&uuid, Type::TEXT)]).await;
            match converted {
                Ok(_) => {}
                Err(error) if error.is_data_error => {
                    session.execute("ROLLBACK TO locked").await?;
                    unreadable.push((uuid, format!("task: cannot be read from {}", error.why)));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(unreadable)
    }

    /// Returns those of `uuids` whose rows still have to be submitted, by this relay or another.
    pub async fn pending_uuids(&self, uuids: &[String]) -> Result<BTreeSet<String>, PeerError> {
        if uuids.is_empty() {
            return Ok(BTreeSet::new());
        }
        let select = format!(
            "SELECT uuid::text AS id, refused IS NULL AS waits FROM {} WHERE uuid = ANY($1::uuid[])",
            self.table
        );
        let mut waiting = BTreeSet::new();
        for row in self
            .session
            .query(&select, &[(&uuids, Type::TEXT_ARRAY)])
            .await?
        {
            if self.session.get_column(&row, "waits")? {
                waiting.insert(self.session.get_column(&row, "id")?);
            }
        }
        Ok(waiting)
    }

    /// Deletes rows, and returns those that row-level security or a trigger has kept.
    pub async fn delete(&self, uuids: &[&str]) -> Result<BTreeSet<String>, PeerError> {
        if uuids.is_empty()
            || self
                .session
                .modify(&self.delete_sql(), &[(&uuids, Type::TEXT_ARRAY)])
                .await?
                >= uuids.len()
        {
            return Ok(BTreeSet::new());
        }
        let uuids: Vec<_> = uuids.iter().map(ToString::to_string).collect();
        self.pending_uuids(&uuids).await
    }

    /// Stores the reasons in the rejected rows, and commits.
    pub async fn reject_and_commit(&self, refused: &[(&str, String)]) -> Result<(), PeerError> {
        if !refused.is_empty() {
            // The database's encoding may not support non-ASCII characters.
            let ascii = |why: &str| {
                why.chars()
                    .map(|c| {
                        if c.is_ascii() {
                            c.into()
                        } else {
                            c.escape_unicode().to_string()
                        }
                    })
                    .collect::<String>()
            };
            let (uuids, reasons): (Vec<&str>, Vec<String>) = refused
                .iter()
                .map(|(uuid, why)| (*uuid, ascii(why)))
                .unzip();
            let update = format!(
                "UPDATE {} SET refused = $2[array_position($1::uuid[], uuid)] WHERE uuid = ANY($1::uuid[])",
                self.table
            );
            let parameters: Parameters =
                &[(&uuids, Type::TEXT_ARRAY), (&reasons, Type::TEXT_ARRAY)];
            if self.session.modify(&update, parameters).await? < uuids.len() {
                self.session.commit().await?;
                let why = format!("a trigger or rule on {TABLE} prevents marking rows as rejected");
                return Err(self.session.permanent_error(&why));
            }
        }
        self.session.commit().await
    }

    fn delete_sql(&self) -> String {
        format!("DELETE FROM {} WHERE uuid = ANY($1::uuid[])", self.table)
    }

    /// Returns the age of the oldest pending row, and the number of rejected rows.
    pub async fn read_stats(&self) -> Result<(f64, i64), PeerError> {
        let table = self.table;
        let select = format!(
            "SELECT (SELECT extract(epoch FROM now())::float8 - extract(epoch FROM min(at))::float8 FROM {table} WHERE refused IS NULL) AS age_s,
                (SELECT count(*) FROM {table} WHERE refused IS NOT NULL) AS refused"
        );
        let rows = self.session.query_in_transaction(&select, &[]).await?;
        let Some(row) = rows.first() else {
            return Ok((0.0, 0));
        };
        let age_s: Option<f64> = self.session.get_column(row, "age_s")?;
        Ok((
            age_s.unwrap_or(0.0).max(0.0),
            self.session.get_column(row, "refused")?,
        ))
    }
}
