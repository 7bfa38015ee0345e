//! Warnings that belong to no client, such as those of tests and of tasks that are not submitted yet.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

const MAX_WARNINGS: usize = 1000;

/// Logs each text once per process.
pub fn warn_once(warning: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < MAX_WARNINGS && !logged.contains(warning) {
        logged.insert(warning.to_owned());
        tracing::warn!("{warning}");
    }
}
