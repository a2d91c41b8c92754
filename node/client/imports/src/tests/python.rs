use serde_json::json;

use super::*;

#[test]
fn modules_are_found_as_an_editor_finds_them() {
    let project = Project::new(
        "requirements.txt: httpx
        lib/__init__.py:
        lib/db.py: from . import pool
        lib/pool.py: import lib.db
        lib/unused.py:
        src/shop/prices.py:
        f/near.py:
        f/data/rates.csv:",
    );
    for (source, expected) in [
        (r"def main():\n  import near", "a.py near.py"),
        ("from lib import db", "f/a.py lib/__init__.py lib/db.py lib/pool.py"),
        ("import shop.prices", "f/a.py src/shop/prices.py"),
        ("from .near import x", "f/a.py f/near.py"),
        ("RATES = Path(__file__).parent / 'data'", "a.py data/rates.csv"),
        ("import httpx", "f/a.py requirements.txt"),
    ] {
        project.write(&format!("f/a.py: {source}"));
        assert_eq!(project.uploaded("f/a.py"), expected, "{source}");
    }
}

#[test]
fn a_function_does_not_hide_the_library_that_it_is_named_after() {
    let project = Project::new("requirements.txt: stripe\nf/stripe.py: import stripe\nf/other.py: import stripe");
    assert_eq!(project.uploaded("f/stripe.py"), "f/stripe.function.py requirements.txt");
    assert_eq!(project.uploaded("f/other.py"), "f/other.py requirements.txt");
}

#[test]
fn the_build_looks_for_a_module_whose_package_has_another_name() {
    let project = Project::new("requirements.txt: PyYAML\na.py: import yaml");
    let expected = json!({ "entry": "a.py", "installation": ".", "unlistedImports": { "yaml": "a.py:1" } });
    assert_eq!(project.layout("a.py"), expected);
}

#[test]
fn a_member_of_a_workspace_is_uploaded_as_source() {
    let project = Project::new(
        r#"pyproject.toml: [tool.uv.workspace]\nmembers = ["packages/*", "functions/*"]
        packages/shared/pyproject.toml: [project]\nname = "shared"\nversion = "1"
        packages/shared/src/shared/__init__.py:
        functions/orders/pyproject.toml: [project]\nname = "orders"\nversion = "1"\ndependencies = ["shared"]
        functions/orders/__main__.py: import shared"#,
    );
    let expected = "packages/shared/pyproject.toml packages/shared/src/shared/__init__.py pyproject.toml";
    assert_eq!(project.uploaded("functions/orders"), expected);
    assert_eq!(Resolver::default().member_outside(&project.path("functions/orders")).unwrap().name, "shared");
}

#[test]
fn a_list_inside_a_workspace_stands_alone_only_with_packages_of_its_own() {
    for (list, has_member) in [("", true), ("shared", true), ("idna", false)] {
        let project = Project::new(&format!(
            r#"pyproject.toml: [tool.uv.workspace]\nmembers = ["packages/*"]
            packages/shared/pyproject.toml: [project]\nname = "shared"\nversion = "1"
            packages/shared/src/shared/__init__.py:
            packages/api/pyproject.toml: [project]\nname = "api"\nversion = "1"
            packages/api/orders/requirements.txt: {list}
            packages/api/orders/main.py: import shared, idna"#
        ));
        let uploaded = project.uploaded("packages/api/orders/main.py");
        assert_eq!(uploaded.contains("shared/__init__.py"), has_member, "`{list}`: {uploaded}");
    }
}
