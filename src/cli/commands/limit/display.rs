//! Human-readable output for limits and their usage per key.

use corndogs_clock::durations;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::{format_relative, format_timestamp};
use corndogs_engine::store::rows::group_key::for_display;

use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::format_units;
use crate::cli::output::text_format::{format_pairs, join_blocks};
use crate::proto::v1alpha1::{GetLimitsResponse, Limit, LimitUse, QueueSettings, UncountedClaims};

const OVERSIZED_REMEDY: &str = "raise the amount or cancel the task";

/// Formats the fields of limits, labelled with the names of the options that set them.
pub fn format_settings(response: &GetLimitsResponse) -> String {
    join_blocks(response.limits.iter().map(|limit| {
        let mut pairs = vec![
            ("limit".to_owned(), escape_name(&limit.name)),
            (
                "amount".to_owned(),
                format_amount(limit, limit.amount.unwrap_or(0)),
            ),
        ];
        if !limit.by.is_empty() {
            pairs.push(("by".to_owned(), format_key_path(limit)));
        }
        pairs.push(("queues".to_owned(), format_queues(limit)));
        if !limit.stage.is_empty() {
            pairs.push(("stage".to_owned(), escape_name(&limit.stage)));
        }
        for (name, is_set) in [
            ("smooth", limit.smooth()),
            ("count_from_end", limit.count_from_end()),
        ] {
            pairs.extend(is_set.then(|| (name.to_owned(), "true".to_owned())));
        }
        for (label, amounts) in [("tier", &limit.tiers), ("for", &limit.amounts)] {
            pairs.extend(amounts.iter().map(|(key, amount)| {
                (
                    format!("{label} {}", escape_control(key)),
                    format_amount(limit, *amount),
                )
            }));
        }
        format_pairs(&pairs)
    }))
}

/// The limits that are settings of a queue instead of named limits, under the names of their flags.
pub fn queue_limits(queue: &QueueSettings) -> impl Iterator<Item = (&'static str, i64)> {
    let limits = [
        ("concurrency", queue.max_in_flight),
        ("max_in_flight_per_group", queue.max_in_flight_per_group),
        ("max_claims_per_s", separate_claims_per_s(queue)),
    ];
    limits.into_iter().filter(|(_, amount)| *amount != 0)
}

/// A `max_claims_per_s` that was stored before cluster version 11, or 0 if the field only repeats the rate limit.
pub fn separate_claims_per_s(queue: &QueueSettings) -> i64 {
    match queue.rate_limit {
        Some(rate) if (rate.amount, rate.per) == (queue.max_claims_per_s, 1) => 0,
        _ => queue.max_claims_per_s,
    }
}

pub fn format_queue_limits(queues: &[QueueSettings]) -> String {
    let mut rows = vec![header_row(&["queue", "limit", "amount"])];
    for queue in queues {
        let row = |(name, amount): (&str, i64)| {
            vec![
                escape_name(&queue.queue),
                name.to_owned(),
                format_units(amount),
            ]
        };
        rows.extend(queue_limits(queue).map(row));
    }
    format!(
        "limits set with `corndogs queue set`:\n{}",
        format_table(&rows)
    )
}

/// As in `2,000,000 tokens per 1d`, or `2 at once`.
fn format_amount(limit: &Limit, amount: i64) -> String {
    let amount = match amount {
        0 => return "no limit".to_owned(),
        amount => format_units(amount),
    };
    let unit = match limit.unit.as_str() {
        "" => String::new(),
        unit => format!(" {}", escape_name(unit)),
    };
    let time = match limit.per {
        0 => "at a time".to_owned(),
        per => format!("per {}", durations::compact(per)),
    };
    format!("{amount}{unit} {time}")
}

fn format_key_path(limit: &Limit) -> String {
    let keys: Vec<String> = limit.by.iter().map(|key| escape_name(key)).collect();
    keys.join("/")
}

fn format_queues(limit: &Limit) -> String {
    let queues: Vec<String> = limit
        .queues
        .iter()
        .map(|queue| escape_name(queue))
        .collect();
    match queues.is_empty() {
        true => "all".to_owned(),
        false => queues.join(", "),
    }
}

/// Formats each limit with a table of the keys that have the highest usage.
pub fn format_limits(response: &GetLimitsResponse) -> String {
    join_blocks(response.limits.iter().map(|limit| {
        let uses = response
            .uses
            .iter()
            .filter(|taken| taken.limit == limit.name);
        let uses: Vec<&LimitUse> = uses.collect();
        let is_preparing = response.preparing.contains(&limit.name);
        let uncounted = response
            .uncounted
            .iter()
            .find(|claims| claims.limit == limit.name);
        let uncounted = uncounted.map(|claims| format_uncounted(limit, claims));
        format_heading(limit, is_preparing)
            + &format_usage_table(limit, &uses)
            + &uncounted.unwrap_or_default()
    }))
}

fn format_uncounted(limit: &Limit, claims: &UncountedClaims) -> String {
    let causes = [
        (
            claims.missing_key,
            format!("the metadata {}", format_key_path(limit)),
        ),
        (
            claims.missing_cost,
            format!("a cost in {}", escape_name(&limit.unit)),
        ),
    ];
    let causes = causes.iter().filter(|(count, _)| *count > 0);
    let causes: Vec<String> = causes
        .map(|(count, missing)| format!("{} without {missing}", format_units(*count)))
        .collect();
    let latest = match &*claims.last_uuid {
        "" => String::new(),
        uuid => format!(" (most recently task {})", escape_control(uuid)),
    };
    format!("uncounted claims: {}{latest}\n", causes.join(", "))
}

