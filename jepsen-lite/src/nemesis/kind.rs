//! The ways to break a cluster.

use clap::ValueEnum;

/// A way to break a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// All that this machine can do
    All,
    /// kill -9, and a start a while later or at once
    Kill,
    /// SIGSTOP, and SIGCONT a while later
    Pause,
    /// SIGTERM, and a start a while later
    Term,
    /// The leader is cut off from all others: resets, refusals, or packets that wait or vanish
    Partition,
    /// Two halves that don't reach each other
    Halves,
    /// A node is heard and hears nothing, or the other way round
    OneWay,
    /// A node is cut off and reached again, many times
    Flapping,
    /// All that a node sends and is sent vanishes without a reset
    Blackhole,
    /// Links of one node or of all are slow, with jitter
    Slow,
    /// Links of one node take few bytes a second
    Narrow,
    /// A node runs while nobody reads its log
    UnreadLog,
    /// Wall clocks jump by seconds to days, forward or back
    ClockJump,
    /// Wall clocks go at a tenth to ten times the speed
    ClockDrift,
    /// A node's disk fills up
    DiskFull,
    /// A node's disk has no free inode
    NoInodes,
    /// Syncs and writes of a node's files fail
    FailingDisk,
    /// One node loses power, and all that it had not synced
    Power,
    /// Two nodes lose power in the same moment
    PowerTwo,
    /// All nodes lose power in the same moment
    PowerAll,
    /// Bits flip in a file of a stopped node
    BitFlip,
    /// A file of a stopped node is cut off
    Truncate,
    /// One sector in a file of a stopped node is zeroed
    ZeroSector,
    /// A node comes back with an empty disk
    Wipe,
    /// Nodes are added and removed, the leader among them
    Membership,
    /// The wrong node is to be removed, while others are lost
    Mistake,
    /// Nodes are replaced by the version of --old-binary, and back
    Versions,
}

impl Nemesis {
    /// Its name as an option.
    pub fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Term => "term",
            Self::Partition => "partition",
            Self::Halves => "halves",
            Self::OneWay => "one-way",
            Self::Flapping => "flapping",
            Self::Blackhole => "blackhole",
            Self::Slow => "slow",
            Self::Narrow => "narrow",
            Self::UnreadLog => "unread-log",
            Self::ClockJump => "clock-jump",
            Self::ClockDrift => "clock-drift",
            Self::DiskFull => "disk-full",
            Self::NoInodes => "no-inodes",
            Self::FailingDisk => "failing-disk",
            Self::Power => "power",
            Self::PowerTwo => "power-two",
            Self::PowerAll => "power-all",
            Self::BitFlip => "bit-flip",
            Self::Truncate => "truncate",
            Self::ZeroSector => "zero-sector",
            Self::Wipe => "wipe",
            Self::Membership => "membership",
            Self::Mistake => "mistake",
            Self::Versions => "versions",
        }
    }

    /// How long faults last, in milliseconds: some shorter, some longer than an election and than the clients wait.
    pub(super) fn lasts_ms(self) -> std::ops::Range<u64> {
        match self {
            Self::Power | Self::PowerTwo | Self::PowerAll => 0..1_000,
            _ => 300..4_000,
        }
    }
}
