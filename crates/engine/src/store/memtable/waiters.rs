//! Lets callers wait until a response is stored under an idempotency key, or until a task ends or dies.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use tokio::sync::watch;

/// The waiters, by idempotency key or uuid. Costs nothing while there are none.
#[derive(Debug)]
pub struct Waiters<K> {
    keys: BTreeMap<K, watch::Sender<bool>>,
    /// At this many keys, those that no longer have waiters are removed.
    bound: usize,
}

impl<K> Default for Waiters<K> {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            bound: 0,
        }
    }
}

impl<K: Ord> Waiters<K> {
    /// Starts waiting for the next notification of a key.
    pub fn subscribe(&mut self, key: K) -> Waiter {
        if self.keys.len() >= self.bound {
            self.keys.retain(|_, told| !told.is_closed());
            self.bound = 2 * (self.keys.len() + 1);
        }
        let told = self.keys.entry(key).or_default();
        Waiter(told.subscribe())
    }

    /// Whether a key may have waiters.
    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.keys.contains_key(key)
    }

    /// Whether any key has a waiter. Removes abandoned keys as it searches, so the amortized cost is constant.
    pub fn has_any(&mut self) -> bool {
        while let Some(first) = self.keys.first_entry() {
            if !first.get().is_closed() {
                return true;
            }
            first.remove();
        }
        false
    }

    /// Wakes all waiters of a key.
    pub fn notify<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        if let Some(told) = self.keys.remove(key) {
            told.send_replace(true);
        }
    }
}

/// A subscription to one key.
#[derive(Debug)]
pub struct Waiter(watch::Receiver<bool>);

impl From<Waiter> for Vec<Waiter> {
    fn from(waiter: Waiter) -> Self {
        vec![waiter]
    }
}

impl Waiter {
    /// Returns once the key is notified. Never returns if the state is replaced first.
    pub async fn notified(self) {
        if !self.notified_or_closed().await {
            std::future::pending().await
        }
    }

    /// Returns true once the key is notified, or false if the state is replaced first, in which case the outcome is
    /// unknown.
    pub async fn notified_or_closed(mut self) -> bool {
        self.0.wait_for(|told| *told).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::store::rows::Name;

    #[test]
    fn all_that_wait_for_a_key_are_told_and_no_others() {
        let mut awaited = Waiters::<Name>::default();
        let waits = ["a", "a", "b"].map(|key| awaited.subscribe(key.into()));
        awaited.notify("a");
        awaited.notify("c");
        let [one, two, other] = waits.map(|wait| wait.notified().now_or_never());
        assert_eq!((one, two, other), (Some(()), Some(()), None));
    }

    #[test]
    fn a_state_that_is_gone_has_told_nothing() {
        let mut awaited = Waiters::<Name>::default();
        let wait = awaited.subscribe("a".into());
        drop(awaited);
        assert_eq!(wait.notified().now_or_never(), None);
    }

    #[test]
    fn keys_that_nobody_waits_for_any_more_are_forgotten() {
        let mut awaited = Waiters::<Name>::default();
        let kept: Vec<Waiter> = (0..10)
            .map(|key| awaited.subscribe(format!("{key}").into()))
            .collect();
        for key in 10..1000 {
            drop(awaited.subscribe(format!("{key}").into()));
        }
        assert!(awaited.keys.len() <= 2 * (kept.len() + 1));
        assert!(kept.iter().all(|wait| wait.0.has_changed().is_ok()));
    }

    #[test]
    fn abandoned_and_notified_keys_do_not_count_as_waiters() {
        let mut awaited = Waiters::<Name>::default();
        drop(awaited.subscribe("a".into()));
        let _waiter = awaited.subscribe("b".into());
        assert!(awaited.has_any());
        drop(awaited.subscribe("c".into()));
        awaited.notify("b");
        assert!(!awaited.has_any());
    }
}
