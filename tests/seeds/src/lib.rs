//! The two variables that control all random tests. Without them, a test tries the same cases on every machine.
//!
//! - `PERENNIAL_SEED` is the seed, or the first one of a test that tries several.
//! - `PERENNIAL_RUNS` is the number of seeds, of cases of a property, or of rounds of faults.

use std::env;
use std::ops::Range;

use proptest::test_runner::{Config, RngSeed};

/// The seed of a test that uses only one.
pub fn seed_or(default: u64) -> u64 {
    number("PERENNIAL_SEED").unwrap_or(default)
}

/// How often a test repeats. It is at least 1, so that no test passes without having run.
pub fn runs_or(default: u64) -> u64 {
    let runs = number("PERENNIAL_RUNS").unwrap_or(default);
    assert!(runs > 0, "PERENNIAL_RUNS must be at least 1");
    runs
}

/// The seeds of a test that tries several. By default they are `0..default_runs`.
pub fn seeds(default_runs: u64) -> Range<u64> {
    let first = seed_or(0);
    first..first.checked_add(runs_or(default_runs)).expect("PERENNIAL_SEED plus PERENNIAL_RUNS must fit in 64 bits")
}

/// The configuration of a property test. Proptest's own default draws a new seed for each run.
pub fn seeded(default_cases: u64) -> Config {
    let cases = runs_or(default_cases).try_into().expect("PERENNIAL_RUNS must fit in 32 bits");
    Config { cases, rng_seed: RngSeed::Fixed(seed_or(1)), ..Config::default() }
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var_os(variable)?;
    let number = text.to_str().and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("{variable} must be a whole number, not {text:?}")))
}
