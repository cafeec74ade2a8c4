//! Random choices that a failed run's seed repeats.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::environment;

/// `PLIMSOLL_TEST_SEED`, or a new one; prints it.
pub fn seed(test: &str) -> u64 {
    let seed = environment::number::<u64>("PLIMSOLL_TEST_SEED").unwrap_or_else(rand::random);
    println!("{test}: PLIMSOLL_TEST_SEED={seed}");
    seed
}

/// Choices of one test.
pub struct Choices(StdRng);

impl Choices {
    /// From `PLIMSOLL_TEST_SEED`, or anew; prints the seed.
    pub fn new(test: &str) -> Choices {
        Choices::from_seed(seed(test))
    }

    /// The same seed gives the same choices.
    pub fn from_seed(seed: u64) -> Choices {
        Choices(StdRng::seed_from_u64(seed))
    }

    /// Further ones, which depend on nobody else's.
    pub fn fork(&mut self) -> Choices {
        Choices(StdRng::from_rng(&mut self.0))
    }

    /// A number of the range.
    pub fn pick(&mut self, range: std::ops::Range<u64>) -> u64 {
        self.0.random_range(range)
    }

    /// An index into a slice of this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.pick(0..len as u64) as usize
    }

    pub fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
    }
}

/// Kinds of faults or actions in a random order. No kind repeats before all have been drawn.
pub struct Deck<'a, T> {
    all: &'a [T],
    left: Vec<T>,
}

impl<'a, T: Clone> Deck<'a, T> {
    pub fn new(all: &'a [T]) -> Deck<'a, T> {
        Deck { all, left: Vec::new() }
    }

    pub fn draw(&mut self, random: &mut Choices) -> T {
        if self.left.is_empty() {
            self.left = self.all.to_vec();
        }
        let index = random.index(self.left.len());
        self.left.swap_remove(index)
    }
}
