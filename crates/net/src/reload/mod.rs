//! A value that is loaded from files, and reloaded when they change.

mod named_file;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::{blocking, clock};
pub use named_file::{
    BYTE_ORDER_MARK, FileError, NamedFile, content_lines, normalize_text, read_text,
};

/// The minimum interval between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type ParseFn<T> = dyn Fn(&[Vec<u8>]) -> Result<T, FileError> + Send + Sync;
/// Rejects a new value (the second argument) that is worse than the current one.
type ValidateUpdateFn<T> = fn(&T, &T) -> Result<(), FileError>;
/// Returns the value that grants nothing, if the error revokes what the files granted.
type RevokeFn<T> = dyn Fn(&FileError) -> Option<T> + Send + Sync;

/// A value built from the most recent valid contents of some files.
///
/// Changes are detected by comparing contents, not modification times. This also detects a swapped symlink, and a file
/// that is written twice within the resolution of its timestamp.
pub struct Reloadable<T> {
    /// What the files are for, as in "TLS files".
    what: &'static str,
    files: Vec<NamedFile>,
    make: Box<ParseFn<T>>,
    compare: ValidateUpdateFn<T>,
    revoke: Box<RevokeFn<T>>,
    state: Mutex<ReloadState<T>>,
    /// Held during a check, so that a hung disk blocks one thread instead of another one every second.
    looking: Mutex<()>,
}

struct ReloadState<T> {
    current: Arc<T>,
    /// The most recent valid contents of the files.
    contents: Arc<Vec<Vec<u8>>>,
    /// Whether `current` grants nothing, instead of being built from `contents`.
    is_revoked: bool,
    /// The files whose changes the most recent check could not apply.
    failed: Vec<PathBuf>,
    looked_at: Duration,
    /// The text of the most recent error; cleared when the files are valid again.
    complaint: Option<String>,
}

