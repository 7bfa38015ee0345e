//! Calls that change limits: validates requests and translates them into commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corndogs_protocol::queue_settings::OFF;
use serde_json::{Value, json};
use tonic::Status;

use super::limit_usage::{has_role_on_limit, limits_response};
use crate::access::{AccessDenied, Caller, RoleScope};
use crate::api::convert::limit_fields::{
    MAX_UNITS, map_entry_path, validate_keys, validate_limit_key, validate_required_name,
};
use crate::api::convert::validate::{self, CheckResult, MAX_RETRY_S, invalid};
use crate::api::request::authorization::OPERATE;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{after_change, to_status, unexpected_outcome};
use crate::node::Node;
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1 as api;
use crate::queue::Outcome;
use crate::store::View;
use crate::store::keyed_limits::{Limit, MAX_OVERRIDES, MAX_TIERS};

/// A limit number that matches no limit.
const NO_LIMIT: u64 = u64::MAX;
const PAUSE_REMEDY: &str = "to stop work, pause the limit";

/// Creates a limit, changes its amounts, or removes it.
///
/// # Errors
/// If a field is invalid, the caller is not authorized, or the node cannot execute the command.
pub async fn set(
    backend: &Backend,
    request: api::SetLimitRequest,
    terms: CommandContext,
) -> Result<(api::GetLimitsResponse, i64), Status> {
    let mut set = translate_set(request)?;
    let everywhere = |caller: &Arc<Caller>| caller.require_role(OPERATE, RoleScope::AllQueues);
    if terms.caller.as_ref().map_or(Ok(()), everywhere).is_err() {
        let known = authorize_limit(&backend.node, &set.name, &terms).await?;
        if known.is_none() && set.queues.is_empty() && !set.remove {
            terms.caller.as_ref().map_or(Ok(()), everywhere)?;
        }
        let unknown = if set.remove { NO_LIMIT } else { 0 };
        set.checked_number = known.as_ref().map_or(unknown, |known| known.kept.number);
        set.checked_queues =
            known.map_or_else(|| set.queues.clone(), |known| known.kept.queues.clone());
    }
    if set.remove {
        return remove(backend, set, terms).await;
    }
    match execute_change(backend, set.name.clone(), Kind::SetLimit(set), terms).await? {
        (_, 0) => {
            let why =
                "limit: it was deleted or moved concurrently and nothing was changed; try again";
            Err(Status::unavailable(why))
        }
        done => Ok(done),
    }
}

/// Removes a limit and returns its last definition. If this is a retry and the limit is already gone, returns only its
/// name.
async fn remove(
    backend: &Backend,
    set: durable::SetLimit,
    terms: CommandContext,
) -> Result<(api::GetLimitsResponse, i64), Status> {
    let name = set.name.clone();
    let known = |view: &dyn View| Ok(view.controls().limits().get(&name).cloned());
    let before = backend.node.read(known).await.map_err(to_status)?;
    let (mut shown, count) =
        execute_change(backend, name.clone(), Kind::SetLimit(set), terms).await?;
    if count > 0 {
        shown = limits_response(before.as_slice());
        if before.is_none() {
            shown.limits.push(api::Limit {
                name,
                ..api::Limit::default()
            });
        }
    }
    Ok((shown, count))
}

/// Pauses the claims under a limit for a period, or resumes them.
///
/// # Errors
/// If a field is invalid, the caller is not authorized, or the node cannot execute the command.
pub async fn pause(
    backend: &Backend,
    request: api::PauseLimitRequest,
    terms: CommandContext,
) -> Result<(api::GetLimitsResponse, i64), Status> {
    let mut pause = translate_pause(request)?;
    let known = authorize_limit(&backend.node, &pause.name, &terms).await?;
    pause.checked_number = known.as_ref().map_or(NO_LIMIT, |known| known.kept.number);
    let is_restricted = |caller: &Arc<Caller>| !caller.has_role(OPERATE, RoleScope::AllQueues);
    if let Some(known) = known.filter(|_| terms.caller.as_ref().is_some_and(is_restricted)) {
        pause.checked_queues.clone_from(&known.kept.queues);
    }
    execute_change(backend, pause.name.clone(), Kind::PauseLimit(pause), terms).await
}

