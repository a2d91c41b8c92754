//! Refuses the rules that a stranger can satisfy at an issuer where anybody has an account.

use serde_json::Value;

use super::Rule;

const GITHUB_ACTIONS: &str = "https://token.actions.githubusercontent.com";
const GITLAB: &str = "https://gitlab.com";
const GOOGLE: &str = "https://accounts.google.com";

/// Claims that are the same for everybody, or that anybody can produce in an account or a repository of their own.
const FREELY_CHOSEN: &[&str] = &[
    "aud",
    "base_ref",
    "deployment_tier",
    "email_verified",
    "environment",
    "environment_protected",
    "event_name",
    "head_ref",
    "iss",
    "name",
    "pipeline_source",
    "project_visibility",
    "ref",
    "ref_path",
    "ref_protected",
    "ref_type",
    "repository_visibility",
    "runner_environment",
    "workflow",
];

/// # Errors
/// A clause with the remedy, if `issuer` is public and no claim of `rule` tells the team from a stranger.
pub(super) fn check(issuer: &str, rule: &Rule) -> Result<(), String> {
    let issuer = issuer.trim_end_matches('/');
    let remedy = match issuer {
        GITHUB_ACTIONS => "`repository` or `repository_owner`",
        GITLAB => "`project_path` or `namespace_path`",
        GOOGLE => "`hd` with your domain, or `email` with whole addresses",
        _ => return Ok(()),
    };
    let is_free = |(name, pattern): (&String, &Value)| {
        // A consumer account keeps a verified address at any domain, even after its holder has lost the mailbox.
        let is_domain_at_google = issuer == GOOGLE && name == "email" && pattern.to_string().contains('*');
        is_domain_at_google || FREELY_CHOSEN.contains(&name.as_str())
    };
    if rule.claims.iter().all(is_free) {
        return Err(format!(
            "a rule for {} admits strangers, because this issuer is public; match {remedy}",
            rule.namespace
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::parse;

    #[test]
    fn a_rule_for_a_public_issuer_must_name_its_people() {
        for (issuer, claims, remedy) in [
            (GITHUB_ACTIONS, "ref = 'refs/heads/main', environment = 'production'", Some("`repository`")),
            (GITHUB_ACTIONS, "repository = 'acme/shop', ref = 'refs/heads/main'", None),
            (GITHUB_ACTIONS, "sub = '*'", None),
            ("https://gitlab.com/", "ref_protected = true", Some("`project_path`")),
            (GITLAB, "groups = 'acme'", None),
            (GOOGLE, "email = ['ada@x.test', '*@x.test']", Some("`hd`")),
            (GOOGLE, "email = '*@x.test', hd = 'x.test'", None),
            (GOOGLE, "email = 'ada@x.test'", None),
            ("https://id.test", "ref = 'main', email = '*@x.test'", None),
        ] {
            let parsed = parse(&format!(
                "[[sso.providers]]\nname = 'p'\nissuer = '{issuer}'\naudience = 'a'\n\
                 rules = [{{ claims = {{ {claims} }}, namespace = 'shop', role = 'deployer' }}]"
            ));
            match (parsed.err(), remedy) {
                (Some(error), Some(remedy)) => assert!(error.contains(remedy), "{claims}: {error}"),
                (error, remedy) => assert_eq!(error.as_deref(), remedy, "{claims}"),
            }
        }
    }
}
