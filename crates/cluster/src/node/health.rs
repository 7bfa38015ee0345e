//! The node's health: whether it may serve requests, and if not, why.

use tokio::sync::watch;

/// What the node can do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// The node is opening its files or replaying its log.
    Starting(String),
    /// The node serves reads and accepts writes.
    Ready,
    /// Like `Ready`, but the disk is almost full, so writes that need more space are rejected.
    Tight(String),
    /// The node serves reads, but rejects writes until disk space is available again.
    ReadOnly(String),
    /// The node serves reads, but rejects writes, because no majority is storing the leader's entries.
    CannotCommit,
    /// The node is isolated: it has known no leader with a quorum for a while.
    Cut(String),
    /// An operation on the node's disk is not completing.
    Stalled(String),
    /// The node's state differs from that of the other nodes.
    Diverged(String),
    /// The node is shutting down gracefully: it finishes requests in flight and accepts no new ones.
    Draining,
    /// The node can no longer trust or write its state. The process exits, and a restart repairs it.
    Failed(String),
}

impl Health {
    /// Why writes that need more space, such as submits, are currently rejected; `None` if they are accepted.
    pub fn growth_rejection(&self) -> Option<String> {
        match self {
            Self::Tight(why) => Some(why.clone()),
            _ => self.write_rejection(),
        }
    }

    /// Why all writes are currently rejected; `None` if some are accepted.
    pub fn write_rejection(&self) -> Option<String> {
        match self {
            Self::Ready | Self::Tight(_) => None,
            Self::ReadOnly(why) => Some(why.clone()),
            Self::CannotCommit => Some("the leader cannot commit writes, because no majority of the nodes is storing its log entries; see `corndogs cluster status`".into()),
            _ => self.read_rejection(),
        }
    }

    /// Why reads are currently rejected; `None` if they are served.
    pub fn read_rejection(&self) -> Option<String> {
        match self {
            Self::Ready | Self::Tight(_) | Self::ReadOnly(_) | Self::CannotCommit => None,
            Self::Starting(what) => Some(format!("the node is starting: {what}")),
            Self::Cut(why) | Self::Stalled(why) | Self::Diverged(why) => Some(why.clone()),
            Self::Draining => Some("the node is shutting down".into()),
            Self::Failed(why) => Some(format!("the node has failed and is stopping: {why}")),
        }
    }
}

/// Holds the node's health, and notifies subscribers of changes.
#[derive(Debug)]
pub struct HealthState {
    health: watch::Sender<Health>,
}

impl Default for HealthState {
    fn default() -> Self {
        let health = Health::Starting("opening the data directory".into());
        Self {
            health: watch::Sender::new(health),
        }
    }
}

impl HealthState {
    /// The current health.
    pub fn get(&self) -> Health {
        self.health.borrow().clone()
    }

    /// Whether reads and writes are accepted, possibly except writes that need more space. Doesn't clone the health.
    pub fn is_ready(&self) -> bool {
        matches!(*self.health.borrow(), Health::Ready | Health::Tight(_))
    }

    /// Whether all reads and writes are accepted. Doesn't clone the health.
    pub fn accepts_all_writes(&self) -> bool {
        *self.health.borrow() == Health::Ready
    }

    /// Updates the health after a change in free disk space. Does nothing while the node is unavailable for another
    /// reason. Returns whether the health changed; different numbers in the reason don't count as a change.
    pub fn set_disk_health(&self, to: Health) -> bool {
        self.health.send_if_modified(|health| {
            let is_about_room = |health: &Health| {
                matches!(
                    health,
                    Health::Ready | Health::Tight(_) | Health::ReadOnly(_)
                )
            };
            let is_same = std::mem::discriminant(health) == std::mem::discriminant(&to);
            let changes = is_about_room(health) && !is_same;
            if is_about_room(health) {
                *health = to;
            }
            changes
        })
    }

    /// Begins or ends a disk stall. Afterwards the node returns to `Starting`, because it must catch up before it serves.
    pub fn set_stalled(&self, why: Option<String>) {
        if let Some(why) = why {
            return self.set(Health::Stalled(why));
        }
        self.health.send_if_modified(|health| {
            let was_stalled = matches!(health, Health::Stalled(_));
            if was_stalled {
                *health = Health::Starting("catching up after a disk stall".into());
            }
            was_stalled
        });
    }

