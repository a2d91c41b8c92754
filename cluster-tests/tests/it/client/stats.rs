//! `whisp stats` and `whisp usage`, for someone who has only a viewer's key.

use cluster_tests::{client_command::ClientCommand, feeds::TIMEOUT, wait};

use super::{start, usability::assert_has, words};

#[test]
fn a_viewer_gets_from_the_overview_to_the_failed_call() {
    let (node, owner) = start();
    for line in ["action create charge echo.js", "action create idle echo.js", "action invoke charge -r"] {
        owner.ok(&words(line));
    }
    assert_eq!(owner.run(&words("action invoke charge -r -p error declined")).code, 246);
    let viewer = ClientCommand::with_key(&node, owner.ok(&words("key create reader --role viewer")).trim());
    wait::until(TIMEOUT, "the counts", || viewer.json(&["stats"])["total"]["activations"] == 2);

    let follow = |text: &str| viewer.ok(&words(text.split('`').nth(1).expect(text))[1..]);
    let overview = viewer.ok(&["stats"]);
    assert_has(&overview, &["2 calls and 1 error from ", "\ncharge ", " 1 (50.0%) "]);
    let detail = follow(&overview);
    assert_has(&detail, &["application error: 1\n", "\n0.0.1 ", "\nERRORS FROM "]);
    wait::until(TIMEOUT, "the record", || follow(&detail).contains("application error"));

    assert_has(&viewer.ok(&words("stats idle --since 24h")), &["idle had no calls from "]);
    assert_has(&viewer.fails(148, &words("stats chrage")), &["did you mean `charge`?"]);

    // The day of the calls may have ended.
    let day = &overview.split_once("--since ").unwrap().1[..10];
    let usage = || viewer.ok(&["usage", "--by", "action", "--csv", "--from", day]);
    wait::until(TIMEOUT, "the usage", || usage().contains("tester/charge,2,1,"));
    viewer.fails(3, &words("usage --data-dir absent"));
}
