//! Limit usage: the keys with the highest usage, and the limits that block a task.

use std::collections::HashMap;
use std::sync::Arc;

use tonic::Status;

use crate::access::{Caller, Role, RoleScope};
use crate::api::convert::limit_fields::validate_limit_key;
use crate::api::convert::redaction;
use crate::api::convert::responses::{saturating_i64, units_to_proto};
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::{INSPECT, MONITOR, READ};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::node::{Node, NodeError};
use crate::now::Now;
use crate::proto::v1alpha1 as api;
use crate::queue::limits::uncounted;
use crate::read::limit_usage::{self as read, LimitUsage};
use crate::store::keyed_limits::Limit;
use crate::store::rows::{Name, Task, group_key};
use crate::store::{StoreError, View};

/// The maximum number of keys per limit in one response.
const MAX_KEYS_PER_LIMIT: i64 = 1000;
/// The maximum number of keys of all limits in one response.
const MAX_KEYS_TOTAL: usize = 10_000;
/// The number of keys scanned per acquisition of the store lock.
const KEYS_PER_SCAN: usize = 1000;
/// The maximum number of scans per limit. After that, the most heavily used of the scanned keys are returned.
const MAX_SCANS: usize = 1000;

/// Describes limits, including the keys with the highest usage.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn get(
    backend: &Backend,
    request: api::GetLimitsRequest,
    caller: Arc<Caller>,
) -> Result<api::GetLimitsResponse, Status> {
    validate_request(&request)?;
    let look = |view: &dyn View| {
        let exists = view.controls().limits().get(&request.name).is_some();
        Ok((visible_limits(view, &request.name, &caller), exists))
    };
    let (limits, exists) = backend.node.read(look).await.map_err(to_status)?;
    let most = usize::try_from(request.max_keys).unwrap_or(0);
    let find = request.find.to_lowercase();
    let now = backend.node.clock().now();
    let mut shown = limits_response(&limits);
    shown.is_name_taken = exists && limits.is_empty();
    for limit in &limits {
        let claims = backend
            .node
            .read_local(|view| uncounted_claims(view, limit));
        let claims = claims.map_err(to_status)?;
        let uses = if request.key.is_empty() {
            let choice = KeySelector {
                most: MAX_KEYS_TOTAL.saturating_sub(shown.uses.len()).min(most),
                find: &find,
                exact: group_key::from_text(&request.find),
            };
            read_usage(&backend.node, limit, &choice, now).map_err(to_status)?
        } else {
            let key = parse_key(limit, &request.key)?;
            let usage = backend
                .node
                .read_local(|view| read::key_usage(view, limit, &key, now));
            vec![usage_to_proto(usage.map_err(to_status)?)]
        };
        if has_role_on_limit(&caller, READ, limit) {
            shown.uncounted.extend(claims);
            shown.uses.extend(uses);
        } else {
            shown
                .uncounted
                .extend(claims.map(redaction::uncounted_claims));
            if !redaction::hides_keys(limit) {
                shown
                    .uses
                    .extend(uses.into_iter().map(redaction::limit_use));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(shown)
}

fn parse_key(limit: &Limit, text: &str) -> CheckResult<Name> {
    let key = group_key::from_text(text);
    match limit.depth() {
        0 => validate::invalid("key", "must be empty, because the limit has no `by`"),
        depth if depth == group_key::depth(&key) => Ok(key),
        _ => validate::invalid(
            "key",
            format!("must have the form {:?}", limit.kept.by.join("/")),
        ),
    }
}

fn uncounted_claims(
    view: &dyn View,
    limit: &Limit,
) -> Result<Option<api::UncountedClaims>, StoreError> {
    let claims = uncounted::load(view, limit)?;
    Ok(
        (!claims.last_uuid.is_empty()).then(|| api::UncountedClaims {
            limit: limit.name.to_string(),
            missing_key: saturating_i64(claims.missing_key),
            missing_cost: saturating_i64(claims.missing_cost),
            last_uuid: claims.last_uuid,
        }),
    )
}

/// Validates a `GetLimits` request.
///
/// # Errors
/// If a field is invalid.
pub fn validate_request(request: &api::GetLimitsRequest) -> CheckResult {
    validate::name("name", &request.name)?;
    validate::name("find", &request.find)?;
    validate_limit_key("key", &request.key)?;
    if !request.key.is_empty() && request.name.is_empty() {
        return validate::invalid("key", "requires the `name` of a limit");
    }
    validate::range("max_keys", 0..=MAX_KEYS_PER_LIMIT, request.max_keys.into())
}

/// The limits with that name, or all limits if it is empty. A limit is included only if the caller may monitor all of its
/// queues.
pub fn visible_limits(view: &dyn View, name: &str, caller: &Caller) -> Vec<Arc<Limit>> {
    let limits = view.controls().limits().iter();
    let limits = limits.filter(|limit| name.is_empty() || *limit.name == *name);
    let limits = limits.filter(|limit| has_role_on_limit(caller, MONITOR, limit));
    limits.cloned().collect()
}

/// Converts limits to a response, without their usage.
pub fn limits_response(limits: &[Arc<Limit>]) -> api::GetLimitsResponse {
    let preparing = limits.iter().filter(|limit| !limit.is_enforced());
    api::GetLimitsResponse {
        preparing: preparing.map(|limit| limit.name.to_string()).collect(),
        limits: limits.iter().map(|limit| limit_to_proto(limit)).collect(),
        uses: Vec::new(),
        uncounted: Vec::new(),
        is_name_taken: false,
    }
}

fn limit_to_proto(limit: &Limit) -> api::Limit {
    let kept = &limit.kept;
    list_unlimited(api::Limit {
        name: limit.name.to_string(),
        queues: kept.queues.clone(),
        by: kept.by.clone(),
        unit: kept.unit.clone(),
        amount: (kept.amount > 0).then(|| saturating_i64(kept.amount)),
        per: kept.per_s,
        amounts: units_to_proto(&kept.amounts),
        smooth: kept.is_smooth.then_some(true),
        count_from_end: kept.counts_from_end.then_some(true),
        tiers: units_to_proto(&kept.tiers),
        ..api::Limit::default()
    })
}

/// Lists the overrides and tiers whose amount is 0 as unlimited, which makes a limit valid in a request.
pub fn list_unlimited(limit: api::Limit) -> api::Limit {
    let [unlimited_keys, unlimited_tiers] = [&limit.amounts, &limit.tiers].map(|amounts| {
        let unlimited = amounts.iter().filter(|(_, amount)| **amount == 0);
        unlimited.map(|(key, _)| key.clone()).collect()
    });
    api::Limit {
        unlimited_keys,
        unlimited_tiers,
        ..limit
    }
}

/// Selects which keys of a limit to return.
struct KeySelector<'a> {
    /// The maximum number of keys.
    most: usize,
    /// A substring that keys must contain, in lowercase.
    find: &'a str,
    /// The key that equals the search text.
    exact: Name,
}

impl KeySelector<'_> {
    fn matches(&self, key: &Name) -> bool {
        self.find.is_empty() || group_key::to_text(key).to_lowercase().contains(self.find)
    }
}

/// The parts of a key's usage that determine its rank.
#[derive(Clone, Copy, Default)]
struct KeyUsage {
    units: u64,
    waiting: u64,
    is_paused: bool,
}

/// Reads the usage of a limit's selected keys. For a limit without keys, returns the total usage and that of each
/// queue.
fn read_usage(
    node: &Node,
    limit: &Arc<Limit>,
    choice: &KeySelector<'_>,
    now: Now,
) -> Result<Vec<api::LimitUse>, NodeError> {
    if limit.depth() == 0 {
        return node.read_local(|view| usage_by_queue(view, limit, choice.most, now));
    }
    if choice.most == 0 {
        return Ok(Vec::new());
    }
    let keys = select_keys(node, limit, choice)?;
    let of_keys = |view: &dyn View| {
        // A pause of the whole limit is reported even if there is no usage.
        let all = limit.kept.pause.as_ref().map(|_| Name::default());
        let keys = all.iter().chain(&keys);
        let keys = keys.map(|key| read::key_usage(view, limit, key, now));
        keys.collect::<Result<Vec<LimitUsage>, StoreError>>()
    };
    let mut uses = node.read_local(of_keys)?;
    // Some rows contain only usage that has already been released, and others only a pause.
    uses.retain(|key| key.reserved + key.spent + key.waiting > 0 || key.pause.is_some());
    Ok(uses.into_iter().map(usage_to_proto).collect())
}

/// Selects the keys to return: an exact match first, then paused keys, then those closest to their limit.
fn select_keys(
    node: &Node,
    limit: &Arc<Limit>,
    choice: &KeySelector<'_>,
) -> Result<Vec<Name>, NodeError> {
    let order = |key: &Name, taken: KeyUsage| {
        let part = taken.units.saturating_mul(1000);
        let part = part.checked_div(limit.amount_of(key)).unwrap_or(0);
        std::cmp::Reverse((
            *key == choice.exact,
            taken.is_paused,
            part,
            taken.waiting,
            taken.units,
        ))
    };
    let mut all: HashMap<Name, KeyUsage> = node.read_local(|view| {
        let keys = read::active_keys(view, limit).map(|(key, units, waiting)| {
            let is_paused = false;
            (
                key,
                KeyUsage {
                    units,
                    waiting,
                    is_paused,
                },
            )
        });
        let mut keys: Vec<(&Name, KeyUsage)> =
            keys.filter(|(key, _)| choice.matches(key)).collect();
        // A limit without a period has no spent units, so this is the complete usage of its keys.
        if limit.kept.per_s == 0 && keys.len() > choice.most {
            keys.select_nth_unstable_by_key(choice.most, |(key, taken)| (order(key, *taken), *key));
            keys.truncate(choice.most);
        }
        let keys = keys.into_iter().map(|(key, taken)| (key.clone(), taken));
        Ok(keys.collect())
    })?;
    let mut after = None;
    for _ in 0..MAX_SCANS {
        let look = |view: &dyn View| read::spent_keys(view, limit, after.as_deref(), KEYS_PER_SCAN);
        let (keys, last) = node.read_local(look)?;
        let keys = keys
            .into_iter()
            .filter(|(key, ..)| !key.is_empty() && choice.matches(key));
        for (key, spent, is_paused) in keys {
            let taken = all.entry(key).or_default();
            taken.units += spent;
            taken.is_paused = is_paused;
        }
        after = last;
        if after.is_none() {
            break;
        }
    }
    let mut keys: Vec<(Name, KeyUsage)> = all.into_iter().collect();
    keys.sort_by_cached_key(|(key, taken)| (order(key, *taken), key.clone()));
    keys.truncate(choice.most);
    Ok(keys.into_iter().map(|(key, _)| key).collect())
}

fn usage_by_queue(
    view: &dyn View,
    limit: &Arc<Limit>,
    most: usize,
    now: Now,
) -> Result<Vec<api::LimitUse>, StoreError> {
    let sum = usage_to_proto(read::key_usage(view, limit, "", now)?);
    let queues = view.counts().queues().iter().map(|(queue, _)| queue);
    let mut parts: Vec<api::LimitUse> = queues
        .filter(|queue| limit.covers(queue))
        .map(|queue| {
            let (reserved, waiting) = read::queue_usage(view, limit, queue);
            api::LimitUse {
                limit: limit.name.to_string(),
                reserved: saturating_i64(reserved),
                waiting: saturating_i64(waiting),
                queue: queue.to_string(),
                ..api::LimitUse::default()
            }
        })
        .filter(|part| part.reserved > 0 || part.waiting > 0)
        .collect();
    parts.sort_by_key(|part| std::cmp::Reverse((part.reserved, part.waiting)));
    parts.truncate(most);
    parts.insert(0, sum);
    Ok(parts)
}

/// Converts a key's usage to its public message.
fn usage_to_proto(taken: LimitUsage) -> api::LimitUse {
    let (paused_until, pause_reason) = taken.pause.unwrap_or_default();
    let [(first_uuid, first_needs), (oversized_uuid, oversized_needs)] =
        [taken.first, taken.oversized].map(|task| {
            task.map_or_else(Default::default, |(uuid, needs)| {
                (uuid.to_string(), saturating_i64(needs))
            })
        });
    api::LimitUse {
        limit: taken.limit.name.to_string(),
        key: group_key::to_text(&taken.key),
        amount: saturating_i64(taken.amount),
        reserved: saturating_i64(taken.reserved),
        spent: saturating_i64(taken.spent),
        waiting: saturating_i64(taken.waiting),
        paused_until,
        pause_reason,
        next_back: taken.next_back_ns.unwrap_or(0),
        first_uuid,
        first_needs,
        oversized_uuid,
        oversized_needs,
        queue: String::new(),
    }
}

/// Converts the limits that block a task, for a caller who may read the task. Their remaining capacity is reported even
/// if other queues share them. Other waiting tasks and the pause reason, which may contain a task's error, are hidden
/// unless the caller has a role on the queues concerned.
pub fn blocking_limits_to_proto(
    view: &dyn View,
    uses: Vec<LimitUsage>,
    caller: Option<&Caller>,
) -> Result<Vec<api::LimitUse>, StoreError> {
    let shown = uses.into_iter().map(|taken| {
        let sees_all =
            caller.is_some_and(|caller| has_role_on_limit(caller, INSPECT, &taken.limit));
        let mut sees_first = sees_all;
        if let Some((uuid, _)) = taken.first
            && !sees_all
        {
            let first = view.live(uuid)?;
            let may_see = |first: &Arc<Task>| {
                caller
                    .is_some_and(|caller| caller.has_role(INSPECT, RoleScope::Queue(&first.queue)))
            };
            sees_first = first.as_ref().is_some_and(may_see);
        }
        let mut shown = usage_to_proto(taken);
        if !sees_first {
            shown.first_uuid.clear();
            shown.first_needs = 0;
        }
        if !sees_all {
            shown.waiting = 0;
            shown.pause_reason.clear();
        }
        Ok(shown)
    });
    shown.collect()
}

/// Whether a caller has a role on all queues of a limit.
pub fn has_role_on_limit(caller: &Caller, any_of: &[Role], limit: &Limit) -> bool {
    match limit.kept.queues.as_slice() {
        [] => caller.has_role(any_of, RoleScope::AllQueues),
        queues => {
            let mut queues = queues.iter();
            queues.all(|queue| caller.has_role(any_of, RoleScope::Queue(queue)))
        }
    }
}
