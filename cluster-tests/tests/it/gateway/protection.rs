//! An API keeps its keys and policies until it is deleted as a whole, and a change that ends a policy says so.

use cluster_tests::client_command::ClientCommand;

use super::*;

const KEPT: &str = "The API /shop has no operations left, but keeps its keys and policies";
const PROJECT: &str = "project:
  name: shop
  packages:
    default:
      actions:
        books: {code: echo, runtime: 'nodejs:20', web: true}
";
const ROUTES: &str = "      apis: {shop: {shop: {items: {books: {method: GET}}, more: {books: {method: GET}}}}}\n";

fn key_policy() -> Value {
    json!({ "securityDefinitions": { "key": { "type": "apiKey" } } })
}

/// Replaces members at the top of the document of `/shop`, and returns the warnings.
fn set_policies(owner: &Api, policies: &Value) -> String {
    let mut swagger = export(owner, "basepath=/shop").remove(0);
    swagger.as_object_mut().unwrap().extend(policies.as_object().unwrap().clone());
    import(owner, &swagger).expect(200)["warnings"].to_string()
}

fn issue_key(owner: &Api) -> String {
    owner.post("/apikeys?api=/shop", &json!({ "name": "test" })).expect(200)["key"].as_str().unwrap().to_owned()
}

fn add_items(owner: &Api) {
    add(owner, "/shop", "GET /items", "echo", "json").expect(200);
}

fn delete(owner: &Api, selection: &str) -> Value {
    owner.delete(&format!("{APIMGMT}/deleteApi?basepath=/shop{selection}")).expect(200)
}

fn call(node: &TestNode, key: &str) -> u16 {
    anyone(node).with_header("x-api-key", key).get("//api/tester/shop/items").status
}

