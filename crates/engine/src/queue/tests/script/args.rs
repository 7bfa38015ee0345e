//! Reads the arguments of scripts' commands.

use corndogs_protocol::queue_settings::{SCALARS, Scalar, Unit};
use goldenscript::ArgumentConsumer;

use super::Result;
use super::limits::{read_names, take_pairs};
use crate::proto::durable;
use crate::queue::tests::{bytes_of, submit, uuid_of};

const NS_PER_S: i64 = 1_000_000_000;

/// `queues=a,b` are further queues; then `queue` has no default.
pub fn read_claim(args: &mut ArgumentConsumer) -> Result<durable::Claim> {
    let queues = args.take_key("queues").unwrap_or_default().split(',');
    let queues: Vec<String> = queues
        .filter(|queue| !queue.is_empty())
        .map(Into::into)
        .collect();
    let default = if queues.is_empty() { "default" } else { "" };
    let rivals = args
        .take_key("rivals")
        .map(|states| durable::AwaitedStates {
            queue: "default".into(),
            states: states.split_whitespace().map(Into::into).collect(),
        });
    Ok(durable::Claim {
        rivals: Vec::from_iter(rivals),
        queue: args.take_key("queue").unwrap_or(default).into(),
        current_state: args.take_key("state").unwrap_or("submitted").into(),
        override_timeout_s: read_number(args, "timeout")?,
        default_timeout_s: read_number(args, "default")?,
        override_current_state: args.take_key("to").unwrap_or_default().into(),
        override_auto_target_state: args.take_key("auto").unwrap_or_default().into(),
        worker: args.take_key("worker").unwrap_or_default().into(),
        session: args.take_key("session").unwrap_or_default().into(),
        queues,
        queue_weights: take_pairs(args, "weights")?,
        reports_lost_attempts: args.take_key("reports_lost") == Some("yes"),
        confirms_late_tasks: args.take_key("confirms") == Some("late"),
        needs_previous: args.take_key("needs_previous") == Some("yes"),
        only_replays: args.take_key("only_replays") == Some("yes"),
        reporting_slots: read_number(args, "slots")?.try_into()?,
        worker_id: read_number(args, "worker_id")?.try_into()?,
        ..Default::default()
    })
}

/// The tasks `a/b/c`.
pub fn read_uuids(args: &mut ArgumentConsumer) -> Result<Vec<bytes::Bytes>> {
    let names = read_names(args.next_pos().ok_or("no names")?);
    Ok(names.iter().map(|name| bytes_of(uuid_of(name))).collect())
}

/// A scalar setting's name in scripts.
fn script_key(setting: &Scalar) -> &'static str {
    match setting.name {
        "max_in_flight_per_group" => "per_group",
        "max_claims_per_s" => "claims_per_s",
        "dead_stops_order" => "dead_stops",
        "payload_retention" => "payloads",
        name => name.trim_start_matches("default_"),
    }
}

/// Only given settings change: `set queue=q paused=true max_in_flight=3`.
pub fn read_settings(args: &mut ArgumentConsumer) -> Result<durable::SetQueue> {
    let queue = args.take_key("queue").unwrap_or("default").into();
    let pause_function = read_function_pause(args)?;
    let pause_state = read_state_pause(args)?;
    let default_backoff = args.take_key("backoff").map(read_backoff).transpose()?;
    let mut scalars = durable::SetQueue::default();
    for setting in SCALARS {
        let value = match (args.take_key(script_key(setting)), setting.unit) {
            (text, Unit::Switch) => yes_or_no(text).map(i64::from),
            (text, _) => text.map(str::parse).transpose()?,
        };
        setting.command.set(&mut scalars, value);
    }
    Ok(durable::SetQueue {
        default_backoff,
        pause_function,
        pause_state,
        is_paused: args.take_key("paused").map(|paused| paused == "true"),
        group_by: args.take_key("group_by").map(Into::into),
        weights: take_pairs(args, "weights")?,
        order_by: args.take_key("order_by").map(|keys| durable::OrderBy {
            keys: read_names(keys),
        }),
        rate_limit: args.take_key("rate").map(read_rate).transpose()?,
        pause_s: read_number(args, "for")?,
        pause_reason: args.take_key("reason").map(Into::into),
        queue,
        ..scalars
    })
}

