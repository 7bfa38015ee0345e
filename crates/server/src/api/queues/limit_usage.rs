//! Limit usage: the keys with the highest usage, and the limits that block a task.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use tonic::Status;

use super::counts::off_thread;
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
/// The active keys of a limit are ranked in one step if there are at most this many.
const FEW_KEYS: usize = 1000;
/// The number of keys in each step of a scan.
const KEYS_PER_STEP: usize = 50;
/// The maximum number of steps in a scan of keys. After that, the most heavily used of the scanned keys are returned.
const MAX_STEPS: usize = 20_000;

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
    let by_queue = usage_by_queue(&backend.node, &limits, most).await?;
    for (limit, by_queue) in limits.iter().zip(by_queue) {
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
            let uses = read_usage(&backend.node, limit, &choice, now).await;
            let mut uses = uses.map_err(to_status)?;
            uses.extend(by_queue.into_iter().take(choice.most));
            uses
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
        stage: kept.stage.clone(),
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
    fn matches(&self, key: &str) -> bool {
        self.find.is_empty() || group_key::to_text(key).to_lowercase().contains(self.find)
    }
}

/// Whether a key is the exact match, whether it is paused, its share of its amount, its waiting tasks and its units.
type Rank = Reverse<(bool, bool, u64, u64, u64)>;

/// The best keys seen so far, each with its best rank. A scan can see a key many times, while its usage changes.
#[derive(Default)]
struct BestKeys {
    ranks: BTreeMap<Name, Rank>,
    ordered: BTreeSet<(Rank, Name)>,
}

impl BestKeys {
    fn add(&mut self, key: &str, rank: Rank, most: usize) {
        let displaced = match self.ranks.get_key_value(key) {
            Some((name, known)) => Some((*known, name)),
            None if self.ranks.len() < most => None,
            None => self.ordered.last().map(|(worst, name)| (*worst, name)),
        };
        if let Some((other, name)) = displaced {
            if (other, &**name) <= (rank, key) {
                return;
            }
            let name = name.clone();
            self.ranks.remove(&name);
            self.ordered.remove(&(other, name));
        }
        let key = Name::from(key);
        self.ranks.insert(key.clone(), rank);
        self.ordered.insert((rank, key));
    }

    fn into_keys(self) -> Vec<Name> {
        self.ordered.into_iter().map(|(_, key)| key).collect()
    }
}

/// Ranks an exact match first, then paused keys, then those closest to their limit.
struct KeyRanking<'a> {
    limit: &'a Limit,
    choice: &'a KeySelector<'a>,
    best: BestKeys,
}

impl KeyRanking<'_> {
    fn add(&mut self, view: &dyn View, key: &str, spent: u64, is_paused: bool) {
        if !self.choice.matches(key) {
            return;
        }
        let (reserved, waiting) = read::live_usage(view, self.limit, key);
        let units = reserved + spent;
        let part = units.saturating_mul(1000);
        let part = part.checked_div(self.limit.amount_of(key)).unwrap_or(0);
        let is_exact = *key == *self.choice.exact;
        let rank = Reverse((is_exact, is_paused, part, waiting, units));
        self.best.add(key, rank, self.choice.most);
    }
}

/// Reads the usage of a limit's selected keys, or the total usage of a limit without keys.
async fn read_usage(
    node: &Node,
    limit: &Arc<Limit>,
    choice: &KeySelector<'_>,
    now: Now,
) -> Result<Vec<api::LimitUse>, NodeError> {
    if limit.depth() == 0 {
        let total = node.read_local(|view| read::key_usage(view, limit, "", now))?;
        return Ok(vec![usage_to_proto(total)]);
    }
    if choice.most == 0 {
        return Ok(Vec::new());
    }
    let mut keys = select_keys(node, limit, choice).await?;
    // A pause of the whole limit is reported even if there is no usage.
    if limit.kept.pause.is_some() {
        keys.insert(0, Name::default());
    }
    let uses = node.scan_each(keys, |view, key| read::key_usage(view, limit, &key, now));
    let mut uses = uses.await?;
    // Some rows contain only usage that has already been released, and others only a pause.
    uses.retain(|key| key.reserved + key.spent + key.waiting > 0 || key.pause.is_some());
    Ok(uses.into_iter().map(usage_to_proto).collect())
}

