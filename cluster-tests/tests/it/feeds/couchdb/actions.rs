//! The package's actions, invoked through a binding.

use cluster_tests::{
    client::{Api, Reply},
    feeds::TIMEOUT,
    wait,
};

use super::*;

pub(super) struct Actions(Api);

impl Actions {
    /// Binds the package with `parameters`.
    pub(super) fn bind(node: &TestNode, parameters: &Value) -> Self {
        let api = node.api();
        let last = "//api/v1/namespaces/whisk.system/actions/cloudant/delete-view";
        wait::until(TIMEOUT, "the package", || api.get(last).status == 200);
        let pairs = parameters.as_object().expect("an object").iter();
        let pairs: Vec<Value> = pairs.map(|(key, value)| json!({"key": key, "value": value})).collect();
        let binding = json!({"binding": {"namespace": "whisk.system", "name": "cloudant"}, "parameters": pairs});
        api.put("/packages/db?overwrite=true", &binding).expect(200);
        Self(api)
    }

    #[track_caller]
    pub(super) fn succeeds(&self, action: &str, arguments: Value) -> Value {
        self.invoke(action, &arguments).expect(200)
    }

    /// The result's `error`.
    #[track_caller]
    pub(super) fn fails(&self, action: &str, arguments: Value) -> Value {
        self.invoke(action, &arguments).expect(502)["error"].take()
    }

    #[track_caller]
    fn invoke(&self, action: &str, arguments: &Value) -> Reply {
        self.0.post(&format!("/actions/db/{action}?blocking=true&result=true"), arguments)
    }
}

mod slow {
    use super::*;

    /// Needs percent-encoding.
    const DBNAME: &str = "a/b+c";

    fn ids(rows: &Value) -> Vec<&str> {
        let rows = rows.as_array().expect("rows");
        rows.iter().map(|row| row["id"].as_str().or(row["_id"].as_str()).expect("an ID")).collect()
    }

    #[test]
    fn databases_documents_attachments_and_queries() {
        let Some(couchdb) = CouchDb::start() else { return };
        let node = start_node();
        let actions = Actions::bind(&node, &parameters(&couchdb, json!({"dbname": DBNAME})));

        assert_eq!(actions.succeeds("create-database", json!({})), json!({"ok": true}));
        assert_eq!(actions.fails("create-database", json!({}))["statusCode"], 412);
        documents(&actions);
        attachments(&actions, &couchdb);
        queries(&actions);
        errors(&actions, &couchdb);

        assert_eq!(actions.succeeds("read-database", json!({}))["db_name"], DBNAME);
        let all = actions.succeeds("list-all-databases", json!({}));
        assert!(all["all_databases"].as_array().expect("names").contains(&json!(DBNAME)), "{all}");
        let changes = actions.succeeds("read-changes-feed", json!({"params": {"limit": 2}}));
        assert_eq!(ids(&changes["results"]).len(), 2);
        actions.succeeds("create-database", json!({"dbname": "_global_changes"}));
        assert!(actions.succeeds("read-updates-feed", json!({}))["results"].is_array());
        assert_eq!(actions.succeeds("delete-database", json!({})), json!({"ok": true}));
        assert_eq!(actions.fails("read-database", json!({}))["error"], "not_found");
    }

    fn documents(actions: &Actions) {
        let id = "../x y+z?rev=1#é%2F";
        let first = actions.succeeds("create-document", json!({"doc": {"_id": id, "v": 1}}));
        assert_eq!(actions.fails("write", json!({"doc": {"_id": id}}))["error"], "conflict");
        let doc = json!({"_id": id, "_rev": first["rev"], "v": 2});
        actions.succeeds("update-document", json!({"doc": doc.to_string()}));
        assert_eq!(actions.succeeds("read-document", json!({"docid": id}))["v"], 2);
        let last = actions.succeeds("write", json!({"doc": {"_id": id, "v": 3}, "overwrite": "True"}));
        let read = actions.succeeds("read", json!({"id": id, "params": {"revs": true}}));
        assert_eq!((&read["v"], &read["_revisions"]["start"]), (&json!(3), &json!(3)));
        actions.succeeds("delete-document", json!({"docid": id, "docrev": last["rev"]}));
        assert_eq!(actions.fails("read", json!({"id": id}))["reason"], "deleted");

        actions.succeeds("write", json!({"doc": {"_id": "7", "status": "old"}, "overwrite": true}));
        assert_eq!(actions.succeeds("read-document", json!({"docid": 7}))["status"], "old");
        let docs = json!({"docs": [{"_id": "a", "status": "new"}, {"_id": "b", "status": "old"}]});
        assert_eq!(ids(&actions.succeeds("manage-bulk-documents", json!({"docs": docs}))["docs"]), ["a", "b"]);
        actions.succeeds("manage-bulk-documents", json!({"docs": [{"_id": "c", "status": "new"}]}));
        assert_eq!(ids(&actions.succeeds("list-documents", json!({"params": {"startkey": "b"}}))["rows"]), ["b", "c"]);
        assert_eq!(
            ids(&actions.succeeds("list-documents", json!({"params": {"keys": ["c", "a"]}}))["rows"]),
            ["c", "a"]
        );
    }