/// The options and tiers of a limit, each after a semicolon.
fn format_options(limit: &Limit) -> String {
    let options = [
        ("; smooth", limit.smooth()),
        (
            "; counted from the end of each attempt",
            limit.count_from_end(),
        ),
    ];
    let options = options
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(text, _)| text.to_owned());
    let tiers = limit.tiers.iter().map(|(pattern, amount)| {
        format!(
            "; {} for {}",
            format_amount(limit, *amount),
            escape_control(pattern)
        )
    });
    options.chain(tiers).collect()
}

fn format_heading(limit: &Limit, is_preparing: bool) -> String {
    let amount = match limit.amount.unwrap_or(0) {
        0 => "unlimited".to_owned(),
        all => format_amount(limit, all),
    };
    let each = match (limit.by.is_empty(), limit.amounts.len()) {
        (true, _) => String::new(),
        (false, 0) => format!(" for each {}", format_key_path(limit)),
        (false, others) => format!(" for each {} (overrides: {others})", format_key_path(limit)),
    };
    let queues = match limit.queues.is_empty() {
        true => "all queues".to_owned(),
        false => format_queues(limit),
    };
    let stage = match limit.stage.as_str() {
        "" => String::new(),
        stage => format!("the stage {} of ", escape_name(stage)),
    };
    let note = match is_preparing {
        true => "; not enforced until all tasks are indexed by its keys",
        false => "",
    };
    format!(
        "{}: {amount}{each}, in {stage}{queues}{}{note}\n",
        escape_name(&limit.name),
        format_options(limit)
    )
}

fn format_usage_table(limit: &Limit, uses: &[&LimitUse]) -> String {
    if uses.is_empty() {
        return "no current usage\n".to_owned();
    }
    let first = match limit.by.is_empty() {
        true => "queue".to_owned(),
        false => format_key_path(limit),
    };
    let titles = [&*first, "amount", "reserved", "spent", "waiting", "status"];
    let rows = uses.iter().map(|taken| usage_row(taken));
    format_table(
        &[header_row(&titles)]
            .into_iter()
            .chain(rows)
            .collect::<Vec<_>>(),
    )
}

fn usage_row(taken: &LimitUse) -> Vec<String> {
    let counts = [taken.reserved, taken.spent, taken.waiting].map(format_units);
    let [reserved, spent, waiting] = counts;
    if !taken.queue.is_empty() {
        let none = String::new;
        return vec![
            escape_name(&taken.queue),
            none(),
            reserved,
            none(),
            waiting,
            none(),
        ];
    }
    let whose = match taken.key.as_str() {
        "" => "all".to_owned(),
        key => escape_control(&for_display(key)),
    };
    let amount = match taken.amount {
        0 => "no limit".to_owned(),
        amount => format_units(amount),
    };
    vec![
        whose,
        amount,
        reserved,
        spent,
        waiting,
        format_status(taken),
    ]
}

fn format_status(taken: &LimitUse) -> String {
    if taken.paused_until > 0 {
        return format_pause(taken);
    }
    // The role `monitor` gets no uuids.
    let has_capacity = match &*taken.first_uuid {
        "" => taken.first_needs == 0 || taken.first_needs == taken.oversized_needs,
        uuid => uuid == taken.oversized_uuid,
    };
    let status = match (has_capacity, taken.next_back) {
        (true, _) => None,
        (false, 0) => Some("full".to_owned()),
        (false, back) if is_smoothing(taken) => {
            Some(format!("smoothing, next claim {}", format_relative(back)))
        }
        (false, back) => Some(format!("full, capacity returns {}", format_relative(back))),
    };
    let oversized = (taken.oversized_needs > 0).then(|| {
        let task = match &*taken.oversized_uuid {
            "" => "a task".to_owned(),
            uuid => format!("task {}", escape_control(uuid)),
        };
        let needs = format_units(taken.oversized_needs);
        format!("{task} needs {needs} and can never fit: {OVERSIZED_REMEDY}")
    });
    let parts: Vec<String> = status.into_iter().chain(oversized).collect();
    match parts.is_empty() && taken.waiting > 0 {
        true => "not blocking".to_owned(),
        false => parts.join("; "),
    }
}

/// Whether the first task is blocked although enough units remain.
fn is_smoothing(taken: &LimitUse) -> bool {
    (1..=taken.amount - taken.reserved - taken.spent).contains(&taken.first_needs)
}

fn format_pause(taken: &LimitUse) -> String {
    let until = match taken.paused_until {
        i64::MAX => "indefinitely".to_owned(),
        until => format!("until {}", format_timestamp(until)),
    };
    match taken.pause_reason.as_str() {
        "" => format!("paused {until}"),
        why => format!("paused {until}: {}", escape_control(why)),
    }
}

/// The limit and the key that a task waits for, as in `org of acme`.
pub fn format_limit_key(taken: &LimitUse) -> String {
    match taken.key.as_str() {
        "" => format!("`{}`", escape_name(&taken.limit)),
        key => format!(
            "`{}` of {}",
            escape_name(&taken.limit),
            escape_control(&for_display(key))
        ),
    }
}
