//! Servers that listen elsewhere than on 127.0.0.1 and `$PORT`.

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition, deploy, roll_out},
    archive::Zip,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// Answers with the port of the request. `/open` opens `$PORT` too, as a library would that the node does not read.
fn listening(arguments: &str) -> Value {
    let source = format!(
        "const open = () => create()['listen'](process.env['port'.toUpperCase()]);
        const create = () => require('http').createServer((request, response) => {{
            if (request.url === '/open') open();
            response.end(String(request.socket.localPort));
        }});
        create().listen({arguments});"
    );
    let files = Zip::default().file("app.js", 0o644, source.as_str());
    definition("nodejs:default", files, json!({ "form": "server", "command": "node app.js" }))
}

#[test]
fn a_server_is_reached_where_it_listens() {
    let node = TestNode::start(program(), Options::default());
    let visitor = Visitor::new(node.address(), "shop");
    for (arguments, port) in [("process.env.PORT, '::1'", 8080), ("4567", 4567)] {
        deploy(&node.api(), "shop", &listening(arguments));
        assert_eq!(visitor.json("/"), port, "{arguments}");
    }
    visitor.json("/open");
    wait::eventually(TIMEOUT, "requests move to $PORT", || {
        let port = visitor.json("/");
        if port == 8080 { Ok(()) } else { Err(port) }
    });
}

#[test]
fn a_backend_that_opens_long_before_the_apps_port_gets_no_request() {
    let node = TestNode::start(program(), Options::default());
    // The node sees that the first reads the variable, and that the second does not name its other port.
    for arguments in ["4567, () => setTimeout(open, 4000, process.env.PORT)", "+'4567', () => setTimeout(open, 4000)"] {
        deploy(&node.api(), "shop", &listening(arguments));
        assert_eq!(Visitor::new(node.address(), "shop").json("/"), 8080, "{arguments}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_private_listener_is_named_instead_of_published() {
        let node = TestNode::start(program(), Options::default());
        let failed = roll_out(&node.api(), "shop", &listening("4567, '127.0.0.1'")).expect(502);
        assert!(failed["error"].as_str().unwrap().contains("but on 127.0.0.1:4567. Make"), "{failed}");
    }
}
