//! Fuzz test of the identity file.

use std::fs;

use uuid::Uuid;

use crate::server::data_dir::{DataDir, Identity};
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target, scratch_dir};

fuzz_target!(
    /// The file must be read as it was written, or rejected, so that a directory is never mistaken for another node's.
    identity_file,
    1000,
    seeds,
    run
);

const IDENTITY: Identity = Identity {
    cluster_id: Uuid::from_u128(7),
    node_id: 1,
    incarnation: 5,
};

/// The file that is written for an identity.
fn encode_identity(identity: Identity) -> Vec<u8> {
    let dir = scratch_dir().join("identity-again");
    let _ = fs::remove_dir_all(&dir);
    DataDir::open(&dir, identity.node_id)
        .unwrap()
        .set_identity(identity)
        .unwrap();
    fs::read(dir.join("identity")).unwrap()
}

fn seeds() -> Vec<Vec<u8>> {
    let file = encode_identity(IDENTITY);
    let body = file.len() - "checksum = 01234567\n".len();
    let (mut raw, mut sealed) = (InputBuilder::default(), InputBuilder::default());
    raw.byte(0).rest(&file);
    sealed.byte(1).rest(&file[..body]);
    vec![raw.bytes(), sealed.bytes()]
}

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let is_sealed = input.byte() != 0;
    let mut file = input.rest().to_vec();
    if is_sealed {
        let checksum = crc32fast::hash(&file);
        file.extend_from_slice(format!("checksum = {checksum:08x}\n").as_bytes());
    }
    let dir = scratch_dir().join("identity");
    let _ = fs::create_dir(&dir);
    fs::write(dir.join("identity"), &file).unwrap();
    let Ok(opened) = DataDir::open(&dir, IDENTITY.node_id) else {
        return;
    };
    let identity = opened.identity().unwrap();
    assert_eq!(identity.node_id, IDENTITY.node_id);
    if encode_identity(identity) != file {
        fs::write(dir.join("identity"), encode_identity(identity)).unwrap();
        super::identity::raise_format(&dir).unwrap();
        assert_eq!(fs::read(dir.join("identity")).unwrap(), file);
    }
}
