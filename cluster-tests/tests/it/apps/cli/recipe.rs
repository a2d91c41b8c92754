//! A folder with a Dockerfile, deployed without `--dockerfile`.

use super::*;

#[test]
fn the_dockerfile_chooses_the_server_and_the_rest_is_named() {
    let (node, user) = start();
    user.write("shop/server.js", server("guessed"));
    user.write("shop/shop.js", server("named"));
    user.write("shop/docker/Dockerfile", "FROM base\nCOPY . .\nENV A=1\nVOLUME /saved\nCMD node shop.js\n");

    assert!(user.fails(1, &["app", "deploy", "shop", "shop"]).contains("a volume at /saved"));
    let said = user.run(&["app", "deploy", "shop", "shop", "--temporary-data"]).stderr;
    assert!(said.contains("warning: DATA WILL BE LOST: the app expects a volume at /saved"), "{said}");
    assert!(said.contains("note: docker/Dockerfile sets `A=1`"), "{said}");
    assert!(said.contains("(`node shop.js`, sticky)"), "{said}");
    assert!(said.contains("Files that the app writes are lost"), "{said}");
    assert_eq!(said.matches("--dockerfile").count(), 1, "{said}");
    assert_eq!(answer(&url_of(&node, "shop"))["mark"], "named");

    // The second deployment keeps the variable.
    assert_eq!(user.json(&["app", "deploy", "shop", "shop", "--env", "A=2"])["notes"], json!([]));
    assert_eq!(user.json(&["app", "deploy", "shop", "shop"])["notes"], json!([]));
}
