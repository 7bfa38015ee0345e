//! The main loop of the relay and the import. It repeats the steps of a transfer until it finishes or a signal arrives,
//! and retries during outages of the database and the server.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use corndogs_clock::clock;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_console::stop_signal::StopListener;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::peer_error::{Peer, PeerError};
use super::session::Session;
use super::settings::DatabaseConfig;
use super::submitter::{ServerConnection, Submitter};

/// The interval at which a table is polled, and at which an unreachable peer is retried.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the current step may continue after a signal. Abandoning a step is safe.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// The work that the loop repeats: a relay or an import.
pub trait Transfer {
    /// Prepares a new connection. Fails if a table or a privilege is missing.
    async fn prepare(&mut self, session: &Session) -> Result<(), PeerError>;

    /// Runs before each step, even while the server is unreachable.
    async fn before_step(&mut self, _: &Session) -> Result<(), PeerError> {
        Ok(())
    }

    /// Transfers one batch.
    async fn step(
        &mut self,
        session: &Session,
        sender: &mut Submitter,
    ) -> Result<NextStep, PeerError>;
}

/// The loop's next action after a step.
pub enum NextStep {
    AtOnce,
    /// Pause. A notification ends the pause, but not before `at_least` has passed.
    Rest {
        at_least: Duration,
    },
    Done,
}

/// The last known status of a peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PeerStatus {
    #[default]
    Untried,
    Answers,
    /// The peer is unreachable. Contains the error that was logged.
    Away(String),
}

/// The statuses of both peers, indexed by `Peer`.
pub type PeerStatuses = Arc<Mutex<[PeerStatus; 2]>>;

pub struct TransferLoop {
    database: DatabaseConfig,
    session: Option<Session>,
    sender: Submitter,
    woken: Arc<Notify>,
    pub contacts: PeerStatuses,
    /// Whether both peers have responded at least once. After that, no error ends the transfer.
    has_begun: bool,
}

impl TransferLoop {
    pub fn new(database: DatabaseConfig, server: ServerConnection) -> Self {
        Self {
            database,
            session: None,
            sender: Submitter::new(server),
            woken: Arc::default(),
            contacts: PeerStatuses::default(),
            has_begun: false,
        }
    }

    /// Returns true if the transfer finished, and false if a signal stopped it.
    pub async fn run(mut self, work: &mut impl Transfer) -> Result<bool, CommandError> {
        let mut stop = StopListener::listen()?;
        loop {
            let next = {
                let mut step = pin!(self.connect_and_step(work));
                tokio::select! {
                    next = &mut step => next,
                    () = stop.recv() => {
                        _ = timeout(SHUTDOWN_GRACE, step).await;
                        return Ok(false);
                    }
                }
            };
            let at_least = match next {
                Ok(NextStep::AtOnce) => continue,
                Ok(NextStep::Rest { at_least }) => at_least,
                Ok(NextStep::Done) => return Ok(true),
                Err(trouble) if trouble.is_lasting && !self.has_begun => return Err(trouble.into()),
                Err(trouble) => {
                    self.mark_unreachable(trouble);
                    POLL_INTERVAL
                }
            };
            tokio::select! {
                () = self.wait_for_work(at_least) => {}
                () = stop.recv() => return Ok(false),
            }
        }
    }

    async fn connect_and_step(&mut self, work: &mut impl Transfer) -> Result<NextStep, PeerError> {
        let session = match self.session.take() {
            Some(session) => session,
            None => {
                let session =
                    Session::open(&self.database, self.sender.deadline, self.woken.clone()).await?;
                work.prepare(&session).await?;
                session
            }
        };
        let next = self.step_in_session(&session, work).await;
        // After a database error, the session's state is unknown, so the session is discarded.
        if !next
            .as_ref()
            .is_err_and(|trouble| trouble.peer == Peer::Postgres)
        {
            self.session = Some(session);
            self.mark_reachable(Peer::Postgres, &self.database.display_name());
        }
        next
    }

    async fn step_in_session(
        &mut self,
        session: &Session,
        work: &mut impl Transfer,
    ) -> Result<NextStep, PeerError> {
        work.before_step(session).await?;
        // Don't touch any row while the server is unreachable.
        if self.contacts.lock()[Peer::Corndogs as usize] != PeerStatus::Answers {
            self.sender.probe_server().await?;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            print_note(&format!(
                "moving rows from {} to {}",
                self.database.display_name(),
                self.sender.target
            ));
        }
        let next = work.step(session, &mut self.sender).await?;
        self.mark_reachable(Peer::Corndogs, &self.sender.target);
        self.sender.check_retentions().await;
        Ok(next)
    }

    async fn wait_for_work(&self, at_least: Duration) {
        let now = clock::monotonic();
        let until_try = self
            .sender
            .full
            .next_retry_at()
            .map(|at| at.saturating_sub(now));
        let at_most = until_try.map_or(POLL_INTERVAL, |time| time.min(POLL_INTERVAL));
        if !at_least.is_zero() {
            sleep(at_least.min(POLL_INTERVAL)).await;
        }
        _ = timeout(at_most.saturating_sub(at_least), self.woken.notified()).await;
    }

    /// Logs the error once, and again only if it changes.
    fn mark_unreachable(&self, trouble: PeerError) {
        let contact = PeerStatus::Away(trouble.why.clone());
        let before = std::mem::replace(
            &mut self.contacts.lock()[trouble.peer as usize],
            contact.clone(),
        );
        if before != contact {
            print_note(&format!("{}; retrying every second", trouble.why));
        }
    }

    fn mark_reachable(&self, peer: Peer, name: &str) {
        let before = std::mem::replace(
            &mut self.contacts.lock()[peer as usize],
            PeerStatus::Answers,
        );
        if let PeerStatus::Away(_) = before {
            print_note(&format!("{name} is available again"));
        }
    }
}
