//! What `whisp` says about ordinary mistakes, and `wsk` does not.

use cluster_tests::{feeds::TIMEOUT, wait};

use super::{
    start,
    usability::{assert_has, on_terminal},
    words,
};

#[test]
fn a_terminal_shows_why_a_rule_has_dropped_an_event_and_where_the_others_ran() {
    let (_node, user) = start();
    for line in [
        "action create greet echo.js --web true -p name stranger",
        "action create audit echo.js",
        "trigger create signup",
        "rule create welcome signup greet",
        "rule create record signup audit",
    ] {
        user.ok(&words(line));
    }
    let reason = "The rule welcome did not run /tester/greet for an event of the trigger signup: Request defines";
    assert_has(&on_terminal(&user, "whisp trigger fire signup -p name you"), &[reason]);
    assert_has(&on_terminal(&user, "whisp logs signup 2>/dev/null"), &[reason]);
    assert_has(&on_terminal(&user, "whisp activation list signup"), &["event dropped"]);
    let id = user.json(&words("activation list signup"))[0]["activationId"].as_str().unwrap().to_owned();
    let shown = on_terminal(&user, &format!("whisp activation get {id}"));
    assert_has(&shown, &[reason, &format!("whisp activation list --cause {id}")]);
    assert!(!on_terminal(&user, "wsk trigger fire signup -p name you").contains(reason));
}

#[test]
fn refusals_name_the_thing_and_the_remedy() {
    let (_node, user) = start();
    user.write("site/index.html", "home");
    user.write("in.jsonl", "{}");
    for line in [
        "package create mail -p sender shop",
        "action create mail/send echo.js --web true -p subject hi",
        "package bind mail post",
        "trigger create signup",
        "app deploy wiki site",
    ] {
        user.ok(&words(line));
    }
    for (code, line, message) in [
        (144, "action update mail/sned -m 512", "the action 'mail/sned' does not exist; did you mean `mail/send`?"),
        (148, "action create mial/x echo.js", "the package 'mial' does not exist; did you mean `mail`?"),
        (148, "map start mail/sned in.jsonl", "did you mean `mail/send`?"),
        (144, "action invoke mail/send -p sender me -p to you", "cannot override 'sender', because"),
        (144, "action stream mail/send -p subject ho", "cannot override 'subject', because"),
        (153, "action invoke signup", "'signup' is a trigger, not an action"),
        (144, "rule create r mail mail/send", "'/tester/mail' is a package, not a trigger"),
        (153, "package delete mail", "`whisp action list mail`"),
        (153, "package bind mail post", "--overwrite"),
        (144, "action delete post/send", "'post' is a binding"),
        (148, "app get wiky", "the app 'wiky' does not exist; did you mean `wiki`?"),
        (153, "app rollback wiki", "the app 'wiki' has no earlier version; see `whisp app versions wiki`"),
    ] {
        let done = user.run(&words(line));
        assert!(done.code == code && done.stderr.contains(message), "{done:#?}");
    }
    assert_has(&on_terminal(&user, "wsk action update mail/sned -m 512"), &[": exec undefined (code "]);
}

#[test]
fn an_update_says_that_it_has_created_or_that_the_action_cannot_run() {
    let (node, user) = start();
    for line in ["action update invoice echo.js", "package update p", "trigger update t", "rule update r t invoice"] {
        assert_has(&user.run(&words(line)).stderr, &["did not exist, so it was created\n"]);
        assert_eq!(user.run(&words(line)).stderr, "", "{line}");
    }
    let piped = user.run(&words("action update invoise echo.js"));
    assert_eq!((piped.code, piped.stdout.as_str()), (0, "ok: updated action invoise\n"));
    assert_has(&piped.stderr, &["was created; did you mean `invoice`?"]);
    assert_has(&on_terminal(&user, "whisp package update one"), &["ok: created package one\n"]);
    assert_eq!(on_terminal(&user, "wsk package update two"), "ok: updated package two\n");

    node.command(&words("limits set tester --max-action-memory 128"));
    let remedy = "action update invoice --memory 128";
    let warns = || user.run(&words("action update invoice echo.js")).stderr.contains(remedy);
    wait::until(TIMEOUT, "the warning", warns);
    assert_eq!(user.run(&words(remedy)).stderr, "");
}
