//! Scrambles a sequence of symbols, such as the letters and digits of a text.
//!
//! Different sequences get different results, so a unique column stays unique. A short sequence goes through a Feistel
//! network, which is a permutation. A long one is replaced by symbols from its hash, and has too many to collide.

use holdfast_types::mask::MaskSecret;

/// The longest sequence that is permuted. A longer one has over 80 bits, even if it is all digits.
const MAX_PERMUTED: usize = 24;

const ROUNDS: u8 = 3;

/// A place in a value: one of `radix` possibilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Symbol {
    pub(crate) value: u16,
    pub(crate) radix: u16,
}

impl Symbol {
    pub(crate) fn new(value: impl Into<u16>, radix: u16) -> Self {
        Self {
            value: value.into(),
            radix,
        }
    }

    /// Returns the value of a symbol whose radix is at most 256.
    pub(crate) fn to_byte(self) -> u8 {
        self.value.to_le_bytes()[0]
    }
}

/// A job's secret, and buffers that serve one value after the other.
pub(crate) struct Scrambler {
    secret: MaskSecret,
    pub(crate) symbols: Vec<Symbol>,
    input: Vec<u8>,
}

impl Scrambler {
    pub(crate) fn new(secret: MaskSecret) -> Self {
        Self {
            secret,
            symbols: Vec::new(),
            input: Vec::new(),
        }
    }

    pub(crate) fn hash(&self, bytes: &[u8]) -> [u8; 32] {
        blake3::keyed_hash(&self.secret.0, bytes).into()
    }

    pub(crate) fn load(&mut self, symbols: impl Iterator<Item = Symbol>) {
        self.symbols.clear();
        self.symbols.extend(symbols);
    }

    /// Scrambles the symbols. Each `context` has another permutation.
    pub(crate) fn scramble(&mut self, context: i64) {
        let length = self.symbols.len();
        if length > MAX_PERMUTED {
            let hash = self.hash_symbols(context, ROUNDS, 0..length);
            return replace_all(&mut self.symbols, hash);
        }
        let (mut read, mut changed) = (0..length / 2, length / 2..length);
        for round in 0..ROUNDS {
            let hash = self.hash_symbols(context, round, read.clone());
            for (symbol, pair) in self.symbols[changed.clone()]
                .iter_mut()
                .zip(hash.as_chunks().0)
            {
                symbol.value =
                    (symbol.value + u16::from_le_bytes(*pair) % symbol.radix) % symbol.radix;
            }
            std::mem::swap(&mut read, &mut changed);
        }
    }

    /// Scrambles until the symbols pass a test that they passed before. That is a permutation of those that pass.
    pub(crate) fn scramble_until(&mut self, context: i64, passes: impl Fn(&[Symbol]) -> bool) {
        self.scramble(context);
        while !passes(&self.symbols) {
            self.scramble(context);
        }
    }

    /// Permutes the numbers below a `limit` of at most 100,000. `number` must be one of them.
    pub(crate) fn scramble_below(&mut self, context: i64, number: i64, limit: i64) -> i64 {
        let powers = [10_000, 1000, 100, 10, 1]
            .into_iter()
            .filter(|power| *power < limit);
        self.load(powers.map(|power| Symbol::new((number / power % 10).to_le_bytes()[0], 10)));
        let join = |digits: &[Symbol]| {
            digits
                .iter()
                .fold(0, |high, digit| high * 10 + i64::from(digit.value))
        };
        self.scramble_until(context, |digits| join(digits) < limit);
        join(&self.symbols)
    }

    fn hash_symbols(&mut self, context: i64, round: u8, range: std::ops::Range<usize>) -> [u8; 32] {
        self.input.clear();
        self.input
            .extend([round, self.symbols.len().to_le_bytes()[0]]);
        self.input.extend(context.to_le_bytes());
        let start = self.input.len();
        self.input.resize(start + 2 * range.len(), 0);
        let pairs = self.input[start..].as_chunks_mut().0;
        for (pair, symbol) in pairs.iter_mut().zip(&self.symbols[range]) {
            *pair = symbol.value.to_le_bytes();
        }
        self.hash(&self.input)
    }
}

/// Draws all symbols from xoshiro256+. It need not be cryptographic, because its seed tells nothing about the value.
fn replace_all(symbols: &mut [Symbol], seed: [u8; 32]) {
    let mut state = [0; 4];
    for (word, bytes) in state.iter_mut().zip(seed.as_chunks().0) {
        *word = u64::from_le_bytes(*bytes);
    }
    for symbol in symbols {
        let [first, second, third, fourth] = state;
        let drawn = ((first.wrapping_add(fourth) >> 32) * u64::from(symbol.radix)) >> 32;
        symbol.value = u16::try_from(drawn).unwrap_or_default();
        let (third, fourth) = (third ^ first, fourth ^ second);
        state = [
            first ^ fourth,
            second ^ third,
            third ^ (second << 17),
            fourth.rotate_left(45),
        ];
    }
}