/// Checks that the caller may operate all queues of the named limit, and returns the limit. The command carries its
/// number and queues, because both may have changed by the time the command is applied.
async fn authorize_limit(
    node: &Node,
    name: &str,
    terms: &CommandContext,
) -> Result<Option<Arc<Limit>>, Status> {
    let known = |view: &dyn View| Ok(view.controls().limits().get(name).cloned());
    let Some(limit) = node.read(known).await.map_err(to_status)? else {
        return Ok(None);
    };
    if let Some(caller) = &terms.caller
        && !has_role_on_limit(caller, OPERATE, &limit)
    {
        caller
            .require_role(OPERATE, RoleScope::AllQueues)
            .map_err(|denied| match denied {
                // Do not reveal the limit's queues to an unauthorized caller.
                AccessDenied::Role { caller, any_of, .. } => AccessDenied::Role {
                    caller,
                    any_of,
                    place: format!(" on all queues covered by the limit {name:?}"),
                },
                other => other,
            })?;
    }
    Ok(Some(limit))
}

async fn execute_change(
    backend: &Backend,
    name: String,
    kind: Kind,
    terms: CommandContext,
) -> Result<(api::GetLimitsResponse, i64), Status> {
    let is_known = match backend.execute(kind, terms).await? {
        Outcome::Limit { is_known } => is_known,
        Outcome::Refused(refusal) => return Err(to_status(refusal)),
        _ => return Err(unexpected_outcome()),
    };
    let shown = backend.node.read_local(|view| {
        let limit = view.controls().limits().get(&name);
        let limits: Vec<Arc<Limit>> = limit.filter(|_| is_known).cloned().into_iter().collect();
        Ok(limits_response(&limits))
    });
    let shown = shown.map_err(after_change)?;
    Ok((shown, is_known.into()))
}

/// Builds the command that creates, changes or removes a limit.
///
/// # Errors
/// If a field is invalid.
pub fn translate_set(request: api::SetLimitRequest) -> CheckResult<durable::SetLimit> {
    let api::Limit {
        name,
        queues,
        by,
        unit,
        amount,
        per,
        amounts,
        smooth,
        count_from_end,
        tiers,
        unlimited_keys,
        unlimited_tiers,
        stage,
    } = request.limit.unwrap_or_default();
    validate_required_name("limit.name", &name)?;
    validate::queues("limit.queues", &queues)?;
    if queues.iter().any(String::is_empty) {
        return invalid(
            "limit.queues",
            "must not contain an empty name; omit the list to cover all queues",
        );
    }
    validate::name("limit.stage", &stage)?;
    validate_keys("limit.by", &by)?;
    validate::name("limit.unit", &unit)?;
    let amount = amount.map(|amount| parse_amount("limit.amount", amount, MAX_UNITS, PAUSE_REMEDY));
    let amount = amount.transpose()?;
    validate::range("limit.per", 0..=MAX_RETRY_S, per)?;
    let amounts = add_unlimited("limit.amounts", amounts, "unlimited_keys", unlimited_keys)?;
    let tiers = add_unlimited("limit.tiers", tiers, "unlimited_tiers", unlimited_tiers)?;
    validate_overrides(&amounts)?;
    validate_tiers(&tiers)?;
    Ok(durable::SetLimit {
        name,
        remove: request.remove,
        queues,
        by,
        unit,
        per_s: per,
        amount: amount.map(i64::unsigned_abs),
        amounts,
        is_smooth: smooth,
        counts_from_end: count_from_end,
        tiers,
        checked_number: 0,
        checked_queues: Vec::new(),
        stage,
    })
}

/// Returns the stored form of a limit's size, in which 0 is unlimited. A requested 0 may mean "none", so it is rejected.
pub(super) fn parse_amount(field: &str, amount: i64, max: i64, remedy: &str) -> CheckResult<i64> {
    match amount {
        OFF => Ok(0),
        0 => invalid(
            field,
            format!("must not be 0; {remedy}; to remove the limit, use -1"),
        ),
        _ if (1..=max).contains(&amount) => Ok(amount),
        _ => invalid(
            field,
            format!("must be from 1 to {max}, or -1 for no limit, got {amount}"),
        ),
    }
}

