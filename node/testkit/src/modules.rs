//! `.config/nextest.toml` schedules a test by the names of its modules.

/// Checks that the current test is inside a module with one of the `names`. Does nothing outside cargo-nextest.
///
/// # Panics
/// If it is not.
#[track_caller]
pub fn assert_in_module(names: &[&str]) {
    let Ok(test) = std::env::var("NEXTEST_TEST_NAME") else { return };
    let mut modules = test.rsplit("::").skip(1);
    assert!(
        modules.any(|module| names.contains(&module)),
        "move {test} into a module named {}, so that .config/nextest.toml schedules it correctly",
        names.join(" or ")
    );
}
