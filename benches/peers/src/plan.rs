//! The measurements in one round of `compare`.

use crate::peers::{self, Target};
use anyhow::{ensure, Context, Result};
use std::str::FromStr;

/// Where `start/corndogs.sh` listens.
const STARTED_NODES: [&str; 3] = ["127.0.0.1:17080", "127.0.0.1:17083", "127.0.0.1:17086"];

/// A Corndogs binary, given as `NAME=PATH [SERVER ARGUMENTS]`.
#[derive(Clone)]
pub struct Binary {
    name: String,
    command: String,
}

impl FromStr for Binary {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (name, command) = text.split_once('=').context("expected NAME=PATH")?;
        Ok(Self {
            name: name.into(),
            command: command.into(),
        })
    }
}

/// One client against one server.
pub struct Trial {
    pub peer: &'static str,
    pub label: String,
    /// The start script and its argument, unless the server is already running.
    pub start: Option<(&'static str, String)>,
    pub addrs: Vec<String>,
}

/// A name selects all trials of a peer, or the one with that label. No name selects all.
pub fn trials(
    names: &[String],
    cluster: &[String],
    binaries: &[Binary],
    nodes: usize,
) -> Result<Vec<Trial>> {
    ensure!(matches!(nodes, 1 | 3), "--nodes must be 1 or 3");
    let of = |target| trials_of(target, cluster, binaries, nodes);
    if names.is_empty() {
        return Ok(peers::TARGETS.iter().flat_map(of).collect());
    }
    let mut selected = Vec::new();
    for name in names {
        let peer = name.split_once('@').map_or(name.as_str(), |(peer, _)| peer);
        let mut trials = of(peers::find(peer)?);
        trials.retain(|trial| trial.peer == name || trial.label == *name);
        ensure!(
            !trials.is_empty(),
            "no --corndogs or --corndogs-bin provides a server for {name}"
        );
        selected.extend(trials);
    }
    Ok(selected)
}

fn trials_of(target: &Target, cluster: &[String], binaries: &[Binary], nodes: usize) -> Vec<Trial> {
    let peer = target.name;
    if let Some((script, variant)) = target.start {
        return vec![Trial {
            peer,
            label: peer.into(),
            start: Some((script, variant.into())),
            addrs: target.addrs.iter().map(|a| a.to_string()).collect(),
        }];
    }
    let running = (!cluster.is_empty()).then(|| Trial {
        peer,
        label: peer.into(),
        start: None,
        addrs: cluster.to_vec(),
    });
    let started = binaries.iter().map(|binary| Trial {
        peer,
        label: format!("{peer}@{}", binary.name),
        start: Some(("corndogs.sh", format!("{nodes} {}", binary.command))),
        addrs: STARTED_NODES[..nodes]
            .iter()
            .map(|a| a.to_string())
            .collect(),
    });
    running.into_iter().chain(started).collect()
}
