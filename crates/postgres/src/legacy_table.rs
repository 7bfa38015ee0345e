//! Access to the table `tasks` of the original Corndogs.
//!
//! A lock would not keep the old workers from claiming a row if the import crashed after submitting it. So each row is
//! first **staged**, in a separate transaction: it gets a state that no worker claims from, and no timeout. The
//! previous values of these columns are saved in `auto_target_state`, as a JSON array.

use corndogs_protocol::proto::v1alpha1::SubmitTaskRequest;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::MAX_BATCH_ROWS;
use super::peer_error::PeerError;
use super::session::Session;

pub const TABLE: &str = "tasks";
/// The state of rows that the import has reserved, and that no old worker claims.
pub const STAGING_STATE: &str = "corndogs-importing";
/// Matches rows that are certainly unclaimed. The original doesn't record claims: a claim only swaps the two states.
/// `$1` contains additional states that the user specified.
const IS_UNCLAIMED_SQL: &str = "(auto_target_state = current_state || '-working' OR update_time = submit_time \
    OR current_state = ANY($1) AND current_state <> auto_target_state || '-working')";
/// The values that a row had before it was staged.
const SAVED_STATE_SQL: &str = "auto_target_state::jsonb ->> 0";
const SAVED_TARGET_SQL: &str = "auto_target_state::jsonb ->> 1";
const SAVED_TIMEOUT_SQL: &str = "(auto_target_state::jsonb ->> 2)::bigint";

pub struct LegacyTable<'a> {
    pub session: &'a Session,
    /// The table's qualified SQL name.
    pub table: &'a str,
}

/// The number of rows with the same current state and target state.
#[derive(PartialEq, Eq)]
pub struct RemainingRows {
    pub state: String,
    pub target: String,
    pub rows: i64,
}

