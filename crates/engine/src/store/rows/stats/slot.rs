//! Time slots, and the retention of their statistics.

use crate::store::rows::key::{key_of_fields, key_of_kinds};

const NS_PER_MINUTE: i64 = 60_000_000_000;

/// The length of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resolution {
    /// 60 seconds.
    Minute = 1,
    /// 60 minutes.
    Hour = 2,
    /// 24 hours, by UTC.
    Day = 3,
    /// A minute's sum over all lanes. Sums are kept for longer, as they take one row each.
    MinuteSum = 4,
    /// An hour's sum over all lanes.
    HourSum = 5,
    /// A day's sum over all lanes.
    DaySum = 6,
    /// A minute's functions. They have their own slots, so that they never displace lanes and workers.
    FunctionMinute = 7,
    /// An hour's functions.
    FunctionHour = 8,
    /// A day's functions.
    FunctionDay = 9,
}

key_of_kinds!(Resolution: Minute, Hour, Day, MinuteSum, HourSum, DaySum, FunctionMinute, FunctionHour, FunctionDay);

impl Resolution {
    /// The resolutions with per-lane statistics, finest first.
    pub const ALL: [Self; 3] = [Self::Minute, Self::Hour, Self::Day];

    /// The slots of the same length that hold only sums.
    pub fn sums(self) -> Self {
        match self {
            Self::Minute | Self::MinuteSum | Self::FunctionMinute => Self::MinuteSum,
            Self::Hour | Self::HourSum | Self::FunctionHour => Self::HourSum,
            Self::Day | Self::DaySum | Self::FunctionDay => Self::DaySum,
        }
    }

    /// The slots of the same length that hold functions.
    pub fn functions(self) -> Self {
        match self.sums() {
            Self::MinuteSum => Self::FunctionMinute,
            Self::HourSum => Self::FunctionHour,
            _ => Self::FunctionDay,
        }
    }

    /// Whether a slot holds only the sum over all lanes.
    pub fn has_only_sums(self) -> bool {
        self == self.sums()
    }

    /// How long a slot is, nanoseconds.
    pub fn length_ns(self) -> i64 {
        match self {
            Self::Minute | Self::MinuteSum | Self::FunctionMinute => NS_PER_MINUTE,
            Self::Hour | Self::HourSum | Self::FunctionHour => 60 * NS_PER_MINUTE,
            Self::Day | Self::DaySum | Self::FunctionDay => 24 * 60 * NS_PER_MINUTE,
        }
    }

    /// How many slots are kept before the current one: 2 hours, 8 days, 100 days; sums of minutes for a day.
    pub fn retained_slots(self) -> u32 {
        match self {
            Self::Minute | Self::FunctionMinute => 120,
            Self::MinuteSum => 24 * 60,
            Self::Hour | Self::HourSum | Self::FunctionHour => 8 * 24,
            Self::Day | Self::DaySum | Self::FunctionDay => 100,
        }
    }

    /// The maximum number of rows retained; beyond that, the oldest slots are dropped.
    pub(in crate::store) fn max_cells(self) -> usize {
        match self {
            Self::Minute | Self::Hour | Self::FunctionMinute | Self::FunctionHour => 20_000,
            _ => 10_000,
        }
    }

    /// The slot that a time (nanoseconds since 1970) lies in.
    pub fn slot_of(self, at_ns: i64) -> SlotKey {
        // Times before 1970 count as the beginning of 1970. The minute of the latest time still fits a u32.
        let number = at_ns.max(0) / self.length_ns();
        SlotKey {
            resolution: self,
            number: u32::try_from(number).unwrap_or(u32::MAX),
        }
    }

    /// The first slot that is still kept at `now_ns`.
    pub fn first_retained(self, now_ns: i64) -> SlotKey {
        let now = self.slot_of(now_ns);
        SlotKey {
            number: now.number.saturating_sub(self.retained_slots()),
            ..now
        }
    }
}

/// A slot of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotKey {
    /// The slot's length.
    pub resolution: Resolution,
    /// The slot's index, counted from 1970.
    pub number: u32,
}

key_of_fields!(SlotKey { resolution, number });

impl SlotKey {
    /// When it begins, nanoseconds since 1970.
    pub fn begin_ns(self) -> i64 {
        i64::from(self.number).saturating_mul(self.resolution.length_ns())
    }

    /// The next slot.
    pub fn next(self) -> Self {
        Self {
            number: self.number.saturating_add(1),
            ..self
        }
    }

    /// When the next slot begins, nanoseconds since 1970.
    pub fn end_ns(self) -> i64 {
        self.next().begin_ns()
    }
}
