//! The queue settings that are one number or switch. Their table drives validation, the conversions between the public and
//! the stored messages, merging, resetting, display and the version gate.
//!
//! A stored 0 is always the default. The other settings (pauses, groups, weights, ordering, the backoff and the rate limit) each have
//! rules of their own.

use std::ops::RangeInclusive;

use crate::proto::{durable, v1alpha1 as api};
use crate::version::Gate;

/// The maximum number of tasks, bytes or seconds in most settings.
pub const MAX: i64 = 1 << 40;
/// Removes a limit in a request.
pub const OFF: i64 = -1;
/// The maximum of a time limit or a wait, in seconds.
pub const YEAR_S: i64 = 365 * 24 * 3600;

macro_rules! scalars {
    ($($name:ident $stored:ident $unit:ident $max:tt $since:literal)+) => {
        /// The scalar settings, in the order in which they are displayed.
        pub const SCALARS: &[Scalar] = &[$(Scalar {
            name: stringify!($name),
            unit: Unit::$unit,
            max: $max,
            gate: Gate { since: $since },
            request: Field { get: |m| m.$name.map(Number::widen), set: |m, value| m.$name = value.map(Number::narrow) },
            command: Field { get: |m| m.$stored.map(Number::widen), set: |m, value| m.$stored = value.map(Number::narrow) },
            stored: Field { get: |m| Number::widen(m.$stored), set: |m, value| m.$stored = Number::narrow(value) },
            response: Field { get: |m| Number::widen(m.$name), set: |m, value| m.$name = Number::narrow(value) },
        }),+];
    };
}

// Old logs are replayed with these versions, so the version of a released row never changes.
scalars! {
//  public name              stored name              unit          maximum    first cluster version
    fair                     is_fair                  Switch        1          4
    dead_stops_order         dead_stops_order         Switch        1          4
    due_order                has_due_order            Switch        1          8
    max_in_flight            max_in_flight            Count         MAX        1
    max_in_flight_per_group  max_in_flight_per_group  Count         MAX        1
    max_claims_per_s         max_claims_per_s         Count         1_000_000  1
    max_waiting              max_waiting              Count         MAX        1
    max_waiting_per_group    max_waiting_per_group    Count         MAX        5
    default_max_attempts     default_max_attempts     Count         MAX        3
    default_timeout          default_timeout_s        Seconds       MAX        1
    default_claim_timeout    default_claim_timeout_s  Seconds       MAX        1
    retention                retention_s              Seconds       MAX        1
    dead_retention           dead_retention_s         Lifetime      MAX        7
    max_bytes                max_bytes                Bytes         MAX        7
    payload_retention        payload_retention_s      SecondsOrOff  MAX        6
    acceptable_wait          acceptable_wait_s        SecondsOrOff  YEAR_S     8
    time_limit               time_limit_s             Seconds       YEAR_S     9
}

/// The meaning of a setting's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// 1 is on.
    Switch,
    /// A number of tasks, claims or attempts.
    Count,
    /// A size.
    Bytes,
    /// A duration.
    Seconds,
    /// A duration, for which 0 is the server's default and -1 is off.
    SecondsOrOff,
    /// How long something is kept that is otherwise kept indefinitely.
    Lifetime,
}

/// A row of the table.
pub struct Scalar {
    /// The name of its field in the public messages.
    pub name: &'static str,
    /// The meaning of its number.
    pub unit: Unit,
    max: i64,
    /// Earlier cluster versions reject any value but 0.
    pub gate: Gate,
    /// Its field in a request; `None` keeps the current value.
    pub request: Field<api::SetQueueRequest, Option<i64>>,
    /// Its field in the log's command.
    pub command: Field<durable::SetQueue, Option<i64>>,
    /// Its field in the stored settings.
    pub stored: Field<durable::QueueSettings, i64>,
    /// Its field in a response.
    pub response: Field<api::QueueSettings, i64>,
}

impl Scalar {
    /// Its valid stored values.
    pub fn range(&self) -> RangeInclusive<i64> {
        -i64::from(self.unit == Unit::SecondsOrOff)..=self.max
    }

    /// Whether it is a limit, for which 0 could be read as "none". A request removes it with [`OFF`] instead.
    pub fn is_limit(&self) -> bool {
        matches!(self.unit, Unit::Count | Unit::Bytes | Unit::Lifetime)
    }

    /// The value with which a request sets a stored value.
    pub fn to_requested(&self, stored: i64) -> i64 {
        match stored {
            0 if self.is_limit() => OFF,
            stored => stored,
        }
    }

    /// The value that is stored for a valid request.
    pub fn to_stored(&self, requested: i64) -> i64 {
        match requested {
            OFF if self.is_limit() => 0,
            requested => requested,
        }
    }
}

/// Accesses a field of the message `M`, whatever its type.
pub struct Field<M, V> {
    get: fn(&M) -> V,
    set: fn(&mut M, V),
}

impl<M, V> Field<M, V> {
    /// Reads the field.
    pub fn get(&self, message: &M) -> V {
        (self.get)(message)
    }

    /// Writes the field.
    pub fn set(&self, message: &mut M, value: V) {
        (self.set)(message, value);
    }
}

trait Number {
    fn widen(self) -> i64;
    fn narrow(value: i64) -> Self;
}

impl Number for i64 {
    fn widen(self) -> i64 {
        self
    }

    fn narrow(value: i64) -> Self {
        value
    }
}

impl Number for u64 {
    fn widen(self) -> i64 {
        i64::try_from(self).unwrap_or(i64::MAX)
    }

    fn narrow(value: i64) -> Self {
        value.unsigned_abs()
    }
}

impl Number for bool {
    fn widen(self) -> i64 {
        self.into()
    }

    fn narrow(value: i64) -> Self {
        value != 0
    }
}
