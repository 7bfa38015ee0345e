//! Rejects features that an older binary would silently ignore, until the cluster version shows that all members
//! support them.

use crate::node::{Node, NodeError};
use crate::proto::durable::{Command, command::Kind};
use crate::store::rows::group_key;
use corndogs_protocol::queue_settings::SCALARS;
use corndogs_protocol::version::{self, Gate};

impl Node {
    /// Whether the cluster's version has this behaviour.
    pub fn has(&self, gate: Gate) -> bool {
        gate.is_in(self.version())
    }

    /// Gives an update the priority that it should keep, as long as the cluster's version would reset it.
    pub fn supply_kept_priority(&self, kind: &mut Kind) {
        if let Kind::Update(update) = kind
            && update.keeps_priority
            && !self.has(version::KEPT_FIELDS)
            && let Some(target) = &update.target
            && let Ok(uuid) = uuid::Uuid::from_slice(&target.uuid)
            && let Ok(Some(task)) = self.read_local(|view| view.live(uuid))
        {
            update.priority = task.priority;
        }
    }

    /// Rejects commands that some members may not support.
    pub(in crate::node) fn check_version(&self, commands: &[Command]) -> Result<(), NodeError> {
        let kinds = commands.iter().flat_map(|command| &command.kind);
        let mut required = kinds.filter_map(requirement);
        let Some((feature, Gate { since })) = required.find(|(_, gate)| !self.has(*gate)) else {
            return Ok(());
        };
        Err(match self.health.get().read_rejection() {
            // A node that serves no reads may not know the cluster's version, so the client should try another one.
            Some(why) => NodeError::Unavailable(why),
            None => NodeError::TooEarly(format!(
                "{feature} requires cluster version {since}; finish the upgrade of all nodes and retry"
            )),
        })
    }
}

/// The newest feature that a command uses, and its gate.
fn requirement(kind: &Kind) -> Option<(&'static str, Gate)> {
    let is_missing = |key: &String| group_key::for_display(key) != *key;
    let missing_key = (
        "the key of tasks without a key",
        version::SHARED_MISSING_KEYS,
    );
    match kind {
        Kind::EraseErrors(_) => Some((
            "the logs are deleted, but erasing the tasks' errors",
            version::ERROR_DELETION,
        )),
        Kind::SetLimit(set) if !set.stage.is_empty() => {
            Some(("a limit with a stage", version::STAGE_LIMITS))
        }
        Kind::SetLimit(set) => {
            let mut keys = set.amounts.keys().chain(set.tiers.keys());
            keys.any(is_missing).then_some(missing_key)
        }
        Kind::PauseLimit(pause) => is_missing(&pause.key).then_some(missing_key),
        Kind::SetQueue(set) if set.stage.is_some() => Some(("stage", version::STAGE_SETTINGS)),
        Kind::SetQueue(set) => SCALARS
            .iter()
            .filter(|setting| setting.command.get(set).unwrap_or(0) != 0)
            .map(|setting| (setting.name, setting.gate))
            .max_by_key(|(_, gate)| gate.since),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::durable::SetQueue;

    #[test]
    fn stage_settings_require_their_version() {
        let set = SetQueue {
            stage: Some(Default::default()),
            ..SetQueue::default()
        };
        let required = requirement(&Kind::SetQueue(set));
        assert_eq!(required.map(|(_, gate)| gate.since), Some(11));
    }

    #[test]
    fn limit_requires_version_11_only_with_a_stage() {
        let required = |stage: &str| {
            let set = crate::proto::durable::SetLimit {
                stage: stage.into(),
                ..Default::default()
            };
            requirement(&Kind::SetLimit(set)).map(|(_, gate)| gate.since)
        };
        assert_eq!([required(""), required("paid")], [None, Some(11)]);
    }

    #[test]
    fn queue_setting_requires_its_version_unless_it_has_its_default() {
        for setting in SCALARS {
            let required = |value| {
                let mut set = SetQueue::default();
                setting.command.set(&mut set, Some(value));
                requirement(&Kind::SetQueue(set)).map(|(name, gate)| (name, gate.since))
            };
            assert_eq!(required(0), None);
            assert_eq!(required(1), Some((setting.name, setting.gate.since)));
        }
    }
}
