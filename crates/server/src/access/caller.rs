//! The identity and permissions of a caller.

use std::sync::Arc;
use std::time::Duration;

use super::caller_limits::CallerLimits;
use super::error::AccessDenied;
use super::jwt::Claims;
use super::roles::{Grant, QueuePattern, Role, RoleScope};
use crate::proto::durable;

/// Joins the names of the callers whose roles a JWT combines.
pub const NAME_SEPARATOR: &str = " + ";

/// A user or service, independent of the credential that it presents. Limits, idempotency keys and worker sessions are
/// scoped to its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Its name in the access file; for an anonymous caller, the error to return when it lacks a role.
    name: Result<String, AccessDenied>,
    /// The subject of its JWT.
    subject: Option<String>,
    grants: Vec<Grant>,
    /// The callers whose roles it combines; empty unless its JWT matches several.
    parts: Vec<Arc<Caller>>,
    /// Its resource limits on a node.
    pub limits: CallerLimits,
    /// When its credential expires, on the monotonic clock.
    pub expires_at: Option<Duration>,
    /// Whether it has every permission; cached so that checks can skip the grants.
    is_unrestricted: bool,
}

impl Caller {
    pub(super) fn new(
        name: Result<String, AccessDenied>,
        grants: Vec<Grant>,
        limits: CallerLimits,
    ) -> Self {
        let caller = Self {
            name,
            subject: None,
            grants,
            parts: Vec::new(),
            limits,
            expires_at: None,
            is_unrestricted: false,
        };
        Self {
            is_unrestricted: caller.has_role(&[Role::Admin], RoleScope::AllQueues),
            ..caller
        }
    }

    /// A caller with every permission.
    pub fn unrestricted() -> Self {
        let everywhere = Grant {
            roles: vec![Role::Admin],
            queues: vec![QueuePattern::parse("*")],
            except: Vec::new(),
        };
        Self::new(
            Err(AccessDenied::NoToken),
            vec![everywhere],
            CallerLimits::default(),
        )
    }

    /// The bearer of a JWT that matches these callers. It has all their roles, and the first one's limits. Its name
    /// lists them all, so that only bearers with the same roles share idempotency keys and worker sessions.
    pub(super) fn for_jwt(matching: Vec<Arc<Self>>, claims: &Claims) -> Option<Self> {
        let mut caller = Self::clone(matching.first()?);
        if matching.len() > 1 {
            let names: Vec<_> = matching.iter().filter_map(|part| part.name()).collect();
            let grants = matching.iter().flat_map(|part| part.grants.clone());
            caller = Self::new(
                Ok(names.join(NAME_SEPARATOR)),
                grants.collect(),
                caller.limits,
            );
            caller.parts = matching;
        }
        caller.subject = Some(claims.subject().to_owned());
        caller.expires_at = Some(claims.expires_at);
        Some(caller)
    }

    /// The name under which the access file grants it one of the roles on all queues.
    pub fn name_with_role(&self, any_of: &[Role]) -> Option<&str> {
        let mut parts = self.parts.iter();
        let part = parts.find(|part| part.has_role(any_of, RoleScope::AllQueues));
        part.map_or(self, Arc::as_ref).name()
    }

    /// Its name in the access file; `None` for an anonymous caller.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref().ok()
    }

    /// Its name, followed by the subject of its JWT if it has one.
    pub fn full_name(&self) -> Option<String> {
        let name = self.name()?;
        Some(match &self.subject {
            Some(subject) => format!("{name} ({subject})"),
            None => name.to_owned(),
        })
    }

    /// Its grants: the roles and the queue patterns that they apply to, as written in the access file.
    pub fn grants(&self) -> impl Iterator<Item = (&[Role], Vec<String>)> {
        self.grants.iter().map(|grant| {
            let queues = grant.queues.iter().map(QueuePattern::to_string);
            (&*grant.roles, queues.collect())
        })
    }

    /// The queues on which it has one of the roles, in the form stored in commands.
    pub fn queues_with_role(&self, any_of: &[Role]) -> Vec<durable::Queues> {
        let texts = |queues: &[QueuePattern]| queues.iter().map(QueuePattern::to_string).collect();
        let given = self
            .grants
            .iter()
            .filter(|grant| grant.has_any_role(any_of));
        let queues = given.map(|grant| durable::Queues {
            names: texts(&grant.queues),
            except: texts(&grant.except),
        });
        queues.collect()
    }

    /// Whether it has every permission.
    pub fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Whether it has one of the roles in the given scope.
    pub fn has_role(&self, any_of: &[Role], on: RoleScope) -> bool {
        let mut grants = self.grants.iter();
        self.is_unrestricted || grants.any(|grant| grant.has_any_role(any_of) && grant.covers(on))
    }

    /// Checks that it has one of the roles in the given scope.
    ///
    /// # Errors
    /// If it has none of them.
    pub fn require_role(&self, any_of: &'static [Role], on: RoleScope) -> Result<(), AccessDenied> {
        if self.has_role(any_of, on) {
            return Ok(());
        }
        Err(match &self.name {
            Err(why) => why.clone(),
            Ok(name) => AccessDenied::Role {
                caller: self.full_name().unwrap_or_else(|| name.clone()),
                any_of,
                place: match on {
                    RoleScope::Queue(queue) => format!(" on the queue {queue:?}"),
                    RoleScope::AllQueues => " on all queues".to_owned(),
                    RoleScope::AnyQueue => String::new(),
                },
            },
        })
    }
}
