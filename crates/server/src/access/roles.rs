//! Roles, and the queues that they are granted on.

use std::fmt;

use serde::Deserialize;

/// A set of operations that a caller is allowed to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Submits tasks.
    Submit,
    /// Claims and finishes tasks.
    Work,
    /// Reads tasks, statistics and settings; includes `Monitor`.
    #[serde(alias = "look")]
    Read,
    /// Runs bulk operations, and changes queues and schedules; includes the three roles above.
    Operate,
    /// Changes the cluster and takes backups; includes all other roles.
    Admin,
    /// Reads statistics, settings and incidents, but no task's content.
    Monitor,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] = [
        Self::Submit,
        Self::Work,
        Self::Read,
        Self::Operate,
        Self::Admin,
        Self::Monitor,
    ];

    /// The role's name in the access file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Submit => "submit",
            Self::Work => "work",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Admin => "admin",
            Self::Monitor => "monitor",
        }
    }

    /// The role's name in `WhoAmI` responses, where released programs expect `look` for `read`.
    pub fn protocol_name(self) -> &'static str {
        match self {
            Self::Read => "look",
            role => role.name(),
        }
    }

    /// Whether this role implies the other one.
    fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Operate => other != Self::Admin,
            Self::Read => matches!(other, Self::Read | Self::Monitor),
            _ => self == other,
        }
    }
}

/// The problem with a string that looks like a pattern in an unsupported syntax, and would be treated as a literal
/// queue name.
pub fn unsupported_pattern_reason(text: &str) -> Option<&'static str> {
    let name = text.strip_suffix('*').unwrap_or(text);
    let is_list = text.contains([',', '|', '{', '}']);
    let is_regular = text.starts_with('^') || text.ends_with('$');
    if text.is_empty() || text.trim() != text || text.chars().any(char::is_control) {
        Some("must not be empty, start or end with whitespace, or contain control characters")
    } else if text.starts_with('!') {
        Some("exclusion patterns are not supported; list the allowed queues instead")
    } else if is_list {
        Some("looks like a list; write each queue as a separate string")
    } else if name.contains('*') || text.contains(['?', '[', ']', '\\']) || is_regular {
        Some("unsupported pattern; the only wildcard is a trailing *")
    } else {
        None
    }
}

/// A pattern for queue names: `mail` matches only that queue, `mail-*` all queues whose names start with `mail-`, and
/// `*` all queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueuePattern {
    One(String),
    Beginning(String),
}

impl QueuePattern {
    pub fn parse(text: &str) -> Self {
        match text.strip_suffix('*') {
            Some(prefix) => Self::Beginning(prefix.to_owned()),
            None => Self::One(text.to_owned()),
        }
    }

    fn matches(&self, queue: &str) -> bool {
        match self {
            Self::One(name) => name == queue,
            Self::Beginning(prefix) => queue.starts_with(prefix.as_str()),
        }
    }

    fn matches_all(&self) -> bool {
        matches!(self, Self::Beginning(prefix) if prefix.is_empty())
    }
}

impl fmt::Display for QueuePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(name) => f.write_str(name),
            Self::Beginning(prefix) => write!(f, "{prefix}*"),
        }
    }
}

/// Roles on queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub roles: Vec<Role>,
    pub queues: Vec<QueuePattern>,
    /// Excluded queues, which a file for an earlier version may specify as `!mail`.
    pub except: Vec<QueuePattern>,
}

impl Grant {
    pub fn covers(&self, on: RoleScope) -> bool {
        match on {
            RoleScope::Queue(queue) => {
                let has = |queues: &QueuePattern| queues.matches(queue);
                self.queues.iter().any(has) && !self.except.iter().any(has)
            }
            RoleScope::AllQueues => {
                self.queues.iter().any(QueuePattern::matches_all) && self.except.is_empty()
            }
            RoleScope::AnyQueue => true,
        }
    }

    /// Whether it grants one of the roles.
    pub fn has_any_role(&self, any_of: &[Role]) -> bool {
        let mut given = self.roles.iter();
        given.any(|given| any_of.iter().any(|role| given.includes(*role)))
    }
}

/// The scope in which a role is required.
#[derive(Clone, Copy, Debug)]
pub enum RoleScope<'a> {
    /// On this queue.
    Queue(&'a str),
    /// On all queues.
    AllQueues,
    /// On any queue: the response contains only what the caller may see.
    AnyQueue,
}
