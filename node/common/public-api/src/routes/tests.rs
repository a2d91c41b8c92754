use std::collections::BTreeSet;

use serde_json::Value;

use super::*;

fn operations<T: RouteTable>() -> Vec<(String, String)> {
    let mut operations = Vec::new();
    for spec in T::all().map(T::spec) {
        for path in spec.documented_paths() {
            operations
                .extend(spec.methods.iter().map(|method| (method.to_lowercase(), format!("{}{path}", T::PREFIX))));
        }
    }
    operations
}

#[test]
fn openapi_json_has_the_routes_of_the_table_and_no_other() {
    let document: Value = serde_json::from_str(&whisp_testkit::generated::read("node/openapi.json")).unwrap();
    let documented = document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        let methods = item.as_object().unwrap().iter().filter(|(_, member)| member["operationId"].is_string());
        methods.map(|(method, _)| (method.clone(), path.clone()))
    });
    let documented: BTreeSet<_> = documented.collect();
    let declared = [
        operations::<NamespaceRoute>(),
        operations::<StateRoute>(),
        operations::<SignInRoute>(),
        operations::<NodeRoute>(),
        operations::<ApiRoute>(),
        operations::<IngressRoute>(),
    ];
    let declared: BTreeSet<_> = declared.into_iter().flatten().collect();
    let difference: Vec<_> = documented.symmetric_difference(&declared).collect();
    assert!(difference.is_empty(), "only in one of openapi.json and the table: {difference:?}");
}

#[test]
fn no_path_hides_another() {
    for route in NamespaceRoute::all() {
        let spec = route.spec();
        for package in [None, Some("p").filter(|_| spec.path.ends_with(ACTION))] {
            let arguments = PathArguments { package, name: if spec.path.contains('{') { "n" } else { "" } };
            let segments: Vec<&str> = spec.segments(arguments).collect();
            assert_eq!(NamespaceRoute::find(spec.methods[0], &segments), Some((route, arguments)));
        }
    }
}

#[test]
fn every_route_of_a_namespace_needs_a_key_and_no_viewer_changes_anything() {
    for spec in NamespaceRoute::all().map(RouteTable::spec).chain(StateRoute::all().map(RouteTable::spec)) {
        // The check of dependents only reads, but its question needs a body.
        let only_reads = spec.methods[0] == "GET" || spec.path == NamespaceRoute::FindDependents.spec().path;
        let lowest = if only_reads { Role::Viewer } else { Role::Invoker };
        assert!(spec.role >= Some(lowest), "{spec:?}");
    }
}

/// An unset variable in a script must not turn the deletion of one dead letter into that of all.
#[test]
fn an_empty_name_matches_nothing() {
    for path in ["dead-letters/", "actions//a", "actions/p/a/", "maps/limits", "keys/"] {
        assert_eq!(NamespaceRoute::find("DELETE", &path.split('/').collect::<Vec<_>>()), None, "{path}");
    }
}
