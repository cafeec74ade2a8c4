//! What rows are made of: numbers, words and texts, the same ones from the same seed.

use std::fmt::Write as _;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

/// Powers of two of the words that the texts are made of: each doubling of a word's rank is as likely as
/// any other (Zipf's law), so a hundred words make up half of a text, as in every language.
const WORD_OCTAVES: u64 = 12;

/// The same numbers from the same seed, everywhere.
pub struct Random(SplitMix64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(SplitMix64::seed_from_u64(seed))
    }

    pub fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit
    }

    /// sysbench's kind of text: groups of eleven digits.
    pub fn digits(&mut self, groups: usize) -> String {
        let group = |random: &mut Random| format!("{:011}", random.below(100_000_000_000));
        (0..groups).map(|_| group(self)).collect::<Vec<_>>().join("-")
    }

    pub fn word(&mut self) -> String {
        let octave = 1 << self.below(WORD_OCTAVES);
        let mut letters = Random::new(octave + self.below(octave));
        let length = 2 + letters.below(8);
        (0..length).map(|_| char::from(b'a' + (letters.below(26) as u8))).collect()
    }

    pub fn text(&mut self, words: u64) -> String {
        (0..words).map(|_| self.word()).collect::<Vec<_>>().join(" ")
    }

    pub fn bytes(&mut self, length: usize) -> String {
        let mut hex = String::from("x'");
        for _ in 0..length.div_ceil(8) {
            // Writing to a String cannot fail.
            let _ = write!(hex, "{:016x}", self.next());
        }
        hex + "'"
    }

    pub fn json(&mut self) -> String {
        let tags = (0..self.below(6)).map(|_| format!("\"{}\"", self.word())).collect::<Vec<_>>();
        format!(
            "{{\"id\": {}, \"kind\": \"{}\", \"price\": {}.{:02}, \"active\": {}, \
             \"address\": {{\"street\": \"{}\", \"number\": {}, \"city\": \"{}\"}}, \
             \"tags\": [{}], \"note\": \"{}\"}}",
            self.next() >> 20,
            ["order", "invoice", "return"][self.below(3) as usize],
            self.below(10_000),
            self.below(100),
            self.below(2) == 0,
            self.text(2),
            self.below(300),
            self.word(),
            tags.join(", "),
            self.text(12),
        )
    }

    pub fn moment(&mut self) -> String {
        let (day, hour) = (1 + self.below(28), self.below(24));
        let (month, minute) = (1 + self.below(12), self.below(60));
        format!("2026-{month:02}-{day:02} {hour:02}:{minute:02}:{:02}", self.below(60))
    }

    /// The columns of `wide` behind its key.
    pub fn wide(&mut self) -> String {
        let mut all = Vec::new();
        for limit in [1_000_000, 50, 1 << 40, 1_000, 100] {
            all.push(self.below(limit).to_string());
        }
        for (whole, digits) in [(100_000, 2), (1_000, 2), (100_000_000, 6)] {
            let part = self.below(10_u64.pow(digits));
            all.push(format!("{}.{part:0width$}", self.below(whole), width = digits as usize));
        }
        all.push(format!("{}e-5", self.below(1 << 50)));
        all.push(self.below(1_000).to_string());
        all.push(format!("'{}.{:06}'", self.moment(), self.below(1_000_000)));
        all.push(format!("'{}'", self.moment()));
        all.push(format!("'{}'", &self.moment()[..10]));
        all.push(format!("'{}'", self.moment()));
        all.push((1 + self.below(4)).to_string());
        all.push(self.below(16).to_string());
        for (words, longest) in [(2, 40), (3, 40), (8, 80), (20, 200), (3, 64)] {
            let text = self.text(words);
            all.push(format!("'{}'", &text[..text.len().min(longest)]));
        }
        all.push(self.below(4_096).to_string());
        all.push(self.bytes(16));
        all.extend(["NULL".to_owned(), "NULL".to_owned(), "NULL".to_owned()]);
        all.join(", ")
    }
}