/// Adds the unlimited keys to the amounts, as 0, and rejects any other 0.
fn add_unlimited(
    field: &str,
    mut amounts: BTreeMap<String, i64>,
    list: &str,
    unlimited: Vec<String>,
) -> CheckResult<BTreeMap<String, i64>> {
    let unlimited = BTreeSet::from_iter(unlimited);
    for (key, amount) in &amounts {
        let why = match (*amount, unlimited.contains(key)) {
            (0, false) => format!(
                "must not be 0; to stop a key's work, pause it; to make it unlimited, list it in `{list}`"
            ),
            (0, true) | (_, false) => continue,
            (_, true) => format!("is also in `{list}`; remove one of them"),
        };
        return invalid(&map_entry_path(field, key), why);
    }
    amounts.extend(unlimited.into_iter().map(|key| (key, 0)));
    Ok(amounts)
}

fn validate_overrides(amounts: &BTreeMap<String, i64>) -> CheckResult {
    if amounts.len() > MAX_OVERRIDES {
        let got = amounts.len();
        return invalid(
            "limit.amounts",
            format!("at most {MAX_OVERRIDES} entries, got {got}"),
        );
    }
    for (key, amount) in amounts {
        validate_limit_key("limit.amounts", key)?;
        if key.is_empty() {
            return invalid(
                "limit.amounts",
                "must not contain an empty key; use `amount` to set the default for all keys",
            );
        }
        validate::range(
            &map_entry_path("limit.amounts", key),
            -1..=MAX_UNITS,
            *amount,
        )?;
    }
    Ok(())
}

fn validate_tiers(tiers: &BTreeMap<String, i64>) -> CheckResult {
    if tiers.len() > MAX_TIERS {
        let got = tiers.len();
        return invalid(
            "limit.tiers",
            format!("at most {MAX_TIERS} entries, got {got}"),
        );
    }
    for (pattern, amount) in tiers {
        validate_limit_key("limit.tiers", pattern)?;
        let field = map_entry_path("limit.tiers", pattern);
        let is_partial = |value: &str| value.is_empty() || (value != "*" && value.contains('*'));
        if !pattern.contains('*') || pattern.split('/').any(is_partial) {
            return invalid(
                &field,
                "must be a key in which `*` replaces one or more whole values, such as `*/paid`",
            );
        }
        validate::range(&field, -1..=MAX_UNITS, *amount)?;
    }
    Ok(())
}

/// Builds the command that pauses or resumes a limit.
///
/// # Errors
/// If a field is invalid.
pub fn translate_pause(request: api::PauseLimitRequest) -> CheckResult<durable::PauseLimit> {
    validate_required_name("name", &request.name)?;
    validate::range("pause_for", -1..=MAX_RETRY_S, request.pause_for)?;
    if request.all_keys && (request.pause_for != 0 || !request.key.is_empty()) {
        return invalid(
            "all_keys",
            "applies only to resuming the whole limit, so `key` must be empty and `pause_for` 0",
        );
    }
    validate::name("reason", &request.reason)?;
    validate_limit_key("key", &request.key)?;
    Ok(durable::PauseLimit {
        name: request.name,
        key: request.key,
        pause_s: match request.pause_for {
            -1 => i64::MAX,
            seconds => seconds,
        },
        all_keys: request.all_keys,
        checked_queues: Vec::new(),
        reason: request.reason,
        checked_number: 0,
    })
}

/// The audit subject for a change to a limit.
pub fn audit_subject(request: &api::SetLimitRequest) -> String {
    let limit = request.limit.clone().unwrap_or_default();
    if request.remove {
        return json!({"limit": {"name": limit.name}, "remove": true}).to_string();
    }
    let mut set = serde_json::to_value(&limit).unwrap_or_default();
    if let Value::Object(fields) = &mut set {
        // A rejected amount of 0 is recorded too.
        fields.retain(|field, value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(all) => !all.is_empty(),
            Value::Object(all) => !all.is_empty(),
            value => field == "amount" || value.as_i64() != Some(0),
        });
    }
    json!({ "limit": set }).to_string()
}
