//! The guides that contain [`MARKER`], each followed in an empty directory against a new node and a new database.

use std::fs;

use cluster_tests::{
    node::Options,
    servers::postgres::{DATABASE, PASSWORD, Postgres, USER},
};

use super::{connect, reader};
use crate::{clients::User, packages::repository};

const MARKER: &str = "<!-- The tests run this page's console blocks. -->";

#[test]
fn the_introductory_guides_print_what_they_show() {
    follow_folder("start");
}

#[test]
fn the_app_guides_print_what_they_show() {
    follow_folder("apps");
}

#[test]
fn the_function_guides_print_what_they_show() {
    follow_folder("functions");
}

#[test]
fn the_event_guides_print_what_they_show() {
    follow_folder("events");
}

fn follow_folder(folder: &str) {
    let mut followed = 0;
    for entry in fs::read_dir(repository("docs").join(folder)).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        let page = fs::read_to_string(&path).unwrap();
        if page.contains(MARKER) {
            println!("# {}", path.display());
            follow_page(&page);
            followed += 1;
        }
    }
    assert!(followed > 0, "no page in docs/{folder} has the marker");
}

fn follow_page(page: &str) {
    let Some(mut reader) = reader() else { return };
    let mut options = Options::default();
    let mut database = None;
    if page.contains("$DATABASE_URL") {
        let Some(postgres) = Postgres::start() else { return };
        let address = database.insert(postgres).address();
        options.config = format!("containers.allowed_networks = [\"{address}\"]\n");
        reader.set_variable("DATABASE_URL", format!("postgres://{USER}:{PASSWORD}@{address}/{DATABASE}"));
    }
    let user = User::with_options(options);
    connect(&mut reader, &user);
    assert!(reader.follow(page) >= 2, "the page has too few commands");
}