/// Only given settings change: `set_stage paid queue=q max_attempts=3 rate_limit="5/1" clear=yes`.
pub fn read_stage(args: &mut ArgumentConsumer) -> Result<durable::SetQueue> {
    let stage = durable::SetStage {
        stage: args.next_pos().ok_or("no stage")?.into(),
        max_attempts: take_number(args, "max_attempts")?,
        backoff: args.take_key("backoff").map(read_backoff).transpose()?,
        claim_timeout_s: take_number(args, "claim_timeout")?,
        time_limit_s: take_number(args, "time_limit")?,
        max_in_flight: args.take_key("max_in_flight").map(str::parse).transpose()?,
        rate_limit: args.take_key("rate_limit").map(read_rate).transpose()?,
        acceptable_wait_s: take_number(args, "acceptable_wait")?,
        max_wait_s: take_number(args, "max_wait")?,
        after_max_wait: args.take_key("after_max_wait").map(Into::into),
        releases_key: yes_or_no(args.take_key("releases_key")),
        clear: args.take_key("clear") == Some("yes"),
    };
    Ok(durable::SetQueue {
        queue: args.take_key("queue").unwrap_or("default").into(),
        stage: Some(stage),
        ..durable::SetQueue::default()
    })
}

fn take_number(args: &mut ArgumentConsumer, key: &str) -> Result<Option<i64>> {
    Ok(args.take_key(key).map(str::parse).transpose()?)
}

fn read_function_pause(args: &mut ArgumentConsumer) -> Result<Option<durable::PauseFunction>> {
    let paused = args.take_key("pause_function");
    let Some(function) = paused.or(args.take_key("resume_function")) else {
        return Ok(None);
    };
    Ok(Some(durable::PauseFunction {
        function: function.into(),
        is_paused: paused.is_some(),
        pause_s: read_number(args, "for")?,
        reason: args.take_key("reason").unwrap_or_default().into(),
    }))
}

fn read_state_pause(args: &mut ArgumentConsumer) -> Result<Option<durable::PauseState>> {
    let paused = args.take_key("pause_state");
    let Some(state) = paused.or(args.take_key("resume_state")) else {
        return Ok(None);
    };
    Ok(Some(durable::PauseState {
        state: state.into(),
        is_paused: paused.is_some(),
        pause_s: read_number(args, "for")?,
        reason: args.take_key("reason").unwrap_or_default().into(),
    }))
}

/// Parses `AMOUNT/SECONDS`.
fn read_rate(text: &str) -> Result<durable::RateLimit> {
    let (amount, per_s) = text.split_once('/').ok_or("no period")?;
    Ok(durable::RateLimit {
        amount: amount.parse()?,
        per_s: per_s.parse()?,
    })
}

fn yes_or_no(text: Option<&str>) -> Option<bool> {
    text.map(|text| text == "yes")
}

pub fn read_key(name: &str, args: &mut ArgumentConsumer) -> Result<Option<durable::RequestKey>> {
    let Some(key) = args.take_key("key") else {
        return Ok(None);
    };
    let request = args.take_key("request").unwrap_or(name);
    let window_ns = match args.take_key("window") {
        Some("max") => i64::MAX,
        Some(seconds) => seconds.parse::<i64>()? * NS_PER_S,
        None => 600 * NS_PER_S,
    };
    Ok(Some(durable::RequestKey {
        key: key.into(),
        request_digest: bytes_of(uuid_of(request)),
        window_ns,
        skips_empty: args.take_key("empty") == Some("skipped"),
        caller: args.take_key("caller").unwrap_or_default().into(),
    }))
}

