//! Checks that the chat receives each acknowledged message once, and in the order of sending.

use std::collections::{BTreeMap, BTreeSet};

use crate::world::with_world;

/// The messages of the chat, by name.
#[derive(Default)]
pub struct MessageHistory {
    /// When each send began, and when it was acknowledged. Sends that had no effect are removed.
    pub sent: BTreeMap<String, (u64, Option<u64>)>,
    /// By the number of the chat's task, and the turn within that task.
    pub received: BTreeMap<(u64, u64), String>,
}

impl MessageHistory {
    /// An acknowledged message that was not received.
    pub fn unread(&self) -> Option<&String> {
        let received: BTreeSet<_> = self.received.values().collect();
        let acknowledged = self.sent.iter().filter(|(_, (_, end))| end.is_some());
        acknowledged
            .map(|(name, _)| name)
            .find(|name| !received.contains(name))
    }

    pub fn check(&self) {
        if let Some((name, problem)) = self.find_violation() {
            with_world(|world| world.record_violation(format!("message {name} {problem}")));
        }
    }

    fn find_violation(&self) -> Option<(&String, &str)> {
        let (mut seen, mut latest_start_ms) = (BTreeSet::new(), 0);
        for name in self.received.values() {
            let Some((start_ms, end_ms)) = self.sent.get(name) else {
                return Some((name, "was received, but never sent"));
            };
            if !seen.insert(name) {
                return Some((name, "was received twice"));
            }
            if end_ms.is_some_and(|end_ms| end_ms < latest_start_ms) {
                return Some((name, "was received after a later one"));
            }
            latest_start_ms = latest_start_ms.max(*start_ms);
        }
        Some((self.unread()?, "was acknowledged, but never received"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_reordered_and_invented_messages_are_found() {
        for received in ["ab", "a", "abb", "ba", "abc"] {
            let turns = (0..).map(|turn| (0, turn));
            let history = MessageHistory {
                sent: [("a".into(), (1, Some(2))), ("b".into(), (3, Some(4)))].into(),
                received: turns.zip(received.chars().map(String::from)).collect(),
            };
            assert_eq!(history.find_violation().is_none(), received == "ab");
        }
    }
}