impl<T: Send + Sync + 'static> Reloadable<T> {
    /// Reads the files, and passes their contents to `make` in the same order. `what` describes the files in the log.
    ///
    /// # Errors
    /// If a file can't be read or used.
    pub fn load(
        what: &'static str,
        files: Vec<NamedFile>,
        make: impl Fn(&[Vec<u8>]) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, FileError> {
        Self::load_with_validator(what, files, make, |_, _| Ok(()))
    }

    /// Like `load`, but a reloaded value replaces the current one only if it passes `compare`.
    ///
    /// # Errors
    /// If a file can't be read or used.
    pub fn load_with_validator(
        what: &'static str,
        files: Vec<NamedFile>,
        make: impl Fn(&[Vec<u8>]) -> Result<T, FileError> + Send + Sync + 'static,
        compare: ValidateUpdateFn<T>,
    ) -> Result<Arc<Self>, FileError> {
        Self::load_revocable(what, files, make, compare, |_| None).map(|(loaded, _)| loaded)
    }

    /// Like `load_with_validator`, for files that grant access, so that deleting one revokes what it granted.
    ///
    /// An error for which `revoke` returns a value replaces the current value with that one, until the files are valid
    /// again. Two consecutive checks must find the error, because an editor removes or truncates a file while it saves.
    /// If the files already have such an error, it is returned with the revoked value.
    ///
    /// # Errors
    /// Any other problem with the files.
    pub fn load_revocable(
        what: &'static str,
        files: Vec<NamedFile>,
        make: impl Fn(&[Vec<u8>]) -> Result<T, FileError> + Send + Sync + 'static,
        compare: ValidateUpdateFn<T>,
        revoke: impl Fn(&FileError) -> Option<T> + Send + Sync + 'static,
    ) -> Result<(Arc<Self>, Option<FileError>), FileError> {
        let (value, contents, problem) = match build(&files, &make) {
            Ok((value, contents)) => (value, contents, None),
            Err(error) => match revoke(&error) {
                Some(nothing) => (nothing, Vec::new(), Some(error)),
                None => return Err(error),
            },
        };
        let failed = files.iter().filter(|_| problem.is_some());
        let state = ReloadState {
            current: Arc::new(value),
            contents: Arc::new(contents),
            is_revoked: problem.is_some(),
            failed: failed.map(|file| file.path.clone()).collect(),
            looked_at: clock::monotonic(),
            complaint: None,
        };
        let loaded = Self {
            what,
            files,
            make: Box::new(make),
            compare,
            revoke: Box::new(revoke),
            state: Mutex::new(state),
            looking: Mutex::new(()),
        };
        Ok((Arc::new(loaded), problem))
    }

    /// Returns the current value. If a check is due, the files are read first.
    pub async fn current(self: &Arc<Self>) -> Arc<T> {
        if self.take_due_check() {
            let this = self.clone();
            // A failed check changes nothing.
            let _ = blocking::run(move || this.try_refresh()).await;
        }
        self.cached()
    }

    /// Returns the current value. If a check is due, the files are read first, which blocks.
    pub fn current_blocking(&self) -> Arc<T> {
        if self.take_due_check() {
            self.try_refresh();
        }
        self.cached()
    }

    /// Returns the current value without checking the files.
    pub fn cached(&self) -> Arc<T> {
        self.state.lock().current.clone()
    }

    /// Each file in use, and whether the most recent check found a change in it that could not be applied.
    pub fn reload_failures(&self) -> Vec<(PathBuf, bool)> {
        let state = self.state.lock();
        let paths = self.files.iter().map(|file| &file.path);
        paths
            .map(|path| (path.clone(), state.failed.contains(path)))
            .collect()
    }

    fn take_due_check(&self) -> bool {
        let mut state = self.state.lock();
        let now = clock::monotonic();
        let due = now.saturating_sub(state.looked_at) >= CHECK_INTERVAL;
        if due {
            state.looked_at = now;
        }
        due
    }

    /// Reads the files, unless another thread is doing so.
    pub fn try_refresh(&self) {
        if let Some(_alone) = self.looking.try_lock() {
            self.refresh();
        }
    }

    /// Reloads the files on request, and logs any error even if it was logged before. Blocks.
    pub fn reload(&self) {
        let _alone = self.looking.lock();
        self.state.lock().complaint = None;
        self.refresh();
    }

    /// Rebuilds the value if the files have changed and are valid.
    fn refresh(&self) {
        let (used, is_revoked) = {
            let state = self.state.lock();
            (state.contents.clone(), state.is_revoked)
        };
        let files = self.files.iter().enumerate();
        let changed: Vec<PathBuf> = files
            .filter(|(at, file)| !file.read().is_ok_and(|found| used.get(*at) == Some(&found)))
            .map(|(_, file)| file.path.clone())
            .collect();
        let is_stale = is_revoked || !changed.is_empty();
        let made = is_stale.then(|| self.rebuild()).transpose();
        let mut state = self.state.lock();
        state.failed = if made.is_err() { changed } else { Vec::new() };
        match made {
            Ok(None) => state.complaint = None,
            Ok(Some((made, contents))) => {
                state.current = Arc::new(made);
                state.contents = Arc::new(contents);
                (state.is_revoked, state.complaint) = (false, None);
                let (what, files) = (self.what, self.joined_paths());
                tracing::info!(files, "reloaded {what}");
            }
            Err(error) => self.record_error(&mut state, &error),
        }
    }

    fn record_error(&self, state: &mut ReloadState<T>, error: &FileError) {
        let (what, complaint) = (self.what, Some(error.to_string()));
        let is_repeated = state.complaint == complaint;
        state.complaint = complaint;
        match (self.revoke)(error) {
            Some(nothing) if is_repeated && !state.is_revoked => {
                (state.current, state.is_revoked) = (Arc::new(nothing), true);
                tracing::warn!(%error, "revoked {what}; the file grants nothing until it is valid again");
            }
            None if !is_repeated => {
                tracing::warn!(%error, "cannot reload {what}; the previous version remains in use");
            }
            _ => {}
        }
    }

    fn rebuild(&self) -> Result<(T, Vec<Vec<u8>>), FileError> {
        let (value, contents) = build(&self.files, &*self.make)?;
        (self.compare)(&self.cached(), &value)?;
        Ok((value, contents))
    }

    fn joined_paths(&self) -> String {
        let names = self
            .files
            .iter()
            .map(|file| file.path.display().to_string());
        names.collect::<Vec<_>>().join(", ")
    }
}

/// Builds a value, and returns it with the contents of the files.
fn build<T>(
    files: &[NamedFile],
    make: impl Fn(&[Vec<u8>]) -> Result<T, FileError>,
) -> Result<(T, Vec<Vec<u8>>), FileError> {
    let contents: Result<Vec<_>, _> = files.iter().map(NamedFile::read).collect();
    let contents = contents?;
    Ok((make(&contents)?, contents))
}
