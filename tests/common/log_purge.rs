//! Observes log purges in the log's files, since no metric reports them.

use std::path::Path;

use corndogs_log::{LogRecord, RecordReader, list_segments};

use super::wait_until;

/// Waits until a running node has purged its log beyond this index.
pub async fn wait_for_purge(data_dir: &Path, index: u64) {
    wait_until("a purge of the log", async || {
        let segments = list_segments(&data_dir.join("group-0/log")).ok()?;
        // Each segment begins with the state that the earlier ones left.
        let records = RecordReader::open(&segments.last()?.1).ok()?;
        let mut purged = records.filter_map(|record| match record {
            Ok(LogRecord::PurgeUpTo(entry)) => Some(entry),
            Ok(LogRecord::State(state)) => state.purged,
            _ => None,
        });
        purged.any(|entry| entry.index > index).then_some(())
    })
    .await;
}