/// Ranks the keys that have live tasks, and then those that have stored state.
async fn select_keys(
    node: &Node,
    limit: &Limit,
    choice: &KeySelector<'_>,
) -> Result<Vec<Name>, NodeError> {
    let mut ranking = KeyRanking {
        limit,
        choice,
        best: BestKeys::default(),
    };
    let (has_many, queues) = node.read_local(|view| {
        let mut keys = read::active_keys(view, limit);
        for (key, ..) in keys.by_ref().take(FEW_KEYS) {
            ranking.add(view, key, 0, false);
        }
        Ok((keys.next().is_some(), view.counts().queues().len()))
    })?;
    let mut next = has_many.then(<(Name, Name)>::default);
    // New keys can arrive faster than they are scanned. A queue takes up to two steps that are not full.
    let mut steps = 0..MAX_STEPS + 2 * queues;
    node.scan(|view| {
        let (Some(after), Some(_)) = (next.take(), steps.next()) else {
            return Ok(ControlFlow::Break(()));
        };
        next = read::visit_keys(view, limit, &after, KEYS_PER_STEP, |key| {
            ranking.add(view, key, 0, false);
        });
        Ok(ControlFlow::Continue(()))
    })
    .await?;
    let (mut after, mut steps) = (None::<Name>, 1..MAX_STEPS);
    node.scan(|view| {
        let (keys, last) = read::spent_keys(view, limit, after.as_deref(), KEYS_PER_STEP)?;
        for (key, spent, is_paused) in keys {
            if !key.is_empty() {
                ranking.add(view, &key, spent, is_paused);
            }
        }
        after = last;
        Ok(match after.is_some() && steps.next().is_some() {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        })
    })
    .await?;
    Ok(ranking.best.into_keys())
}

/// For each limit, the usage of its `most` busiest queues; none if the limit has keys.
async fn usage_by_queue(
    node: &Node,
    limits: &[Arc<Limit>],
    most: usize,
) -> Result<Vec<Vec<api::LimitUse>>, Status> {
    if most == 0 || limits.iter().all(|limit| limit.depth() > 0) {
        return Ok(vec![Vec::new(); limits.len()]);
    }
    let counts = node.read_local(|view| Ok(view.counts().clone()));
    let (counts, limits) = (counts.map_err(to_status)?, limits.to_vec());
    off_thread(move || {
        let mut left = MAX_KEYS_TOTAL;
        let of_limit = |limit: &Arc<Limit>| -> Vec<api::LimitUse> {
            let queues = match limit.depth() {
                0 => read::busiest_queues(&counts, limit, most.min(left)),
                _ => Vec::new(),
            };
            left -= queues.len();
            let parts = queues
                .into_iter()
                .map(|(queue, reserved, waiting)| api::LimitUse {
                    limit: limit.name.to_string(),
                    reserved: saturating_i64(reserved),
                    waiting: saturating_i64(waiting),
                    queue: queue.to_string(),
                    ..api::LimitUse::default()
                });
            parts.collect()
        };
        limits.iter().map(of_limit).collect::<Vec<_>>()
    })
    .await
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_whose_usage_changes_during_a_scan_takes_one_place() {
        let waiting = |tasks| Reverse((false, false, 0, tasks, 0));
        let mut best = BestKeys::default();
        best.add("small", waiting(1), 2);
        best.add("medium", waiting(2), 2);
        for tasks in (100..110).chain([0]) {
            best.add("busy", waiting(tasks), 2);
        }
        best.add("small", waiting(1), 2);
        assert_eq!(best.into_keys(), ["busy", "medium"].map(Name::from));
    }
}