    /// Waits until the node has failed permanently, and returns the reason.
    pub async fn wait_for_failure(&self) -> String {
        let mut changes = self.subscribe();
        let failed = changes.wait_for(|health| matches!(health, Health::Failed(_)));
        match failed.await.as_deref() {
            Ok(Health::Failed(why)) => why.clone(),
            // `self` holds the sender, so only a failure ends the wait.
            _ => std::future::pending().await,
        }
    }

    /// Subscribes to changes.
    pub fn subscribe(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }

    /// Called when the node's state matches the others' again. A diverged node returns to `Starting`. Returns whether
    /// it was diverged.
    pub fn clear_diverged(&self) -> bool {
        self.health.send_if_modified(|health| {
            let was_apart = matches!(health, Health::Diverged(_));
            if was_apart {
                *health = Health::Starting("its state matches the other nodes again".into());
            }
            was_apart
        })
    }

    /// Changes the health, with exceptions: `Failed` stays until a restart, `Draining` changes only
    /// to `Failed`, and `Diverged` only to `Draining` or `Failed`, or by [`Self::clear_diverged`].
    /// `Stalled` changes only to one of these three, or by [`Self::set_stalled`].
    pub fn set(&self, to: Health) {
        self.health.send_if_modified(|health| {
            let stays = match health {
                Health::Failed(_) => true,
                Health::Draining => !matches!(to, Health::Failed(_)),
                Health::Diverged(_) => {
                    !matches!(
                        to,
                        Health::Failed(_) | Health::Draining | Health::Diverged(_)
                    ) || *health == to
                }
                Health::Stalled(_) => !matches!(
                    to,
                    Health::Failed(_) | Health::Draining | Health::Diverged(_)
                ),
                _ => *health == to,
            };
            if !stays {
                *health = to;
            }
            !stays
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_apart_serves_nothing_until_it_is_the_others_again() {
        let board = HealthState::default();
        board.set(Health::Diverged("node 3 differs".into()));
        for to in [
            Health::Ready,
            Health::Starting("replay".into()),
            Health::Cut("no leader".into()),
            Health::ReadOnly("disk full".into()),
        ] {
            board.set(to);
            assert_eq!(board.get().read_rejection(), Some("node 3 differs".into()));
        }
        assert!(board.clear_diverged());
        assert!(matches!(board.get(), Health::Starting(_)));
        assert!(!board.clear_diverged());
        board.set(Health::Diverged("again".into()));
        board.set(Health::Draining);
        assert!(!board.clear_diverged());
        assert_eq!(board.get(), Health::Draining);
    }

    #[test]
    fn room_says_nothing_about_other_trouble() {
        let board = HealthState::default();
        let tight = || Health::Tight("12 MiB free".into());
        assert!(!board.set_disk_health(tight()));
        board.set(Health::Ready);
        assert!(board.set_disk_health(tight()));
        assert!(!board.set_disk_health(Health::Tight("11 MiB free".into())));
        assert!(board.is_ready() && !board.accepts_all_writes());
        assert_eq!(board.get().write_rejection(), None);
        assert_eq!(board.get().growth_rejection(), Some("11 MiB free".into()));
        assert!(board.set_disk_health(Health::ReadOnly("2 MiB free".into())));
        assert!(!board.is_ready());
        board.set(Health::Cut("no leader".into()));
        assert!(!board.set_disk_health(Health::Ready));
        assert_eq!(board.get(), Health::Cut("no leader".into()));
    }

    #[test]
    fn a_failure_stays() {
        let board = HealthState::default();
        assert!(board.get().read_rejection().is_some());
        board.set(Health::Ready);
        assert!(board.is_ready());
        board.set(Health::ReadOnly("disk full".into()));
        assert_eq!(board.get().write_rejection(), Some("disk full".into()));
        assert_eq!(board.get().read_rejection(), None);
        board.set(Health::Draining);
        board.set(Health::Ready);
        assert_eq!(board.get(), Health::Draining);
        board.set(Health::Failed("fsync".into()));
        board.set(Health::Ready);
        assert!(
            board
                .get()
                .write_rejection()
                .is_some_and(|why| why.contains("fsync"))
        );
    }
}
