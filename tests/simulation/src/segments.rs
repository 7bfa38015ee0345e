//! Damages payloads and other large values in the segment files of any node, running or not.
//!
//! Only a value of which both other nodes have an intact copy is damaged, because one of them may lose its volume. No
//! value may then be lost.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::node::{NODES, host_name};
use crate::world::with_world;

/// Where a segment's offsets begin. The first offset is also their end.
const OFFSETS_START: usize = 21;

/// A node's stored values, each with its file and offset.
fn values(node: u64) -> BTreeMap<Vec<u8>, (PathBuf, usize)> {
    let dir = with_world(|world| world.nodes[&node].dir.join("group-0/payloads"));
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = files.map(|file| file.path()).collect();
    files.sort();

    let mut values = BTreeMap::new();
    for path in files {
        let bytes = fs::read(&path).unwrap_or_default();
        let offset =
            |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
        let positions = OFFSETS_START..offset(OFFSETS_START).unwrap_or(0);
        let offsets: Vec<usize> = positions.step_by(4).map_while(offset).collect();
        for pair in offsets.windows(2) {
            let value = bytes
                .get(pair[0]..pair[1])
                .filter(|value| !value.is_empty());
            values.extend(value.map(|value| (value.to_vec(), (path.clone(), pair[0]))));
        }
    }
    values
}

/// Flips a bit in about half of the values that all nodes have, each on one of them.
pub fn damage(chance: &mut StdRng) {
    let all: Vec<_> = (1..=NODES).map(values).collect();
    for value in all[0]
        .keys()
        .filter(|value| all.iter().all(|own| own.contains_key(*value)))
    {
        let node = chance.random_range(0..2 * all.len());
        let Some((path, start)) = all.get(node).map(|own| &own[value]) else {
            continue;
        };
        let at = chance.random_range(0..value.len());
        let file = fs::File::options().write(true).open(path);
        let written =
            file.and_then(|file| file.write_all_at(&[value[at] ^ 1], (start + at) as u64));
        with_world(|world| match written {
            Ok(()) => world.record_event("value damaged", &host_name(node as u64 + 1)),
            Err(error) => world.record_violation(format!("cannot damage a segment: {error}")),
        });
    }
}