impl LegacyTable<'_> {
    /// Fails if the table, a column or a privilege is missing.
    pub async fn check(&self) -> Result<(), PeerError> {
        self.lock_staged(&[]).await?;
        self.session
            .query(
                &self.delete_sql(),
                &[(&[""; 0].as_slice(), Type::TEXT_ARRAY)],
            )
            .await?;
        self.session.commit().await
    }

    /// Stages the next unclaimed rows whose `update_time` is at least `from_ns`. Returns the `update_time` of the last
    /// one.
    pub async fn stage_rows(
        &self,
        from_ns: i64,
        states: &[String],
        but_queues: &[&str],
        but_uuids: &[String],
    ) -> Result<Option<i64>, PeerError> {
        let table = self.table;
        let update = format!(
            "WITH moved AS (
                UPDATE {table} SET current_state = '{STAGING_STATE}', timeout = 0,
                    auto_target_state = jsonb_build_array(current_state, auto_target_state, timeout)::text
                WHERE uuid = ANY(ARRAY(
                    SELECT uuid FROM {table}
                    WHERE {IS_UNCLAIMED_SQL} AND current_state <> '{STAGING_STATE}' AND update_time >= $2 AND queue <> ALL($3) AND uuid <> ALL($4::uuid[])
                    ORDER BY update_time LIMIT {MAX_BATCH_ROWS} FOR UPDATE SKIP LOCKED))
                RETURNING update_time)
             SELECT max(update_time) AS last_ns FROM moved"
        );
        let parameters = [
            (&states as _, Type::TEXT_ARRAY),
            (&from_ns as _, Type::INT8),
            (&but_queues as _, Type::TEXT_ARRAY),
            (&but_uuids as _, Type::TEXT_ARRAY),
        ];
        let rows = self
            .session
            .query_in_transaction(&update, &parameters)
            .await?;
        rows.first()
            .map_or(Ok(None), |row| self.session.get_column(row, "last_ns"))
    }

    /// Begins a transaction, and locks staged rows in the order in which they would be claimed.
    pub async fn lock_staged(
        &self,
        but_queues: &[&str],
    ) -> Result<Vec<SubmitTaskRequest>, PeerError> {
        // Use the index on the state, because the index on the time would scan all rows.
        let select = format!(
            "SELECT uuid::text AS id, queue, {SAVED_STATE_SQL} AS state, {SAVED_TARGET_SQL} AS target, {SAVED_TIMEOUT_SQL} AS timeout_s, priority::bigint AS rank, payload
             FROM {} WHERE current_state = '{STAGING_STATE}' AND queue <> ALL($1) ORDER BY update_time + 0, submit_time FOR UPDATE",
            self.table
        );
        let batch = self
            .session
            .begin_batch(&select, &[(&but_queues, Type::TEXT_ARRAY)])
            .await?;
        batch
            .rows
            .iter()
            .map(|row| self.row_to_request(row))
            .collect()
    }

    fn row_to_request(&self, row: &Row) -> Result<SubmitTaskRequest, PeerError> {
        let session = self.session;
        let current_state: String = session.get_column(row, "state")?;
        let target: String = session.get_column(row, "target")?;
        let payload: Option<Vec<u8>> = session.get_column(row, "payload")?;
        Ok(SubmitTaskRequest {
            uuid: session.get_column(row, "id")?,
            queue: session.get_column(row, "queue")?,
            // Omit the default target, as the original submit did. With an explicit one, the task would time out while
            // queued.
            auto_target_state: match target.strip_suffix("-working") == Some(&current_state) {
                true => String::new(),
                false => target,
            },
            current_state,
            timeout: session.get_column(row, "timeout_s")?,
            priority: session.get_column::<Option<_>>(row, "rank")?.unwrap_or(0),
            payload: payload.unwrap_or_default().into(),
            ..SubmitTaskRequest::default()
        })
    }

    /// Deletes the submitted rows, restores the rejected ones to their values before staging, and commits.
    pub async fn commit_batch(
        &self,
        submitted: &[&str],
        refused: &[&str],
    ) -> Result<(), PeerError> {
        let put_back = format!(
            "UPDATE {} SET current_state = {SAVED_STATE_SQL}, auto_target_state = {SAVED_TARGET_SQL}, timeout = {SAVED_TIMEOUT_SQL} WHERE uuid = ANY($1::uuid[])",
            self.table
        );
        for (statement, uuids) in [(self.delete_sql(), submitted), (put_back, refused)] {
            if !uuids.is_empty()
                && self
                    .session
                    .modify(&statement, &[(&uuids, Type::TEXT_ARRAY)])
                    .await?
                    < uuids.len()
            {
                let why = format!(
                    "row-level security or a trigger prevents deleting or updating rows of {TABLE}"
                );
                return Err(self.session.permanent_error(&why));
            }
        }
        self.session.commit().await
    }

    fn delete_sql(&self) -> String {
        format!("DELETE FROM {} WHERE uuid = ANY($1::uuid[])", self.table)
    }

    /// Counts the remaining rows, largest group first. Unclaimed rows are reported with an empty target.
    pub async fn count_remaining(
        &self,
        states: &[String],
        but_uuids: &[String],
    ) -> Result<Vec<RemainingRows>, PeerError> {
        let select = format!(
            "SELECT CASE WHEN is_free THEN '{STAGING_STATE}' ELSE current_state END AS state,
                CASE WHEN is_free THEN '' ELSE auto_target_state END AS target, count(*) AS found
             FROM (SELECT *, {IS_UNCLAIMED_SQL} OR current_state = '{STAGING_STATE}' AS is_free FROM {} WHERE uuid <> ALL($2::uuid[])) AS rest
             GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 5",
            self.table
        );
        let session = self.session;
        let rows = session
            .query_in_transaction(
                &select,
                &[(&states, Type::TEXT_ARRAY), (&but_uuids, Type::TEXT_ARRAY)],
            )
            .await?;
        let left = |row: &Row| {
            Ok(RemainingRows {
                state: session.get_column(row, "state")?,
                target: session.get_column(row, "target")?,
                rows: session.get_column(row, "found")?,
            })
        };
        rows.iter().map(left).collect()
    }
}
