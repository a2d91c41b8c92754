//! The record of a web call has its visitor's status, also if the visitor got no result of a run.

use protocol::{activation::Response, call_stats::http_status};

use super::*;
use crate::web::{HttpOutcome, WebRequest};

/// Answers 418 whatever happens.
#[derive(Debug, Default)]
struct Teapot(WebRequest);

impl Responder for Teapot {
    fn request(&self) -> &WebRequest {
        &self.0
    }

    fn respond(&self, _: &Response) -> HttpOutcome {
        HttpOutcome { status: 418, flaw: None }
    }

    fn respond_to_stream(&self, _: &str) -> HttpOutcome {
        unreachable!("simulated actions do not stream")
    }
}

async fn visit(rig: &Rig, action: &Arc<ResolvedAction>, wait: Duration) -> Invoked {
    let call = rig.invoker.invoke_web(rig.invocation(action, Some(wait)), None, Arc::new(Teapot::default()));
    let Answered::Whole(invoked) = call.await.expect("it is not refused") else { panic!("it is no stream") };
    invoked
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_call_that_never_ran_has_its_status() {
    let rig = Rig::start(0).await;
    visit(&rig, &rig.action("any", 0).await, WAIT_TIMEOUT).await;
    rig.until("its record", async |rig| rig.records().await.len() == 1).await;
    assert_eq!(http_status(&rig.records().await[0]), Some(418));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_call_that_outlasts_the_wait_has_202_whether_it_ran_or_was_queued() {
    let rig = Rig::start(1).await;
    let action = rig.gated_action().await;
    for _ in 0..2 {
        assert!(matches!(visit(&rig, &action, Duration::from_millis(300)).await, Invoked::Accepted(_)));
    }
    let with_key = rig.accept(&action).await.expect("it is accepted");
    rig.open_gate();
    rig.until("all records", async |rig| rig.records().await.len() == 3).await;
    for record in rig.records().await {
        assert_eq!(http_status(&record), (record.activation_id != with_key).then_some(202), "{record:?}");
    }
    rig.stop().await;
}
