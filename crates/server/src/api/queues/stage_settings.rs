//! The settings of a stage: translates requests into commands, and settings into responses.

use std::collections::BTreeSet;

use corndogs_protocol::queue_settings::{MAX, OFF, YEAR_S};

use super::limit_changes::parse_amount;
use crate::api::convert::responses::{self, saturating_i64};
use crate::api::convert::submit::translate_backoff;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::proto::durable;
use crate::proto::v1alpha1 as api;
use crate::queue::limits::setting_limits::SettingLimits;
use crate::store::rows::{DEAD, Statuses};

const PAUSE_REMEDY: &str = "to stop work, pause the stage";

/// Validates what doesn't depend on the stage's current settings.
pub(super) fn translate(request: api::SetStage) -> CheckResult<durable::SetStage> {
    if request.stage.is_empty() {
        return invalid("stage.stage", "must not be empty");
    }
    validate::name("stage.stage", &request.stage)?;
    if let Some(backoff) = request.retry_backoff.as_ref().filter(|it| it.initial != 0) {
        validate::backoff("stage.retry_backoff", backoff)?;
    }
    if let Some(state) = &request.after_max_wait {
        validate_after_max_wait(&request.stage, state)?;
    }
    let durations = [
        ("stage.claim_timeout", request.claim_timeout, 0..=MAX),
        ("stage.time_limit", request.time_limit, 0..=YEAR_S),
        (
            "stage.acceptable_wait",
            request.acceptable_wait,
            OFF..=YEAR_S,
        ),
    ];
    for (field, seconds, range) in durations {
        validate::range(field, range, seconds.unwrap_or(0))?;
    }
    let limit = |field: &str, amount: Option<i64>, max: i64, remedy: &str| {
        let parsed = amount.map(|amount| parse_amount(field, amount, max, remedy));
        parsed.transpose()
    };
    let (no_retries, no_wait) = ("for no retries, use 1", "for the shortest wait, use 1");
    let in_flight = limit(
        "stage.max_in_flight",
        request.max_in_flight,
        MAX,
        PAUSE_REMEDY,
    )?;
    let rate = |rate| parse_rate("stage.rate_limit", rate, PAUSE_REMEDY);
    let set = durable::SetStage {
        max_attempts: limit("stage.max_attempts", request.max_attempts, MAX, no_retries)?,
        backoff: request.retry_backoff.map(translate_backoff),
        claim_timeout_s: request.claim_timeout,
        time_limit_s: request.time_limit,
        max_in_flight: in_flight.map(i64::unsigned_abs),
        rate_limit: request.rate_limit.map(rate).transpose()?,
        acceptable_wait_s: request.acceptable_wait,
        max_wait_s: limit("stage.max_wait", request.max_wait, YEAR_S, no_wait)?,
        after_max_wait: request.after_max_wait,
        releases_key: request.releases_key,
        clear: request.clear,
        stage: request.stage,
    };
    if set.stage == DEAD {
        validate_for_dead(&set)?;
    }
    Ok(set)
}

fn validate_after_max_wait(stage: &str, state: &str) -> CheckResult {
    const FIELD: &str = "stage.after_max_wait";
    if state == stage {
        return invalid(FIELD, "must differ from the stage");
    }
    let mut finished = Statuses::FINISHED.iter();
    if finished.any(|status| status.name() == state) {
        let why = format!(
            "{state:?} is reserved for finished tasks, but the task would stay live; use \"dead\" or another state"
        );
        return invalid(FIELD, why);
    }
    validate::name(FIELD, state)
}

/// A dead task keeps the stage in which it died, so the settings of `dead` would never apply to it.
fn validate_for_dead(set: &durable::SetStage) -> CheckResult {
    let is_set = |value: Option<i64>| value.is_some_and(|value| value != 0);
    let fields = [
        ("max_attempts", is_set(set.max_attempts)),
        ("retry_backoff", is_set(set.backoff.map(|it| it.initial_s))),
        ("claim_timeout", is_set(set.claim_timeout_s)),
        ("time_limit", is_set(set.time_limit_s)),
        ("max_in_flight", set.max_in_flight.is_some_and(|it| it > 0)),
        ("rate_limit", set.rate_limit.is_some_and(|it| it.amount > 0)),
        ("acceptable_wait", is_set(set.acceptable_wait_s)),
        ("max_wait", is_set(set.max_wait_s)),
    ];
    let Some((field, _)) = fields.into_iter().find(|(_, is_set)| *is_set) else {
        return Ok(());
    };
    let remedy = match field {
        "max_wait" => "; to purge old dead tasks, set the queue's dead_retention",
        _ => "",
    };
    let why = format!("does not apply to \"dead\", whose only setting is releases_key{remedy}");
    invalid(&format!("stage.{field}"), why)
}

