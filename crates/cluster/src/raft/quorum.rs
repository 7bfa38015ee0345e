//! Checks whether a membership change can complete.
//!
//! A change needs a majority of the old voters and a majority of the new voters. Without the latter, the change would
//! be written but no entry could be committed after it, not even one that reverts it.

use std::collections::BTreeSet;

use super::failure::ChangeFailure;
use super::member_id::MemberId;

/// A set of voters. During a membership change, there are two such sets.
pub type Voters = BTreeSet<MemberId>;

/// The remedy if a majority of the nodes is permanently lost.
const RECOVERY_HINT: &str = "if that is impossible, back up a stopped node with `corndogs backup --data-dir DIR --out FILE` and recover with `corndogs restore`";

/// The members that have responded since a given time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponsiveMembers {
    /// The members that have all log entries written up to that time.
    pub ready: Voters,
    /// The members that lack some of those entries.
    pub behind: Voters,
}

impl ResponsiveMembers {
    /// Whether a majority of these voters can currently accept log entries.
    pub fn has_quorum(&self, voters: &Voters) -> bool {
        2 * voters.intersection(&self.ready).count() > voters.len()
    }

    /// Checks a change from the voters `before` to the voters `after`.
    ///
    /// # Errors
    /// If either set lacks a majority, or a node that would become a voter is unavailable. The message names the
    /// missing nodes and the remedy.
    pub fn check(&self, before: &[Voters], after: &Voters) -> Result<(), ChangeFailure> {
        if let Some(why) = self.no_quorum_reason(before) {
            return Err(ChangeFailure::Unavailable(why));
        }
        if self.has_quorum(after) {
            return self.check_new_voters(before, after);
        }
        let missing = self.describe_missing(after);
        let silent: Voters = self.unresponsive(after).collect();
        let helps = match silent.first() {
            Some(first) => format!(
                "restart {} first, or remove a permanently lost node with `corndogs cluster remove-node {first}`",
                format_nodes(&silent)
            ),
            None => "retry when `corndogs cluster status` shows no lag".to_owned(),
        };
        let after = format_nodes(after);
        // Released clients match "nothing was done".
        Err(ChangeFailure::Refused(format!(
            "nothing was done: the change would leave {after} voting, with {missing}, so the cluster would lose its quorum and stop; {helps}"
        )))
    }

    /// Rejects new voters that are unavailable, since they would only increase the required majority.
    fn check_new_voters(&self, before: &[Voters], after: &Voters) -> Result<(), ChangeFailure> {
        let is_new = |voter: &&MemberId| !before.iter().any(|voters| voters.contains(voter));
        match after.difference(&self.ready).find(is_new) {
            Some(absent) => Err(ChangeFailure::Unavailable(format!(
                "node {absent} is not responding or has not caught up; it becomes a voter once it responds and is up to date"
            ))),
            None => Ok(()),
        }
    }

    /// Why no entry can currently be committed; `None` if a majority of each set of voters responds.
    pub fn no_quorum_reason(&self, sets: &[Voters]) -> Option<String> {
        if sets.iter().all(|voters| self.has_quorum(voters)) {
            return None;
        }
        let mut all: Voters = sets.iter().flatten().copied().collect();
        let replaced = replaced_voters(sets);
        // These have lost their data, so they cannot be restarted.
        all.retain(|voter| !replaced.contains(voter));
        let vote = match sets {
            _ if !replaced.is_empty() => format!(
                "the replacement of {} is in progress and requires a majority of both the old and the new voters",
                format_nodes(&replaced)
            ),
            [from, .., to] => format!(
                "the change of voters from {} to {} is in progress and requires a majority of both sets",
                format_ids(from),
                format_ids(to)
            ),
            _ => format!(
                "a majority of the voters ({}) is required",
                format_nodes(&all)
            ),
        };
        let missing = self.describe_missing(&all);
        let silent: Voters = self.unresponsive(&all).collect();
        Some(match silent.is_empty() {
            true => format!("no quorum: {missing}, and {vote}; retry later"),
            false => format!(
                "no quorum: {missing}, and {vote}; restart {} with the existing data; {RECOVERY_HINT}",
                format_nodes(&silent)
            ),
        })
    }

    fn unresponsive(&self, voters: &Voters) -> impl Iterator<Item = MemberId> {
        let answers = |voter: &&MemberId| self.ready.contains(voter) || self.behind.contains(voter);
        voters.iter().filter(move |voter| !answers(voter)).copied()
    }

    fn describe_missing(&self, voters: &Voters) -> String {
        let silent: Voters = self.unresponsive(voters).collect();
        let behind: Voters = voters.intersection(&self.behind).copied().collect();
        let silent =
            (!silent.is_empty()).then(|| format!("no response from {}", format_nodes(&silent)));
        let behind = (!behind.is_empty())
            .then(|| format!("log entries missing on {}", format_nodes(&behind)));
        let missing: Vec<String> = silent.into_iter().chain(behind).collect();
        missing.join(" and ")
    }
}

