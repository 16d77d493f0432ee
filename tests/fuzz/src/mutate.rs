//! A small mutator, so that the bodies see damage on a stable compiler too. Every choice comes
//! from a seed; libFuzzer, which is led by coverage, finds more.

/// A stream of numbers from a seed (SplitMix64).
pub struct Numbers(pub u64);

impl Numbers {
    /// The next number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.draw() % bound as u64) as usize
    }
}

/// Numbers that decoders trip over.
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

/// Damages `input` in one to four places.
pub fn damage(input: &mut Vec<u8>, numbers: &mut Numbers) {
    for _ in 0..=numbers.below(4) {
        if input.is_empty() {
            input.push(numbers.draw() as u8);
            continue;
        }
        let at = numbers.below(input.len());
        match numbers.below(7) {
            0 => input[at] ^= 1 << numbers.below(8),
            1 => input[at] = numbers.draw() as u8,
            2 => input.truncate(at),
            3 => input.insert(at, numbers.draw() as u8),
            4 => {
                let width = [1, 2, 4, 8][numbers.below(4)].min(input.len() - at);
                let edge = EDGES[numbers.below(EDGES.len())].to_be_bytes();
                input[at..at + width].copy_from_slice(&edge[8 - width..]);
            }
            5 => {
                let end = (at + 1 + numbers.below(64)).min(input.len());
                input.drain(at..end);
            }
            _ => {
                let end = (at + 1 + numbers.below(64)).min(input.len());
                let copy = input[at..end].to_vec();
                let to = numbers.below(input.len() + 1);
                input.splice(to..to, copy);
            }
        }
    }
}