/// Runs a command that must succeed, and returns all of its output.
#[track_caller]
fn output_of(user: &ClientCommand, command: &str) -> String {
    let finished = user.run(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stdout + &finished.stderr
}

#[test]
fn keys_and_shares_outlast_the_last_operation() {
    let node = start("");
    let (owner, user) = (node.api(), ClientCommand::new(&node));
    let partner = Api::new(node.address(), &node.create_user("partner"));
    add_items(&owner);
    set_policies(&owner, &key_policy());
    let key = issue_key(&owner);
    owner.put("/apisharing?api=/shop", &json!({ "sharing": "public" })).expect(200);

    for deletion in ["api delete /shop /items get", "api delete /shop /items"] {
        assert!(output_of(&user, deletion).contains(KEPT));
        assert_eq!(call(&node, &key), 404);
        assert_eq!(export(&owner, "")[0]["paths"], json!({}), "OpenWhisk's clients need this member");
        assert_eq!(owner.get("/apis").expect(200)["apis"][0]["operations"], json!([]));
        assert!(output_of(&user, "api list").contains("the API /shop has no operations"));
        add_items(&owner);
        assert_eq!([call(&node, "wrong"), call(&node, &key)], [401, 200]);
        assert_eq!(partner.get("/sharedapis").expect(200)[0]["api"], "/shop");
    }

    println!("an export of the empty API can be deployed");
    delete(&owner, "&relpath=/items");
    output_of(&user, "export exported --omit api-keys");
    assert_eq!(delete(&owner, ""), json!({}));
    assert_eq!(partner.get("/sharedapis").expect(200), json!([]));
    output_of(&user, "deploy exported");
    add_items(&owner);
    assert_eq!([call(&node, &key), call(&node, &issue_key(&owner))], [401, 200]);

    println!("the empty API ends with its owner");
    delete(&owner, "&relpath=/items");
    node.command(&["user", "delete", "tester"]);
    assert_eq!(
        export(&Api::new(node.address(), &node.command(&["user", "create", "tester", "--inherit"])), ""),
        [Value::Null; 0]
    );
}

#[test]
fn each_kind_of_protection_keeps_an_api() {
    let node = start("");
    let owner = node.api();
    let is_kept = || {
        let warnings = delete(&owner, "&relpath=/items")["warnings"].to_string();
        let exists = !export(&owner, "").is_empty();
        assert_eq!(warnings.contains(KEPT), exists, "{warnings}");
        add_items(&owner);
        exists
    };
    add_items(&owner);
    assert!(!is_kept());
    set_policies(&owner, &json!({ "x-ibm-rate-limit": [{ "rate": 1, "unit": "day" }] }));
    assert!(is_kept());
    assert!(set_policies(&owner, &json!({ "x-ibm-rate-limit": [] })).contains("ends the rate limits of GET /items"));

    println!("only the operation requires a key, as in a document that was converted from OpenAPI 3");
    let mut policies = key_policy();
    (policies["security"], policies["paths"]) = (json!([]), export(&owner, "")[0]["paths"].clone());
    policies["paths"]["/items"]["get"]["security"] = json!([{ "key": [] }]);
    set_policies(&owner, &policies);
    assert!(is_kept());
    assert_eq!(call(&node, "wrong"), 401);

    println!("a key, and then a share, remains from an earlier policy");
    let no_policy = json!({ "securityDefinitions": null, "security": [] });
    issue_key(&owner);
    assert!(set_policies(&owner, &no_policy).contains("lets anyone call GET /items without a key"));
    assert!(is_kept());
    let id = owner.get("/apikeys?api=/shop").expect(200)[0]["id"].take();
    owner.delete(&format!("/apikeys/{}?api=/shop", id.as_str().unwrap())).expect(200);
    assert!(!is_kept());
    set_policies(&owner, &json!({ "securityDefinitions": key_policy()["securityDefinitions"], "security": null }));
    owner.put("/apisharing?api=/shop", &json!({ "sharing": "public" })).expect(200);
    set_policies(&owner, &no_policy);
    assert!(is_kept());
}

#[test]
fn an_outdated_document_does_not_end_a_rate_limit() {
    let node = start("");
    let owner = node.api();
    add_items(&owner);
    let outdated = export(&owner, "basepath=/shop").remove(0);
    set_policies(&owner, &json!({ "x-ibm-rate-limit": [{ "rate": 1, "unit": "day" }] }));
    let refusal = import(&owner, &outdated);
    assert!(refusal.status >= 400 && refusal.text.contains("the new document lacks it"), "{}", refusal.text);
    assert_eq!([call(&node, ""), call(&node, "")], [200, 429]);
    set_policies(&owner, &json!({ "x-ibm-rate-limit": [] }));
    assert_eq!(call(&node, ""), 200);
}

#[test]
fn an_operation_that_is_created_again_has_its_own_policies() {
    let node = start("");
    let (owner, user) = (node.api(), ClientCommand::new(&node));
    let (deletion, creation) = ("api delete /shop /items get", "api create /shop /items get echo");
    let set_own = |mut policies: Value, member: &str, value: Value| {
        policies["paths"] = export(&owner, "")[0]["paths"].take();
        policies["paths"]["/items"]["get"][member] = value;
        set_policies(&owner, &policies);
    };

    println!("a limit of the only operation is the API's only policy");
    add_items(&owner);
    set_own(json!({}), "x-ibm-rate-limit", json!([{ "rate": 1, "unit": "day" }]));
    assert!(output_of(&user, deletion).contains(KEPT));
    assert!(output_of(&user, creation).contains("GET /items has the policies that it had"));
    assert_eq!([call(&node, ""), call(&node, "")], [200, 429]);

    println!("the operation requires another key than the API");
    delete(&owner, "");
    add_items(&owner);
    add(&owner, "/shop", "GET /other", "echo", "json").expect(200);
    let mut policies = key_policy();
    policies["securityDefinitions"]["staff"] = json!({ "type": "apiKey", "name": "x-staff-key" });
    policies["security"] = json!([{ "key": [] }]);
    set_own(policies, "security", json!([{ "staff": [] }]));
    let key = issue_key(&owner);
    assert!(output_of(&user, deletion).contains("The own policies of GET /items apply again"));
    output_of(&user, creation);
    let as_staff = anyone(&node).with_header("x-staff-key", &key).get("//api/tester/shop/items").status;
    assert_eq!([call(&node, &key), as_staff], [401, 200]);

    println!("no other operation takes its requests to the same action");
    let refusal = "Requests for GET /items would reach the same action";
    assert!(user.fails(1, &["api", "create", "/shop", "/items/new", "get", "echo"]).contains(refusal));
    add(&owner, "/shop", "GET /", "echo", "json").expect(200);
    assert!(user.fails(1, &["api", "delete", "/shop", "/items"]).contains(refusal));
    assert_eq!(call(&node, &key), 401);
}

#[test]
fn pruning_keeps_the_keys_and_undeploy_deletes_them() {
    let node = start("");
    let (owner, user) = (node.api(), ClientCommand::new(&node));
    let deploy = |routes: &str| {
        user.write("manifest.yaml", format!("{PROJECT}{routes}"));
        output_of(&user, "deploy --prune")
    };
    deploy(ROUTES);
    set_policies(&owner, &key_policy());
    let key = issue_key(&owner);
    assert!(deploy("").contains(KEPT));
    deploy(ROUTES);
    assert_eq!([call(&node, "wrong"), call(&node, &key)], [401, 200]);

    println!("a route that the project does not declare keeps the API");
    add(&owner, "/shop", "GET /other", "echo", "json").expect(200);
    output_of(&user, "undeploy");
    deploy(ROUTES);
    assert_eq!([call(&node, "wrong"), call(&node, &key)], [401, 200]);

    delete(&owner, "&relpath=/other");
    assert!(output_of(&user, "undeploy").contains("the API /shop ends with its routes"));
    assert_eq!(export(&owner, ""), [Value::Null; 0]);

    println!("undeploy also deletes an API that has lost its routes before");
    deploy(ROUTES);
    set_policies(&owner, &key_policy());
    delete(&owner, "&relpath=/items");
    delete(&owner, "&relpath=/more");
    output_of(&user, "undeploy");
    assert_eq!(export(&owner, ""), [Value::Null; 0]);
}
