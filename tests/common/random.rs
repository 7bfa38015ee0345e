//! Reproducible random numbers.

/// SplitMix64: random enough for tests, and the same on every machine for the same seed.
#[derive(Clone)]
pub struct Random(pub u64);

impl Random {
    /// The seed is `CORNDOGS_SEED`, by default 1. It is printed, so that a failure can be repeated.
    pub fn seeded(what: &str) -> Self {
        let given = std::env::var("CORNDOGS_SEED").ok();
        let seed = given.map_or(1, |seed| seed.parse().unwrap());
        println!("{what}: CORNDOGS_SEED={seed}");
        Self(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        (0..len).map(|_| self.next_u64() as u8).collect()
    }

    /// A random uuid of version 4, like those that clients choose.
    pub fn uuid(&mut self) -> String {
        uuid::Builder::from_random_bytes(self.bytes(16).try_into().unwrap())
            .into_uuid()
            .to_string()
    }
}
