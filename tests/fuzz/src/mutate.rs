//! A small deterministic mutator that runs the fuzz targets on stable Rust, without libFuzzer.

/// A seeded pseudo-random number generator (SplitMix64).
pub struct Rng(pub u64);

impl Rng {
    /// Returns the next pseudo-random number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a pseudo-random number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.draw() % bound as u64) as usize
    }
}

/// Integer boundary values that often expose decoder bugs.
const EDGES: [u64; 9] = [
    0,
    1,
    0x7f,
    0xff,
    0x7fff,
    0x7fff_ffff,
    0xffff_ffff,
    0x7fff_ffff_ffff_ffff,
    u64::MAX,
];

/// Applies one to four random mutations to `input`.
pub fn mutate(input: &mut Vec<u8>, rng: &mut Rng) {
    for _ in 0..=rng.below(4) {
        if input.is_empty() {
            input.push(rng.draw() as u8);
            continue;
        }
        let at = rng.below(input.len());
        match rng.below(7) {
            0 => input[at] ^= 1 << rng.below(8),
            1 => input[at] = rng.draw() as u8,
            2 => input.truncate(at),
            3 => input.insert(at, rng.draw() as u8),
            4 => {
                let width = [1, 2, 4, 8][rng.below(4)].min(input.len() - at);
                let edge = EDGES[rng.below(EDGES.len())].to_be_bytes();
                input[at..at + width].copy_from_slice(&edge[8 - width..]);
            }
            5 => {
                let end = (at + 1 + rng.below(64)).min(input.len());
                input.drain(at..end);
            }
            _ => {
                let end = (at + 1 + rng.below(64)).min(input.len());
                let copy = input[at..end].to_vec();
                let to = rng.below(input.len() + 1);
                input.splice(to..to, copy);
            }
        }
    }
}