/// The voters that a change in progress replaces with later incarnations.
pub fn replaced_voters(sets: &[Voters]) -> Voters {
    let all = || sets.iter().flatten().copied();
    let is_replaced = |old: &MemberId| all().any(|new| new.id() == old.id() && new > *old);
    all().filter(is_replaced).collect()
}

/// "node 1", or "nodes 1, 2 and 3".
pub fn format_nodes(members: &Voters) -> String {
    match members.len() {
        1 => format!("node {}", format_ids(members)),
        _ => format!("nodes {}", format_ids(members)),
    }
}

/// "1, 2 and 3". Two incarnations of a node are shown as one node.
pub fn format_ids(members: &Voters) -> String {
    let ids: BTreeSet<u64> = members.iter().map(|member| member.id()).collect();
    let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
    match ids.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => ids.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(ids: &[u64]) -> Voters {
        ids.iter().copied().map(MemberId::founder).collect()
    }

    fn responsive(ready: &[u64]) -> ResponsiveMembers {
        ResponsiveMembers {
            ready: voters(ready),
            behind: Voters::new(),
        }
    }

    #[test]
    fn a_change_needs_the_majority_before_and_the_one_after() {
        type Ids = &'static [u64];
        // The old voters, the new voters, the nodes that respond, and whether the change is allowed.
        let cases: [(Ids, Ids, Ids, bool); 11] = [
            (&[1, 2, 3], &[1, 2], &[1, 2], true),
            (&[1, 2, 3], &[1, 3], &[1, 2], false),
            (&[1, 2, 3], &[1, 3], &[1, 3], true),
            (&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 4], true),
            (&[1, 2, 3], &[1, 2, 3, 4], &[1, 2], false),
            (&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3], false),
            (&[1, 2], &[1], &[1], false),
            (&[1, 2], &[1], &[1, 2], true),
            (&[1], &[1, 2], &[1], false),
            (&[1, 2, 3, 4, 5], &[1, 2, 4, 5], &[1, 2, 3], false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3, 4], &[1, 2, 3], true),
        ];
        for (before, after, ready, can_be_made) in cases {
            let checked = responsive(ready).check(&[voters(before)], &voters(after));
            assert_eq!(
                checked.is_ok(),
                can_be_made,
                "{before:?} to {after:?}, {ready:?} respond: {checked:?}"
            );
        }
    }

    #[test]
    fn the_refusal_says_who_would_vote_who_is_missing_and_what_helps() {
        let refused = responsive(&[1, 2]).check(&[voters(&[1, 2, 3])], &voters(&[1, 3]));
        let said = refused.unwrap_err().to_string();
        for part in [
            "nothing was done",
            "would leave nodes 1 and 3 voting",
            "with no response from node 3,",
            "remove-node 3",
        ] {
            assert!(said.contains(part), "{said}");
        }
        let behind = ResponsiveMembers {
            ready: voters(&[1, 2]),
            behind: voters(&[3]),
        };
        let said = behind
            .check(&[voters(&[1, 2, 3])], &voters(&[1, 3]))
            .unwrap_err()
            .to_string();
        assert!(
            said.contains("with log entries missing on node 3,"),
            "{said}"
        );
        assert!(!said.contains("remove-node"), "{said}");
    }

    #[test]
    fn a_cluster_without_a_majority_hears_of_the_way_out() {
        let one = responsive(&[1]);
        assert_eq!(
            responsive(&[1, 2]).no_quorum_reason(&[voters(&[1, 2, 3])]),
            None
        );
        let said = one.no_quorum_reason(&[voters(&[1, 2, 3])]).unwrap();
        assert!(said.contains("no response from nodes 2 and 3"), "{said}");
        assert!(said.contains("backup --data-dir"), "{said}");
        let said = responsive(&[1, 2])
            .no_quorum_reason(&[voters(&[1, 2, 3]), voters(&[1, 3])])
            .unwrap();
        assert!(
            said.contains("voters from 1, 2 and 3 to 1 and 3 is in progress"),
            "{said}"
        );
    }

    #[test]
    fn interrupted_replacement_names_only_the_nodes_that_can_be_restarted() {
        let new = MemberId::new(1, 9);
        let mut after = voters(&[2, 3]);
        after.insert(new);
        let mut responding = responsive(&[3]);
        responding.ready.insert(new);
        let reason = responding.no_quorum_reason(&[voters(&[1, 2, 3]), after]);
        let reason = reason.unwrap();
        for part in [
            "no response from node 2,",
            "the replacement of node 1 is in progress",
            "restart node 2 with",
        ] {
            assert!(reason.contains(part), "{reason}");
        }
    }
}
