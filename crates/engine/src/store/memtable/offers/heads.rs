//! The head of each group: its first claimable task. A claim examines only heads, however many tasks the groups have.
//!
//! These queries ignore limits.

use uuid::Uuid;

use super::Offers;
use super::node::Node;
use crate::store::memtable::claim_wakeups::Lane;
use crate::store::rows::{ClaimOrder, Name};

impl Offers {
    /// The nodes whose head comes after a position, or all that have a head, in claim order.
    fn heads_after(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> impl Iterator<Item = &Node> + use<'_> {
        let members = self.tree(queue, state).map(|tree| &tree.members);
        let ids = members.into_iter().flat_map(move |members| {
            members.iter_from(members.seek(|id| self.nodes[id].place() <= after))
        });
        ids.map(|id| &self.nodes[id])
    }

    /// The first head, or the first one after a position.
    pub fn next_head(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Option<(ClaimOrder, Uuid)> {
        let head = self.heads_after(queue, state, after).next()?.head()?;
        Some((head.place, head.uuid))
    }

    /// How many groups have a head.
    pub fn head_count(&self, queue: &str, state: &str) -> usize {
        self.tree(queue, state).map_or(0, |tree| tree.heads)
    }

    /// The groups whose head is at or before a position.
    pub fn groups_upto(
        &self,
        queue: &str,
        state: &str,
        upto: ClaimOrder,
    ) -> impl Iterator<Item = &Name> {
        let nodes = self.heads_after(queue, state, None);
        let nodes = nodes.take_while(move |node| node.place() <= Some(upto));
        nodes.map(|node| &node.key)
    }

    /// A group whose head expired at this steady time or earlier.
    pub fn expired_head(&self, upto_ns: i64) -> Option<(Lane, Name)> {
        let node = &self.nodes[self.expiring.first()?];
        let lane = &self.trees[node.tree].lane;
        (node.place()?.expires_ns <= upto_ns).then(|| (lane.clone(), node.key.clone()))
    }
}