/// Parses the rate limit of a queue or a stage. An amount of 0 in the result removes it.
pub(super) fn parse_rate(
    field: &str,
    api::RateLimit { amount, per }: api::RateLimit,
    remedy: &str,
) -> CheckResult<durable::RateLimit> {
    let amount = if (amount, per) == (0, 0) { OFF } else { amount };
    let amount = parse_amount(&format!("{field}.amount"), amount, MAX, remedy)?;
    let periods = amount.min(1)..=validate::MAX_RETRY_S;
    validate::range(&format!("{field}.per"), periods, per)?;
    Ok(durable::RateLimit {
        amount: amount.unsigned_abs(),
        per_s: per,
    })
}

pub(super) fn rate_to_proto(rate: durable::RateLimit) -> api::RateLimit {
    api::RateLimit {
        amount: saturating_i64(rate.amount),
        per: rate.per_s,
    }
}

/// The stages that have stored settings or limits, ordered by name.
pub(super) fn to_proto(
    kept: &durable::QueueSettings,
    limits: &SettingLimits,
) -> Vec<api::StageSettings> {
    let names = BTreeSet::from_iter(kept.stages.keys().chain(limits.stages.keys()));
    let stages = names.into_iter().map(|name| {
        let stage = kept.stages.get(name).cloned().unwrap_or_default();
        let limits = limits.stages.get(name).copied().unwrap_or_default();
        api::StageSettings {
            stage: name.clone(),
            max_attempts: stage.max_attempts,
            retry_backoff: stage
                .backoff
                .map(|backoff| responses::backoff_to_proto(backoff.into())),
            claim_timeout: stage.claim_timeout_s,
            time_limit: stage.time_limit_s,
            max_in_flight: saturating_i64(limits.max_in_flight),
            rate_limit: limits.rate.map(rate_to_proto),
            acceptable_wait: stage.acceptable_wait_s,
            max_wait: stage.max_wait_s,
            after_max_wait: stage.after_max_wait,
            releases_key: stage.releases_key,
        }
    });
    stages.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(stage: &str, edit: fn(&mut api::SetStage)) -> CheckResult<durable::SetStage> {
        let mut request = api::SetStage {
            stage: stage.into(),
            ..Default::default()
        };
        edit(&mut request);
        translate(request)
    }

    #[test]
    fn invalid_setting_is_rejected_with_its_field() {
        let rejects = |stage: &str, field: &str, edit: fn(&mut api::SetStage)| {
            let why = request(stage, edit).unwrap_err().to_string();
            assert!(why.starts_with(&format!("stage.{field}")), "{why}");
        };
        rejects("", "stage", |_| {});
        rejects("a\nb", "stage", |_| {});
        rejects("paid", "max_attempts", |it| it.max_attempts = Some(0));
        rejects("paid", "max_in_flight", |it| it.max_in_flight = Some(0));
        rejects("paid", "max_wait", |it| it.max_wait = Some(0));
        rejects("paid", "max_wait", |it| it.max_wait = Some(YEAR_S + 1));
        rejects("paid", "time_limit", |it| it.time_limit = Some(-1));
        rejects("paid", "acceptable_wait", |it| {
            it.acceptable_wait = Some(-2)
        });
        rejects("paid", "rate_limit.per", |it| {
            it.rate_limit = Some(api::RateLimit { amount: 1, per: 0 });
        });
        rejects("paid", "after_max_wait", |it| {
            it.after_max_wait = Some("paid".into())
        });
        rejects("paid", "after_max_wait", |it| {
            it.after_max_wait = Some("completed".into())
        });
        rejects("dead", "max_wait", |it| it.max_wait = Some(60));
        rejects("dead", "max_attempts", |it| it.max_attempts = Some(3));
    }

    #[test]
    fn minus_one_removes_a_limit_even_from_dead() {
        let set = request("dead", |it| {
            (it.max_attempts, it.max_in_flight, it.max_wait) = (Some(-1), Some(-1), Some(-1));
            it.releases_key = Some(true);
        });
        let set = set.unwrap();
        let limits = (set.max_attempts, set.max_in_flight, set.max_wait_s);
        assert_eq!(limits, (Some(0), Some(0), Some(0)));
    }
}
