use super::*;
use crate::{
    EntityName, Revision,
    call::{Lineage, Principal},
    ordering::OrderingKeys,
    retry::{DeadLetterSize, RetryPolicy, WhenFull},
    work::{StoredWork, tests::flow},
};

const ID: ActivationId = ActivationId::from_bytes([7; 16]);
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const TERMS: RetryTerms = RetryTerms {
    policy: Some(RetryPolicy { max: 2, backoff_ms: 3 }),
    limit: DeadLetterSize { count: 4, bytes: 5 },
    when_full: WhenFull::Refuse,
};

fn call(arguments: &str) -> ActionCall {
    let mut lineage = Lineage::from("t");
    lineage.trace = TraceContext::from_header(TRACE);
    ActionCall {
        activation_id: ID,
        action: FullyQualifiedName::parse("n/a").unwrap(),
        binding: None,
        version: Version::Pinned(Revision(4)),
        subject: "s".into(),
        namespace: EntityName::new("n").unwrap(),
        principal: Principal::Key("u".into()),
        lineage,
        arguments: arguments.into(),
        init_env: vec![],
        cause: None,
        received_ms: 5,
        extra_logging: false,
    }
}

fn own(arguments: Guarded<String>) -> Input {
    Input::Own { arguments, init_env: Guarded::Plain(vec![]) }
}

#[test]
fn level_2_gets_its_released_bytes_and_every_level_reads_back_the_same() {
    let (sealed, flow) = (|| own(Guarded::Sealed(vec![1, 2, 3])), Arc::new(flow()));
    let step = StoredWork::Step { work: call(""), sealed_arguments: vec![1, 2, 3], flow: flow.clone() };
    for (input, flow, released) in [
        (own(Guarded::Plain("{}".into())), None, StoredWork::Action(call("{}"))),
        (sealed(), None, StoredWork::Action(call(r#""AQID""#))),
        (Input::Fire(ID), None, StoredWork::Rule { work: call(""), fire: ID }),
        (sealed(), Some(flow), step),
    ] {
        let work = Work::new(&call(""), input, flow);
        assert_eq!(work.call(), call(""));
        for (envelope, released) in [
            (Envelope { ordering: None, terms: None, work: Some(work.clone()) }, released.encode()),
            (Envelope { ordering: None, terms: Some(TERMS), work: Some(work) }, TERMS.attach(&released.encode())),
            (Envelope { ordering: None, terms: Some(TERMS), work: None }, TERMS.attach(&[])),
            (Envelope::default(), Vec::new()),
        ] {
            for bytes in [released, envelope.clone().encode()] {
                assert_eq!(Envelope::decode(&bytes).unwrap(), envelope);
                assert_eq!(RetryTerms::of(&bytes), envelope.terms);
            }
        }
    }
}

#[test]
fn an_envelope_has_its_frozen_bytes() {
    let input = Input::Own { arguments: Guarded::Plain("{}".into()), init_env: Guarded::Sealed(vec![9]) };
    let envelope = Envelope { ordering: None, terms: Some(TERMS), work: Some(Work::new(&call(""), input, None)) };
    let fields = [
        "82 01 00000000",
        "01 01 02000000 0300000000000000 0400000000000000 0500000000000000 00000000",
        "01 07070707070707070707070707070707",
        &hex::encode(&codec::encode(&call("").action)[1..]),
        "00 01000000 0400000000000000",
        "010000000000000073 01000000000000006e 010000000000000075 010000000000000074",
        "01 9c31801c21eb4884dd43cd161965f70a 31332069716badb7 01",
        "00 0500000000000000 00",
        "00000000 00000000 02000000000000007b7d 01000000 010000000000000009",
        "00",
    ];
    assert_eq!(hex::encode(envelope.clone().encode()), fields.concat().replace(' ', ""));
}

#[test]
fn an_ordered_envelope_has_its_frozen_bytes() {
    let work = Work::new(&call(""), Input::Fire(ID), None);
    let unordered = Envelope { ordering: None, terms: Some(TERMS), work: Some(work) };
    let unordered_bytes = unordered.clone().encode();
    assert_eq!(ordering(&unordered_bytes), None);

    let terms = OrderingTerms { action: call("").action, keys: OrderingKeys::in_group("t", &["1"]), limit: 9 };
    let envelope = Envelope { ordering: Some(terms), ..unordered };
    let fields = [
        "82 01 01000000",
        "01000000000000006e 00 010000000000000061",
        "0100000000000000 0300000000000000742f31 01 010000000000000074 09000000",
        &hex::encode(&unordered_bytes[6..]),
    ];
    let bytes = envelope.clone().encode();
    assert_eq!(hex::encode(&bytes), fields.concat().replace(' ', ""));
    assert_eq!(Envelope::decode(&bytes).unwrap(), envelope);
    assert_eq!(ordering(&bytes), envelope.ordering);
    assert_eq!(RetryTerms::of(&bytes), envelope.terms);
}

#[test]
fn a_task_has_its_frozen_bytes() {
    let input = Input::Task(Arc::new(Task { process: "p".into(), command: "c".into(), timeout_ms: 5 }));
    let fields = "01 02000000 010000000000000070 010000000000000063 0500000000000000";
    assert_eq!(hex::encode(codec::encode(&input)), fields.replace(' ', ""));
}

#[test]
fn an_unknown_version_is_an_error() {
    let mut bytes = Envelope { ordering: None, terms: Some(TERMS), work: None }.encode();
    bytes[2] = 2;
    assert!(Envelope::decode(&bytes).is_err());
}
