//! The name by which operators distinguish their clusters.

use uuid::Uuid;

use super::value::parse_name;

const MAX_BYTES: usize = 64;

/// The value of `--cluster-name`; empty by default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterName(pub String);

impl ClusterName {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let name = parse_name(text.trim(), MAX_BYTES)?;
        match name
            .chars()
            .all(|c| c.is_alphanumeric() || " -_./".contains(c))
        {
            true => Ok(Self(name)),
            false => {
                Err("must contain only letters, digits, spaces and the characters -_./".to_owned())
            }
        }
    }

    /// The name with the start of the id, because a restored copy often runs with the original's options.
    pub fn label(&self, cluster_id: Uuid) -> String {
        let id = cluster_id.to_string();
        match &*self.0 {
            "" => format!("{id:.8}"),
            name => format!("{name} ({id:.8})"),
        }
    }
}