    fn attachments(actions: &Actions, couchdb: &CouchDb) {
        let name = json!({"docid": "files", "attachmentname": "dir/a b+c.txt"});
        let with = |extra: Value| {
            let mut all = name.clone();
            all.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
            all
        };
        let first =
            actions.succeeds("create-attachment", with(json!({"attachment": "hi", "contenttype": "text/plain"})));
        assert_eq!(
            couchdb.request("GET", "a%2Fb%2Bc/files", &Value::Null)["_attachments"]["dir/a b+c.txt"]["length"],
            2
        );
        let bytes = json!({"type": "Buffer", "data": [0, 255], "contentType": "image/png"});
        let upload = with(json!({"attachment": bytes, "contenttype": "image/png", "docrev": first["rev"]}));
        let second = actions.succeeds("update-attachment", upload);
        assert_eq!(actions.succeeds("read-attachment", name.clone()), bytes);
        assert_eq!(actions.succeeds("read-attachment", with(json!({"docrev": first["rev"]})))["data"], json!(b"hi"));
        assert_eq!(actions.fails("delete-attachment", name.clone()), "docrev is required.");
        actions.succeeds("delete-attachment", with(json!({"docrev": second["rev"]})));
        assert_eq!(actions.fails("read-attachment", name.clone())["statusCode"], 404);
        let header = with(json!({"attachment": "hi", "contenttype": "text/plain\r\nX: y"}));
        assert_eq!(actions.fails("create-attachment", header), "contenttype is not a valid header value.");
    }

    fn queries(actions: &Actions) {
        let index = json!({"index": {"fields": ["status"]}, "ddoc": "mango", "name": "by status"});
        assert_eq!(actions.succeeds("create-query-index", json!({"index": index}))["result"], "created");
        assert_eq!(actions.succeeds("list-query-indexes", json!({}))["indexes"][1]["name"], "by status");
        let found = actions.succeeds("exec-query-find", json!({"query": {"selector": {"status": "new"}}}));
        assert_eq!(ids(&found["docs"]), ["a", "c"]);
        let index = json!({"docid": "_design/mango", "indexname": "by status", "indextype": "json"});
        assert_eq!(actions.succeeds("delete-query-index", index), json!({"ok": true}));

        let views = json!({"by_status": {"map": "function (doc) { emit(doc.status) }"}});
        actions.succeeds("create-document", json!({"doc": {"_id": "_design/mail", "views": views}}));
        let listed = actions.succeeds("list-design-documents", json!({"includedocs": true}));
        assert_eq!((ids(&listed["rows"]), &listed["rows"][0]["doc"]["views"]), (vec!["_design/mail"], &views));
        let view = json!({"docid": "mail", "viewname": "by_status", "params": r#"{"key": "old"}"#});
        assert_eq!(ids(&actions.succeeds("exec-query-view", view)["rows"]), ["7", "b"]);
        let view = json!({"docid": "mail", "viewname": "by_status"});
        actions.succeeds("delete-view", view.clone());
        assert_eq!(actions.succeeds("read", json!({"id": "_design/mail"}))["views"], json!({}));
        assert_eq!(actions.fails("delete-view", view), "The design document has no view \"by_status\".");
    }

    fn errors(actions: &Actions, couchdb: &CouchDb) {
        couchdb.request("PUT", "numbers/large", &json!({"text": "x".repeat(2 << 20)}));
        for (action, arguments, expected) in [
            ("read", json!({"dbname": ""}), "dbname is required."),
            ("read", json!({"host": ""}), "cloudant account host is required."),
            ("read", json!({}), "docid is required."),
            ("read", json!({"id": "_all_docs"}), "is reserved"),
            ("read", json!({"id": "a", "params": "{"}), "params field cannot be parsed. Ensure it is valid JSON."),
            ("read", json!({"dbname": "numbers", "id": "large"}), "larger than 1048576 bytes"),
            ("write", json!({"doc": 1}), "doc field is number and should be an object or a JSON string."),
            ("update-document", json!({"doc": {"_id": "a"}}), "doc and doc._rev are required."),
            ("delete-document", json!({"docid": ".", "docrev": "1-a"}), "cannot be used in a URL"),
        ] {
            assert_contains(actions.fails(action, arguments).as_str().expect("a text"), expected);
        }
        assert_eq!(actions.fails("read", json!({"id": "a", "password": "wrong-secret"}))["statusCode"], 401);
        let url = format!("http://admin:{PASSWORD}@{}/", couchdb.address());
        assert_eq!(actions.succeeds("read", json!({"id": "a", "url": url, "password": "unused"}))["_id"], "a");
    }
}
