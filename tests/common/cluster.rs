//! A cluster of real processes on free ports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use corndogs::proto::cluster::StatusResponse;
use futures::future::join_all;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Api, Random, ServerSetup, TEST_TIMEOUT, binary, wait_until};
pub use node::Node;

mod node;

/// Two clusters at a time: the machine is small, and one test's load is another's late heartbeat.
static CLUSTER_PERMITS: Semaphore = Semaphore::const_new(2);
/// How many bytes of each node's stderr are shown when a test fails.
const STDERR_TAIL_LINES: usize = 150;

/// The result of a `corndogs` command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `corndogs ARGS` with an empty environment.
pub async fn run_corndogs(args: &[&str]) -> CommandOutput {
    let mut command = Command::new(binary());
    command.args(args).env_clear().stdin(Stdio::null());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap());
    let output = output.await.unwrap();
    CommandOutput {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Nodes by id. All are killed when it is dropped.
pub struct Cluster {
    pub nodes: BTreeMap<u64, Node>,
    setup: ServerSetup,
    _turn: Option<SemaphorePermit<'static>>,
}

impl Cluster {
    /// Nodes 1 to n, all of them ready.
    pub async fn start(nodes: u64) -> Self {
        Self::start_with(nodes, |setup| setup).await
    }

    /// The same with more options, which all nodes get.
    pub async fn start_with(
        nodes: u64,
        configure: impl FnOnce(ServerSetup) -> ServerSetup,
    ) -> Self {
        let mut cluster = Self::unstarted_with(nodes, configure).await;
        for id in cluster.ids() {
            cluster.node_mut(id).start();
        }
        cluster.wait_all_ready().await;
        cluster
    }

    /// For tests without faults: a stall of a busy machine doesn't cause an election.
    pub async fn start_with_stable_leader(nodes: u64) -> Self {
        Self::start_with(nodes, |setup| setup.arg("--election-timeout", "6s")).await
    }

    /// Nodes 1 to n, none of them started. Waits until no other test has a cluster.
    pub async fn unstarted(nodes: u64) -> Self {
        Self::unstarted_with(nodes, |setup| setup).await
    }

    async fn unstarted_with(
        nodes: u64,
        configure: impl FnOnce(ServerSetup) -> ServerSetup,
    ) -> Self {
        let turn = CLUSTER_PERMITS.acquire().await.unwrap();
        let setup = configure(ServerSetup::new(&PathBuf::new()));
        Self::new(1..=nodes, setup, Some(turn))
    }

    /// Another cluster at the same time; none of its nodes is started.
    pub fn unstarted_sibling(&self, ids: impl IntoIterator<Item = u64>) -> Self {
        Self::new(ids, self.setup.clone(), None)
    }

    fn new(
        ids: impl IntoIterator<Item = u64>,
        setup: ServerSetup,
        turn: Option<SemaphorePermit<'static>>,
    ) -> Self {
        let nodes: BTreeMap<u64, Node> = ids
            .into_iter()
            .map(|id| (id, Node::new(id, &setup)))
            .collect();
        let mut cluster = Self {
            nodes,
            setup,
            _turn: turn,
        };
        let members = cluster.members_arg();
        for node in cluster.nodes.values_mut() {
            node.members.clone_from(&members);
        }
        cluster
    }

    /// The value of `--members` for all nodes of this cluster.
    pub fn members_arg(&self) -> String {
        let members = self.nodes.values().map(Node::member_arg);
        members.collect::<Vec<_>>().join(",")
    }

    /// Adds a node that knows the others, without starting it.
    pub fn add(&mut self, id: u64) -> &mut Node {
        self.nodes.insert(id, Node::new(id, &self.setup));
        let members = self.members_arg();
        let node = self.node_mut(id);
        node.members = members;
        node
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// All ids except this one.
    pub fn other_ids(&self, id: u64) -> Vec<u64> {
        self.ids()
            .into_iter()
            .filter(|other| *other != id)
            .collect()
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub fn api(&self, id: u64) -> Api {
        Api::connect_lazy(self.node(id).grpc)
    }

    /// The client addresses of all nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.values().map(|node| node.grpc).collect()
    }

    /// Nodes whose processes run and are not paused.
    pub fn serving_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.is_serving())
    }

    /// Waits until all nodes use the newest cluster version that they agree to.
    pub async fn wait_for_newest_version(&self) {
        for node in self.serving_nodes() {
            wait_until("the newest cluster version", async || {
                let agreed = node.own_status().await?.agreed_version;
                (node.status().await?.cluster_version == agreed).then_some(())
            })
            .await;
        }
    }

    /// Waits until every node that runs is ready.
    pub async fn wait_all_ready(&mut self) {
        for id in self.ids() {
            if self.node(id).is_serving() {
                self.node_mut(id).wait_ready().await;
            }
        }
    }

    /// The leader that most of the serving nodes agree on.
    pub async fn leader(&self) -> u64 {
        wait_until("a leader", async || self.current_leader().await).await
    }

    async fn current_leader(&self) -> Option<u64> {
        let answers = join_all(self.serving_nodes().map(Node::status)).await;
        let answers: Vec<StatusResponse> = answers.into_iter().flatten().collect();
        let newest = answers.iter().max_by_key(|status| status.term)?;
        let agree = answers
            .iter()
            .filter(|status| (status.term, status.leader) == (newest.term, newest.leader));
        let leads = self.nodes.get(&newest.leader)?.is_serving();
        (leads && 2 * agree.count() > self.serving_nodes().count()).then_some(newest.leader)
    }

    /// A serving node that is not the leader, and the leader.
    pub async fn follower_and_leader(&self, random: &mut Random) -> (u64, u64) {
        let leader = self.leader().await;
        let followers: Vec<u64> = self
            .serving_nodes()
            .map(|node| node.id)
            .filter(|id| *id != leader)
            .collect();
        let follower = followers[random.below(followers.len() as u64) as usize];
        (follower, leader)
    }

    /// Waits until all serving nodes have the same log index and the same state hash. Nobody may write meanwhile.
    pub async fn assert_same_state(&self) {
        let patience = Instant::now() + TEST_TIMEOUT;
        loop {
            let own = join_all(self.serving_nodes().map(Node::own_status)).await;
            let seen: Vec<_> = own
                .iter()
                .map(|own| own.as_ref().map(|own| (own.applied_index, own.state_hash)))
                .collect();
            if let Some(Some(first)) = seen.first() {
                let level = |one: &Option<(u64, u64)>| one.is_some_and(|(at, _)| at == first.0);
                if seen.iter().all(level) {
                    let hashes: Vec<_> = self
                        .serving_nodes()
                        .map(|node| node.id)
                        .zip(&seen)
                        .collect();
                    assert!(
                        seen.iter().all(|one| *one == Some(*first)),
                        "the nodes hold different states at the same index (id, (index, hash)): {hashes:x?}"
                    );
                    return;
                }
            }
            assert!(
                Instant::now() < patience,
                "the nodes don't get to the same index in {TEST_TIMEOUT:?}: {own:#?}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a node whose log ends at this index can catch up only by a snapshot.
    pub async fn wait_for_purge(&self, index: u64) {
        for node in self.serving_nodes() {
            super::wait_for_purge(node.data_dir(), index).await;
        }
    }

    /// Runs `corndogs cluster WORDS -a NODE`.
    pub async fn run_command(&self, asked: u64, words: &[&str]) -> CommandOutput {
        let address = self.node(asked).grpc.to_string();
        run_corndogs(&[&["cluster"][..], words, &["-a", address.as_str()]].concat()).await
    }

    /// Runs it, and panics if it fails.
    pub async fn run_command_ok(&self, asked: u64, words: &[&str]) -> CommandOutput {
        let mut said = self.run_command(asked, words).await;
        // A target that is catching up can lose the election, and the error asks for a retry.
        if said.stderr.contains("became the leader instead") {
            said = self.run_command(asked, words).await;
        }
        assert_eq!(said.code, Some(0), "corndogs cluster {words:?}: {said:?}");
        said
    }

    /// The nodes' roles as one node reports them, once no role is temporary.
    pub async fn roles(&self, asked: u64) -> BTreeMap<u64, String> {
        let status = wait_until("a status", async || self.node(asked).status().await).await;
        let roles = status.nodes.into_iter().map(|node| (node.id, node.role));
        roles.collect()
    }

    /// Waits until this node reports one leader and otherwise only followers, with exactly these ids.
    pub async fn wait_for_members(&self, asked: u64, ids: &[u64]) {
        let patience = Instant::now() + TEST_TIMEOUT;
        loop {
            let roles = self.roles(asked).await;
            let leaders = roles.values().filter(|role| *role == "leader").count();
            let followers = roles.values().filter(|role| *role == "follower").count();
            if roles.keys().eq(ids) && leaders == 1 && followers == ids.len() - 1 {
                return;
            }
            assert!(
                Instant::now() < patience,
                "node {asked} shows {roles:?} instead of a leader and followers {ids:?}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.values_mut().for_each(Node::kill);
        if !std::thread::panicking() {
            return;
        }
        for node in self.nodes.values() {
            let stderr = node.stderr();
            let lines: Vec<&str> = stderr.lines().collect();
            let hidden = lines.len().saturating_sub(STDERR_TAIL_LINES);
            eprintln!("--- stderr of node {} ({hidden} lines before):", node.id);
            eprintln!("{}", lines[hidden..].join("\n"));
        }
    }
}
