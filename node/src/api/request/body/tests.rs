//! How gzip bodies use the memory budget.

use std::io::Read;

use actix_web::test::TestRequest;
use flate2::{Compression, read::GzEncoder};

use super::*;

const MIB: usize = 1 << 20;

fn budget() -> Data<BodyBudget> {
    Data::new(BodyBudget::new(MAX_BODY, Duration::from_millis(200)))
}

fn namespace() -> EntityName {
    EntityName::new("tenant").unwrap()
}

/// Reads a gzip body that inflates to `size` bytes.
async fn read(budget: &Data<BodyBudget>, size: usize, level: Compression) -> Result<ReadBody, ApiError> {
    let mut gzip = Vec::new();
    GzEncoder::new(&vec![b' '; size][..], level).read_to_end(&mut gzip).unwrap();
    let request =
        TestRequest::put().insert_header(("Content-Encoding", "gzip")).insert_header((CONTENT_LENGTH, gzip.len()));
    let (request, payload) = request.set_payload(gzip).to_http_parts();
    Body::new(&request, payload, budget.clone()).json_of_any_type(&namespace(), MAX_BODY).await
}

#[actix_rt::test]
async fn a_gzip_body_holds_its_inflated_size() {
    let budget = budget();
    let used = || (permits(MAX_BODY) as usize - budget.all.available_permits()) * PERMIT as usize;
    // Without compression the body needs a permit before it is received. The budget has no room for a second one.
    for level in [Compression::fast(), Compression::none()] {
        let body = read(&budget, MIB, level).await.unwrap();
        assert_eq!((body.bytes.len(), used()), (MIB, MIB));
        drop(body);
        assert_eq!(used(), 0);
    }
}

#[actix_rt::test]
async fn only_small_bodies_are_inflated_while_the_budget_is_exhausted() {
    let budget = budget();
    let _all = budget.reserve(&namespace(), MAX_BODY.bytes()).await.unwrap();
    let small = UNCOUNTED as usize;
    assert_eq!(read(&budget, small, Compression::fast()).await.unwrap().bytes.len(), small);
    let error = read(&budget, small + 1, Compression::fast()).await.err().unwrap();
    assert_eq!(error.into_text(), messages::NO_ROOM_FOR_BODY);
}
