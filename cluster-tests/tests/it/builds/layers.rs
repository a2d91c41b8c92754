//! When a build reuses an installation, and when it must not.

use super::*;

const MANIFEST: &str = r#"{"dependencies": {"stamped": "1.0.0"}}"#;
const MAIN: &str = "const read = (name) => require('fs').readFileSync(name, 'utf8');
    exports.main = () => ({ stamp: read('node_modules/stamped/stamp'), version: require('stamped'), note: read('note') });";

fn project(note: &str, command: &str) -> Value {
    commanded(&zip(&[("package.json", MANIFEST), ("index.js", MAIN), ("note", note)]), command, "hello")
}

struct Deployed {
    /// Tells installations apart.
    stamp: Value,
    layer: Value,
    code_size: u64,
    result: Value,
}

/// `target` is the action's name and a query.
#[track_caller]
fn deploy(api: &Api, target: &str, body: &Value) -> Deployed {
    let (name, query) = target.split_once('?').unwrap_or((target, ""));
    let stored = api.put(&format!("/actions/{name}?overwrite=true&{query}"), body).expect(200);
    let (record, result) = (annotation(&stored, "whisp-built").unwrap(), result(api, name));
    let (layer, code_size) = (record["layer"]["sha256"].clone(), record["size"].as_u64().unwrap());
    Deployed { stamp: result["stamp"].clone(), layer, code_size, result }
}

#[test]
fn a_change_reuses_the_installation_and_never_an_earlier_builds_patch() {
    let node = registry::start("");
    let api = node.api();
    let patch = "echo \"module.exports += ' $(cat note)'\" >> node_modules/stamped/index.js";
    let first = deploy(&api, "a", &project("one", patch));
    assert!(first.layer.is_string() && first.code_size < 10_000, "{} bytes", first.code_size);

    let second = deploy(&api, "a", &project("two", patch));
    assert_eq!((&second.stamp, &second.layer), (&first.stamp, &first.layer));
    assert_eq!([&first.result["version"], &second.result["version"]], ["1.0.0 one", "1.0.0 two"]);
    let unpatched = deploy(&api, "a", &project("two", "true"));
    assert_eq!((&unpatched.stamp, &unpatched.result["version"]), (&first.stamp, &json!("1.0.0")));

    let fresh = deploy(&api, "a?noCache=true", &project("two", "true"));
    assert_ne!(fresh.stamp, first.stamp);
    let other = deploy(&api, "b", &project("three", "true"));
    assert_eq!((other.stamp, other.layer), (fresh.stamp, fresh.layer));
}

mod slow {
    use std::{collections::HashSet, fs};

    use super::*;

    #[test]
    fn every_input_namespace_and_owner_has_its_own_installation() {
        let node = registry::start("");
        let (api, mut stamps) = (node.api(), HashSet::new());
        let mut assert_installs = |api: &Api, body: &Value, why: &str| {
            assert!(stamps.insert(deploy(api, "a", body).stamp), "{why} reused an installation");
        };
        let plain = project("", "true");
        assert_installs(&api, &plain, "the first build");

        let manifest = MANIFEST.replace("}}", r#", "tiny": "1"}}"#);
        let code = zip(&[("package.json", &manifest), ("index.js", MAIN), ("note", "")]);
        assert_installs(&api, &commanded(&code, "true", "hello"), "another manifest");
        assert_installs(&api, &commanded(&code, "true", "bye"), "another variable");
        for value in ["first value", "second value"] {
            set_secret(&api, "TOKEN", value);
            assert_installs(&api, &with_token(plain.clone()), "another secret");
        }
        for why in ["another namespace", "a later user of the name"] {
            assert_installs(&Api::new(node.address(), &node.create_user("another")), &plain, why);
            node.command(&["user", "delete", "another"]);
        }
    }

    #[test]
    fn the_stored_layer_replaces_a_lost_or_outdated_cache() {
        let mut node = registry::start("");
        let cache = node.data_dir().join("containers/installations");
        let saved = cache.with_file_name("saved");
        let first = deploy(&node.api(), "a", &project("one", "true"));

        // The node stands in for a peer that has never built the action.
        node.stop();
        fs::rename(&cache, &saved).unwrap();
        node.start_again();
        let second = deploy(&node.api(), "a", &project("two", "true"));
        assert_eq!((&second.stamp, &second.layer), (&first.stamp, &first.layer));
        let fresh = deploy(&node.api(), "a?noCache=true", &project("two", "true"));

        // Now it has only the installation that the peer replaced.
        node.stop();
        fs::remove_dir_all(&cache).unwrap();
        fs::rename(&saved, &cache).unwrap();
        node.start_again();
        let third = deploy(&node.api(), "a", &project("three", "true"));
        assert!(third.stamp == fresh.stamp && third.stamp != first.stamp && third.result["note"] == "three");
    }

    #[test]
    fn a_full_cache_fails_no_build_and_the_layer_counts_as_output() {
        let node = registry::start("[builds]\ncache = '1MB'");
        let code = zip(&[
            ("package.json", &MANIFEST.replace("}}", r#", "again": "npm:stamped@1"}}"#)),
            ("index.js", MAIN),
            ("note", ""),
        ]);
        let whole = deploy(&node.api(), "a", &commanded(&code, "true", ""));
        assert!(whole.layer.is_null() && whole.code_size > 2_000_000);
        assert!(node.command(&["status"]).contains("raise builds.cache"));

        let node = registry::start("[builds]\nmax_output = '1MB'");
        let failure = node.api().put("/actions/a", &project("", "head -c 100000 /dev/urandom > large")).expect(400);
        assert!(failure["error"].as_str().unwrap().contains("builds.max_output"), "{failure}");
    }
}