pub fn read_submit(name: &str, args: &mut ArgumentConsumer) -> Result<durable::Submit> {
    let mut submit = submit(name);
    submit.client_uuid = args.take_key("uuid") == Some("client");
    submit.is_default_timeout = args.take_key("timeout_of") == Some("server");
    submit.timeout_s = read_number(args, "timeout")?;
    submit.claim_timeout_s = read_number(args, "claim_timeout")?;
    submit.priority = read_number(args, "priority")?;
    submit.payload = read_payload(args);
    submit.max_attempts = read_number(args, "max_attempts")?;
    submit.not_before_ns = args.take_key("not_before").map_or(Ok(0), read_time)?;
    submit.backoff = args.take_key("backoff").map(read_backoff).transpose()?;
    let of_queue = |of: &str| of == "queue";
    submit.queue_max_attempts = args.take_key("attempts_of").map(of_queue);
    submit.queue_backoff = args.take_key("backoff_of").map(of_queue);
    submit.keeps_result = args.take_key("result") == Some("kept");
    submit.expires_s = read_number(args, "expires")?;
    submit.run = args.take_key("run").unwrap_or_default().into();
    submit.costs = take_pairs(args, "costs")?;
    submit.unique_key = args.take_key("unique").unwrap_or_default().into();
    submit.set_unique_mode(match args.take_key("mode") {
        None => durable::UniqueMode::Keep,
        Some("replace") => durable::UniqueMode::Replace,
        Some("debounce") => durable::UniqueMode::Debounce,
        Some(mode) => return Err(format!("no such mode: {mode}").into()),
    });
    for (key, uuids) in [("after", &mut submit.after), ("before", &mut submit.before)] {
        let names = args.take_key(key).unwrap_or_default().split('/');
        let names = names.filter(|name| !name.is_empty());
        uuids.extend(names.map(|name| bytes_of(uuid_of(name))));
    }
    submit.set_if_part_fails(match args.take_key("if_part_fails") {
        None => durable::IfPartFails::Unspecified,
        Some("run") => durable::IfPartFails::Run,
        Some("wait") => durable::IfPartFails::Wait,
        Some("cancel") => durable::IfPartFails::Cancel,
        Some(what) => return Err(format!("cannot {what}").into()),
    });
    for entry in args.take_key("meta").unwrap_or_default().split_whitespace() {
        let (key, value) = entry.split_once('=').ok_or("no value")?;
        submit.metadata.insert(key.into(), value.into());
    }
    let auto = args.take_key("auto");
    submit.times_out_waiting = auto.is_some();
    if let Some(auto) = auto {
        submit.auto_target_state = auto.into();
    }
    for (key, field) in [
        ("queue", &mut submit.queue),
        ("state", &mut submit.current_state),
    ] {
        if let Some(value) = args.take_key(key) {
            *field = value.into();
        }
    }
    Ok(submit)
}

pub fn read_payload(args: &mut ArgumentConsumer) -> bytes::Bytes {
    let payload = args.take_key("payload").unwrap_or_default();
    bytes::Bytes::copy_from_slice(payload.as_bytes())
}

pub fn read_number(args: &mut ArgumentConsumer, key: &str) -> Result<i64> {
    Ok(match args.take_key(key) {
        Some("max") => i64::MAX,
        Some("min") => i64::MIN,
        Some(number) => number.parse()?,
        None => 0,
    })
}

pub fn read_time(time: &str) -> Result<i64> {
    if time == "max" {
        return Ok(i64::MAX);
    }
    let (seconds, ns) = time.split_once('+').unwrap_or((time, "0"));
    Ok(seconds.parse::<i64>()? * NS_PER_S + ns.parse::<i64>()?)
}

/// Initial delay, cap, factor and jitter, as in `5/60/200/0`.
pub fn read_backoff(text: &str) -> Result<durable::Backoff> {
    let numbers: std::result::Result<Vec<i64>, _> = text.split('/').map(str::parse).collect();
    let numbers: [i64; 4] = numbers?.try_into().map_err(|_| "expected four numbers")?;
    let [initial_s, cap_s, factor_percent, jitter_percent] = numbers;
    Ok(durable::Backoff {
        initial_s,
        cap_s,
        factor_percent,
        jitter_percent,
    })
}

pub fn read_deadline(deadline: &str) -> Result<durable::Deadline> {
    let (at, seq) = deadline.split_once('/').ok_or("no sequence number")?;
    Ok(durable::Deadline {
        at_ns: read_time(at)?,
        seq: seq.parse()?,
    })
}

/// Parses queues as in an access file; a `!` prefix marks an exclusion.
pub fn read_queues(text: &str) -> durable::Queues {
    let (except, names): (Vec<&str>, Vec<&str>) =
        text.split('/').partition(|name| name.starts_with('!'));
    durable::Queues {
        names: names.into_iter().map(str::to_owned).collect(),
        except: except.iter().map(|name| name[1..].to_owned()).collect(),
    }
}

/// `handler=running ran=2 declared=3 once=yes beside=1`
pub fn read_report(args: &mut ArgumentConsumer) -> Result<Option<durable::HandlerReport>> {
    let Some(state) = args.take_key("handler") else {
        return Ok(None);
    };
    let state =
        durable::HandlerState::from_str_name(&format!("HANDLER_STATE_{}", state.to_uppercase()));
    Ok(Some(durable::HandlerReport {
        state: state.ok_or("no such handler state")?.into(),
        run_time_ns: args.take_key("ran").map_or(Ok(0), read_time)?,
        fallback_max_attempts: read_number(args, "declared")?,
        at_most_once: args.take_key("once") == Some("yes"),
        running_attempt: read_number(args, "beside")?,
        is_stopping: args.take_key("stopping") == Some("yes"),
    }))
}
