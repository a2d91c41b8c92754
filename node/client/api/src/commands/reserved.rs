//! The variables that a node sets, in place of any value that a user has given them.

const OF_ALL_CONTAINERS: [&str; 9] = [
    "__OW_ACTION_NAME",
    "__OW_ACTION_VERSION",
    "__OW_ACTIVATION_ID",
    "__OW_APPS_TOKEN",
    "__OW_APPS_URL",
    "__OW_FUNCTIONS_URL",
    "__OW_NAMESPACE",
    "__OW_STATE_TOKEN",
    "__OW_STATE_URL",
];
const OF_FUNCTIONS: [&str; 2] = ["__OW_DEADLINE", "__OW_TRANSACTION_ID"];
const OF_APPS: [&str; 2] = ["WHISP_PROCESS", "WHISP_SCHEDULED_TIME"];

/// # Errors
/// If a function would not get the value of its variable `name`.
pub fn check_for_function(name: &str) -> Result<(), String> {
    check(name, &OF_FUNCTIONS)
}

/// # Errors
/// If an app would not get the value of its variable `name`.
pub fn check_for_app(name: &str) -> Result<(), String> {
    check(name, &OF_APPS)
}

fn check(name: &str, further: &[&str]) -> Result<(), String> {
    if OF_ALL_CONTAINERS.contains(&name) || further.contains(&name) {
        return Err(format!("the host sets {name} itself; choose another name"));
    }
    Ok(())
}
