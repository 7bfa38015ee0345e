//! The caller's roles, so that a missing one is reported before the first change.

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::client::{ClientFlags, ClusterService};
use crate::proto::cluster::{Grant, WhoAmIRequest};

/// A role, followed by the roles that include it, as `WhoAmI` names them.
pub const READ: &[&str] = &["read", "look", "operate", "admin"];
pub const OPERATE: &[&str] = &["operate", "admin"];

/// Whether a name, or a prefix with `*`, matches a queue, or else all queues.
fn matches(pattern: &str, queue: Option<&str>) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => queue.unwrap_or_default().starts_with(prefix),
        None => queue == Some(pattern),
    }
}

/// Whether patterns match all of these queues. No pattern matches everything, and no queue means all queues.
pub fn covers(patterns: &[String], queues: &[String]) -> bool {
    let is_covered = |queue| patterns.iter().any(|pattern| matches(pattern, queue));
    patterns.is_empty()
        || match queues {
            [] => is_covered(None),
            _ => queues.iter().all(|queue| is_covered(Some(queue))),
        }
}

pub struct Permissions(Vec<Grant>);

impl Permissions {
    pub async fn fetch(client: &ClientFlags) -> Result<Self, CommandError> {
        let caller = client.read(WhoAmIRequest {}, ClusterService::who_am_i);
        Ok(Self(caller.await?.grants))
    }

    pub fn reads_everything(&self) -> bool {
        self.has(READ, None)
    }

    pub fn reads(&self, queue: &str) -> bool {
        self.has(READ, Some(queue))
    }

    /// Whether the caller has one of the roles on a queue, or else on all queues.
    fn has(&self, roles: &[&str], queue: Option<&str>) -> bool {
        let grants = self.0.iter();
        let grants = grants.filter(|grant| grant.roles.iter().any(|role| roles.contains(&&**role)));
        let mut patterns = grants.flat_map(|grant| &grant.queues);
        patterns.any(|pattern| matches(pattern, queue))
    }

    /// Whether `--prune` concerns an object that needs a role on these queues. A caller who can change nothing is a
    /// reviewer, and sees all that it can read.
    pub fn may_prune(&self, queues: &[String]) -> bool {
        let mut roles = self.0.iter().flat_map(|grant| &grant.roles);
        !roles.any(|role| OPERATE.contains(&&**role)) || self.require(OPERATE, "", queues).is_ok()
    }

    /// Fails unless the caller has one of the roles on the queues of an object. An empty list means all queues.
    pub fn require(
        &self,
        roles: &[&str],
        object: &str,
        queues: &[String],
    ) -> Result<(), CommandError> {
        let place = match queues.iter().find(|queue| !self.has(roles, Some(queue))) {
            Some(queue) => format!("the queue {}", escape_name(queue)),
            None if queues.is_empty() && !self.has(roles, None) => "all queues".to_owned(),
            None => return Ok(()),
        };
        let alternative = match roles {
            READ => ", or with the role operate to apply the file",
            _ => "",
        };
        Err(CommandError::Failed(format!(
            "{object} requires the role {} on {place}; nothing was done\nhint: use a token with that role{alternative}",
            roles[0]
        )))
    }
}
