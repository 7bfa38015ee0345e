//! The requirements of the nemeses, and which of them this machine meets.

use std::collections::BTreeMap;

use super::kind::Nemesis;
use crate::RunError;
use crate::cluster::{FaultFeatures, clock, strace, volume};

/// `fill-drain` takes minutes, so it would displace the other faults of a shorter run.
const FILL_DRAIN_MIN_TIME_S: u64 = 600;

/// Something that not every machine or run offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Requirement {
    /// Enough nodes to go on without one of them.
    Peers,
    /// Proxies between the nodes.
    Links,
    /// A disk for each node.
    Volumes,
    /// libfaketime.
    Clocks,
    /// strace.
    Tracer,
    /// Another version of the server.
    OldBinary,
}

impl Nemesis {
    fn requirements(self) -> &'static [Requirement] {
        match self {
            Self::All | Self::Kill | Self::Pause | Self::Term | Self::UnreadLog => &[],
            Self::Partition
            | Self::Halves
            | Self::OneWay
            | Self::Flapping
            | Self::Blackhole
            | Self::Slow
            | Self::Narrow => &[Requirement::Peers, Requirement::Links],
            Self::ClockJump | Self::ClockDrift => &[Requirement::Clocks],
            Self::FailingDisk | Self::HungDisk => &[Requirement::Tracer],
            Self::DiskFull | Self::NoInodes | Self::FillDrain | Self::Power | Self::PowerAll => {
                &[Requirement::Volumes]
            }
            Self::PowerTwo => &[Requirement::Peers, Requirement::Volumes],
            Self::BitFlip
            | Self::Truncate
            | Self::ZeroSector
            | Self::Segments
            | Self::Wipe
            | Self::Membership
            | Self::Mistake => &[Requirement::Peers],
            Self::Versions => &[Requirement::Peers, Requirement::OldBinary],
        }
    }
}

/// What is known about the run beforehand.
#[derive(Debug, Clone, Copy)]
pub struct Environment {
    /// The number of nodes.
    pub nodes: u64,
    /// Whether there is another version of the server.
    pub has_old_binary: bool,
    /// The duration of the run, in seconds.
    pub time_s: u64,
}

impl Environment {
    /// Why `all` does not include a nemesis that could run.
    fn exclusion_reason(self, nemesis: Nemesis) -> Option<String> {
        let is_suitable = self.time_s >= FILL_DRAIN_MIN_TIME_S && !self.has_old_binary;
        (nemesis == Nemesis::FillDrain && !is_suitable).then(|| {
            format!("unless it is named, it requires --time {FILL_DRAIN_MIN_TIME_S} or more, and no --old-binary")
        })
    }

    async fn unsupported_reason(self, need: Requirement) -> Option<String> {
        match need {
            Requirement::Peers => (self.nodes < 3).then(|| {
                let nodes = self.nodes;
                format!("it requires at least 3 nodes, not {nodes}; see --nodes")
            }),
            Requirement::Links => None,
            Requirement::Volumes => volume::unsupported_reason().await,
            Requirement::Clocks => clock::unsupported_reason(),
            Requirement::Tracer => strace::unsupported_reason().await,
            Requirement::OldBinary => {
                let why =
                    "it requires another version of the server; specify one with --old-binary";
                (!self.has_old_binary).then(|| why.to_owned())
            }
        }
    }
}

/// The nemeses of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Those that can run.
    pub nemeses: Vec<Nemesis>,
    /// Those that can't, and why.
    pub left_out: BTreeMap<String, String>,
}

/// Finds out which nemeses can run here.
///
/// # Errors
/// If one that was requested by name can't.
pub async fn select_supported(
    asked: &[Nemesis],
    machine: Environment,
) -> Result<Selection, RunError> {
    use clap::ValueEnum;
    let is_all = asked.contains(&Nemesis::All);
    let all: Vec<Nemesis> = match is_all {
        true => Nemesis::value_variants().to_vec(),
        false => asked.to_vec(),
    };
    let mut found: BTreeMap<Requirement, Option<String>> = BTreeMap::new();
    let mut chosen = Selection {
        nemeses: Vec::new(),
        left_out: BTreeMap::new(),
    };
    for nemesis in all.into_iter().filter(|one| *one != Nemesis::All) {
        let excluded = machine.exclusion_reason(nemesis);
        let mut missing = excluded.filter(|_| !asked.contains(&nemesis));
        for need in nemesis.requirements() {
            if !found.contains_key(need) {
                found.insert(*need, machine.unsupported_reason(*need).await);
            }
            missing = missing.or(found.get(need).cloned().flatten());
        }
        match missing {
            None if chosen.nemeses.contains(&nemesis) => {}
            None => chosen.nemeses.push(nemesis),
            Some(why) if is_all => drop(chosen.left_out.insert(nemesis.name().to_owned(), why)),
            Some(why) => {
                let name = nemesis.name();
                return Err(format!("--nemesis {name} cannot run here: {why}").into());
            }
        }
    }
    Ok(chosen)
}

/// What the nodes need for these nemeses.
pub fn required_features(nemeses: &[Nemesis]) -> FaultFeatures {
    let needs = |need| nemeses.iter().any(|one| one.requirements().contains(&need));
    FaultFeatures {
        links: needs(Requirement::Links),
        volumes: needs(Requirement::Volumes),
        clocks: needs(Requirement::Clocks),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINGLE_NODE: Environment = Environment {
        nodes: 1,
        has_old_binary: false,
        time_s: 90,
    };

    #[tokio::test]
    async fn what_is_asked_for_and_impossible_is_an_error() {
        let error = select_supported(&[Nemesis::Halves], SINGLE_NODE)
            .await
            .unwrap_err();
        assert!(
            error
                .to_string()
                .contains("--nemesis halves cannot run here")
        );
        assert!(error.to_string().contains("--nodes"));
    }

    #[tokio::test]
    async fn all_is_what_can_be_done_and_says_what_not() {
        let chosen = select_supported(&[Nemesis::All], SINGLE_NODE)
            .await
            .unwrap();
        assert!(chosen.nemeses.contains(&Nemesis::Kill));
        assert!(!chosen.nemeses.contains(&Nemesis::All));
        assert!(chosen.left_out["versions"].contains("--nodes"));
        assert!(chosen.left_out.contains_key("halves"));
        assert!(chosen.left_out["fill-drain"].contains("--time"));
    }

    #[test]
    fn names_are_those_of_the_options() {
        use clap::ValueEnum;
        for nemesis in Nemesis::value_variants() {
            let option = nemesis.to_possible_value().unwrap();
            assert_eq!(option.get_name(), nemesis.name());
        }
    }
}
