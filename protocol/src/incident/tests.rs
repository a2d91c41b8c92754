use super::{NoticeStatus::*, *};

fn failed(serial: Option<u64>) -> Finding {
    Finding::Failed { message: "no".to_owned(), activation: None, serial }
}

fn down(count: u64) -> Finding {
    Finding::Down { message: "no".to_owned(), count }
}

/// The notices of three hours, each with its second and count.
fn notices(findings: impl IntoIterator<Item = (u64, Finding)>) -> Vec<(u64, NoticeStatus, u64)> {
    let (mut findings, mut incident, mut notices) = (findings.into_iter().peekable(), Incident::default(), Vec::new());
    for second in 0..3 * 3600 {
        while let Some((_, finding)) = findings.next_if(|(at, _)| *at == second) {
            incident.observe(&finding, second * 1000);
        }
        if let Some(IncidentStep::Announce(status)) = incident.due(second * 1000) {
            notices.push((second, status, incident.announce(status, "", second * 1000).count));
        }
    }
    notices
}

#[test]
fn a_thousand_failures_make_one_notice_and_a_recovery_another() {
    let failures = (0..1000).map(|number| (number / 50, failed(None)));
    assert_eq!(notices(failures.chain([(99, Finding::Healthy)])), [(24, Failing, 1000), (109, Recovered, 1000)]);
}

#[test]
fn only_a_failure_an_hour_after_the_notice_causes_a_reminder() {
    assert_eq!(notices([0, 6, 3000].map(|second| (second, failed(None)))), [(5, Failing, 1)]);
    assert_eq!(notices((0..4000).map(|second| (second, failed(None)))), [(60, Failing, 61), (3720, Failing, 3721)]);
}

#[test]
fn a_failure_is_announced_even_if_a_success_follows_at_once() {
    assert_eq!(notices([(0, failed(None)), (0, Finding::Healthy)]), [(5, Failing, 1), (10, Recovered, 1)]);
}

#[test]
fn a_flapping_job_stops_recovering() {
    let findings = (0..15).flat_map(|run| [(run * 240, failed(None)), (run * 240 + 120, Finding::Healthy)]);
    let seconds: Vec<u64> = notices(findings).iter().map(|notice| notice.0).collect();
    assert_eq!(seconds, [5, 130, 245, 420, 485, 4080]);
}

#[test]
fn an_outage_is_announced_if_it_lasts_or_grows() {
    assert_eq!(notices([(0, down(1)), (29, Finding::Healthy)]), []);
    assert_eq!(notices([(0, down(1)), (4000, down(1)), (5000, down(2))]), [(30, Failing, 1), (5030, Failing, 2)]);
}

#[test]
fn a_repeated_report_neither_counts_nor_reopens() {
    let findings = [(0, failed(Some(7))), (1, failed(Some(7))), (9, Finding::Dismissed), (20, failed(Some(7)))];
    assert_eq!(notices(findings), [(5, Failing, 1)]);
}
