//! The kinds of faults.

use clap::ValueEnum;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// All nemeses that this machine supports
    All,
    /// kill -9, and an immediate or delayed restart
    Kill,
    /// SIGSTOP, and SIGCONT a while later
    Pause,
    /// SIGTERM, and a delayed restart
    Term,
    /// The leader is isolated: connections are reset or refused, or packets are held or dropped
    Partition,
    /// The cluster is partitioned into two halves
    Halves,
    /// A node can send but not receive, or the reverse
    OneWay,
    /// A node is repeatedly isolated and reconnected
    Flapping,
    /// All traffic to and from a node is dropped without a reset
    Blackhole,
    /// The links of one or all nodes have high latency, with jitter
    Slow,
    /// The links of one node have very low bandwidth
    Narrow,
    /// A node's log output is not read
    UnreadLog,
    /// Wall clocks jump by seconds to days, forward or back
    ClockJump,
    /// Wall clocks run at a tenth to ten times the normal speed
    ClockDrift,
    /// A node's disk fills up
    DiskFull,
    /// A node's disk has no free inode
    NoInodes,
    /// A backlog fills all disks, and workers drain it, while a node restarts
    FillDrain,
    /// Syncs and writes of a node's files fail
    FailingDisk,
    /// Syncs, writes or reads of a node's files stop returning
    HungDisk,
    /// One node loses power and all unsynced data
    Power,
    /// Two nodes lose power simultaneously
    PowerTwo,
    /// All nodes lose power simultaneously
    PowerAll,
    /// Bits flip in a file of a stopped node
    BitFlip,
    /// A file of a stopped node is truncated
    Truncate,
    /// One sector in a file of a stopped node is zeroed
    ZeroSector,
    /// Payload segments of two running nodes are damaged
    Segments,
    /// A node restarts with an empty disk
    Wipe,
    /// Nodes are added and removed, including the leader
    Membership,
    /// An operator tries to remove a healthy node while others are lost
    Mistake,
    /// Nodes switch to the version of --old-binary, and back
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
            Self::FillDrain => "fill-drain",
            Self::FailingDisk => "failing-disk",
            Self::HungDisk => "hung-disk",
            Self::Power => "power",
            Self::PowerTwo => "power-two",
            Self::PowerAll => "power-all",
            Self::BitFlip => "bit-flip",
            Self::Truncate => "truncate",
            Self::ZeroSector => "zero-sector",
            Self::Segments => "segments",
            Self::Wipe => "wipe",
            Self::Membership => "membership",
            Self::Mistake => "mistake",
            Self::Versions => "versions",
        }
    }

    /// How long faults last, in milliseconds: some shorter, some longer than an election and than the clients wait.
    pub(super) fn duration_range_ms(self) -> std::ops::Range<u64> {
        match self {
            Self::Power | Self::PowerTwo | Self::PowerAll => 0..1_000,
            _ => 300..4_000,
        }
    }
}
