//! Parses the metadata of a KEDA trigger. `docs/operations/autoscaling.md` describes the fields.

use std::ops::RangeInclusive;

use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::proto::scaler::ScaledObjectRef;
use crate::read::autoscaling::WorkerPool;

/// Fields that KEDA itself reads.
const KEDA_FIELDS: [&str; 8] = [
    "scalerAddress",
    "enableTLS",
    "unsafeSsl",
    "caCert",
    "tlsClientCert",
    "tlsClientKey",
    "tlsCertFile",
    "metricType",
];
/// The range of concurrent jobs that `corndogs work` supports.
const JOBS: RangeInclusive<u64> = 1..=1000;
const TASKS_PER_WORKER: RangeInclusive<u64> = 1..=1_000_000;
/// Up to a year.
const MAX_AGE_S: RangeInclusive<u64> = 1..=365 * 24 * 3600;
const NS_PER_S: u64 = 1_000_000_000;
/// The maximum number of characters of an unknown field's name that an error echoes.
const MAX_ECHOED_CHARS: usize = 64;

/// The trigger's token, if it has one.
pub fn token(object: &ScaledObjectRef) -> Option<&str> {
    fields(object).find_map(|(name, value)| (name == "token").then(|| value.trim()))
}

/// The queues that the trigger names.
pub fn queues(object: &ScaledObjectRef) -> impl Iterator<Item = &str> {
    let queues = fields(object).filter(|(name, _)| *name == "queue");
    let queues = queues.flat_map(|(_, value)| value.split(',').map(str::trim));
    queues.filter(|queue| !queue.is_empty())
}

/// All fields. For a name that ends in `FromEnv`, KEDA substitutes an environment variable of the workers' container,
/// but keeps the suffix.
fn fields(object: &ScaledObjectRef) -> impl Iterator<Item = (&str, &str)> {
    let fields = object.scaler_metadata.iter();
    fields.map(|(name, value)| (name.strip_suffix("FromEnv").unwrap_or(name), &**value))
}

/// Parses the worker pool that the trigger describes. `state` is the state to claim if the trigger specifies none.
///
/// # Errors
/// If a field is missing, unknown or invalid.
pub fn parse_worker_pool(object: &ScaledObjectRef, state: &str) -> CheckResult<WorkerPool> {
    let mut crew = WorkerPool {
        queues: queues(object).map(str::to_owned).collect(),
        state: state.to_owned(),
        jobs: 1,
        ..WorkerPool::default()
    };
    for (name, value) in fields(object) {
        match name {
            "queue" | "token" => {}
            "state" => value.clone_into(&mut crew.state),
            "workingState" => value.clone_into(&mut crew.working_state),
            "jobs" => crew.jobs = parse_number(name, value, JOBS)?,
            "tasksPerWorker" => {
                crew.tasks_per_worker = parse_number(name, value, TASKS_PER_WORKER)?
            }
            "maxAgeS" => crew.max_age_ns = parse_number(name, value, MAX_AGE_S)? * NS_PER_S,
            name if KEDA_FIELDS.contains(&name) => {}
            _ => {
                let name: String = name.chars().take(MAX_ECHOED_CHARS).collect();
                return invalid(&name, "unknown field for a Corndogs trigger");
            }
        }
    }
    if crew.queues.is_empty() {
        return invalid("queue", "must name the queue that the workers claim from");
    }
    validate::queues("queue", &crew.queues)?;
    validate::name("state", &crew.state)?;
    validate::name("workingState", &crew.working_state)?;
    // No additional worker is needed while a worker has a free job slot.
    crew.tasks_per_worker = crew.tasks_per_worker.max(crew.jobs);
    Ok(crew)
}

fn parse_number(name: &str, value: &str, range: RangeInclusive<u64>) -> CheckResult<u64> {
    let number = value.trim().parse().ok();
    let number = number.filter(|number| range.contains(number));
    number.map_or_else(
        || {
            let limit = format!(
                "must be an integer from {} to {}",
                range.start(),
                range.end()
            );
            invalid(name, limit)
        },
        Ok,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scaled_object(fields: &[(&str, &str)]) -> ScaledObjectRef {
        let fields = fields.iter();
        ScaledObjectRef {
            scaler_metadata: fields
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            ..ScaledObjectRef::default()
        }
    }

    #[test]
    fn all_fields_are_read() {
        let full = scaled_object(&[
            ("scalerAddress", "corndogs:5080"),
            ("queue", "mail, bills"),
            ("state", "checked"),
            ("workingState", "sending"),
            ("jobs", "4"),
            ("tasksPerWorker", "100"),
            ("maxAgeS", "60"),
            ("tokenFromEnv", "secret\n"),
        ]);
        let read = parse_worker_pool(&full, "submitted").unwrap();
        let expected = WorkerPool {
            queues: vec!["mail".into(), "bills".into()],
            state: "checked".into(),
            working_state: "sending".into(),
            jobs: 4,
            tasks_per_worker: 100,
            max_age_ns: 60 * NS_PER_S,
            max_occupied: None,
        };
        assert_eq!(read, expected);
        assert_eq!(token(&full), Some("secret"));
        let small = parse_worker_pool(
            &scaled_object(&[("queue", "mail"), ("jobs", "4")]),
            "submitted",
        )
        .unwrap();
        assert_eq!((&*small.state, small.tasks_per_worker), ("submitted", 4));
    }

    #[test]
    fn a_wrong_field_is_named() {
        let long = "x".repeat(1000);
        let wrong = [
            ("jobs", "0"),
            ("jobs", "many"),
            ("tasksPerWorker", "-1"),
            ("maxAgeS", "1.5"),
            ("state", &long),
            ("taskPerWorker", "2"),
        ];
        for (name, value) in wrong {
            let refused =
                parse_worker_pool(&scaled_object(&[("queue", "mail"), (name, value)]), "")
                    .unwrap_err();
            assert_eq!(refused.field, name);
            assert!(refused.to_string().len() < 200);
        }
        for nothing in [&[][..], &[("queue", " , ")]] {
            assert_eq!(
                parse_worker_pool(&scaled_object(nothing), "")
                    .unwrap_err()
                    .field,
                "queue"
            );
        }
        let refused =
            parse_worker_pool(&scaled_object(&[("queue", "mail"), (&long, "")]), "").unwrap_err();
        assert!(refused.to_string().len() < 200);
    }
}
