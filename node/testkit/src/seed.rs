//! The seed of randomized tests.

const VARIABLE: &str = "WHISP_TEST_SEED";
const DEFAULT: u64 = 1;

/// The value of `WHISP_TEST_SEED`, or a fixed default. Printed, so that the output of a failed test shows it.
///
/// # Panics
/// If the variable is not a number.
pub fn seed() -> u64 {
    let seed = std::env::var(VARIABLE).map_or(DEFAULT, |seed| seed.parse().expect("WHISP_TEST_SEED is a number"));
    eprintln!("{VARIABLE}={seed}");
    seed
}
