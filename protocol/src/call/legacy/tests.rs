use super::*;
use crate::{
    call::{FaasTrigger, Sender},
    codec,
};

const CHAIN: &str =
    "~whisp~0123456789abcdef0123456789abcdef-7.ordered.depth2.maps1.web0123456789abcdef0123456789abcdef";
const TRACE: &str = "\n00-00000000000000000000000000000005-0000000000000006-01";

/// Reads `text`, which must also be what the lineage writes.
fn frozen(text: &str) -> Lineage {
    let bytes = codec::encode(&text.to_owned());
    let lineage: Lineage = codec::decode(&bytes).unwrap();
    assert_eq!(codec::encode(&lineage), bytes, "{text}");
    lineage
}

#[test]
fn a_lineage_has_its_frozen_text() {
    for (chain, trace) in [("", ""), (CHAIN, ""), ("", TRACE), (CHAIN, TRACE)] {
        assert_eq!(&*frozen(&["id", chain, trace].concat()).id().0, "id");
    }
    assert_eq!(&*frozen("a~whisper~whisp~maps1").id().0, "a~whisper");
    assert_eq!(frozen("id~whisp~outsider").chain.sender, Some(Sender::Outsider));
    assert_eq!(frozen("id~whisp~restricted").chain.sender, Some(Sender::Restricted));
    let nested = frozen("id~whisp~depth2.parent18446744073709551615.waiting2.in7.in4294967295").chain.parentage;
    assert_eq!((nested.waiting, nested.waiting_actions), (2, vec![7, u32::MAX]));
    let caller = ActivationId::from_bytes([7; 16]);
    assert_eq!(frozen(&format!("id~whisp~depth1.caller{caller}")).chain.called_by, Some(caller));
    let origin = frozen("id~whisp~depth1.byhttp.ts613d312e32").origin;
    assert_eq!((origin.trigger, origin.state()), (FaasTrigger::Http, Some("a=1.2")));

    let lineage = frozen(&["state_depth_3_a@noon", CHAIN, TRACE].concat());
    assert_eq!((lineage.watch_depth(), lineage.task_start()), (3, &TaskStart::Scheduled("noon".into())));
    assert_eq!((lineage.chain.holds_key, lineage.chain.parentage.depth, lineage.chain.map_depth), (true, 2, 1));
    assert_eq!(lineage.trace, Some(TraceContext { trace: 5, span: 6, sampled: true }));
    assert_eq!(frozen(&format!("id{}", TRACE.replace('6', "0"))).trace.map(|root| root.span), Some(0));
}

#[test]
fn the_ids_of_changes_and_tasks_are_frozen() {
    assert_eq!(&*Lineage::of_change(3, 10).id().0, "state_depth_3_0000000000000000000000000000000a");
    let ids = ["state_depth_3_a", "state_depth_200_a", "state_depth_x_a", "state_depth_3", "3_a"];
    assert_eq!(ids.map(|id| Lineage::from(id).watch_depth()), [3, MAX_DEPTH, 0, 0, 0]);
    let task = ActivationId::from_bytes([7; 16]);
    let scheduled = TaskStart::Scheduled("noon".into());
    for (start, suffix) in [(TaskStart::Interactive, "-interactive"), (scheduled, "@noon"), (TaskStart::Other, "")] {
        let lineage = Lineage::of_task(task, &start);
        assert_eq!((lineage.task_start(), &lineage), (&start, &frozen(&format!("{task}{suffix}"))));
    }
}

#[test]
fn an_id_that_a_client_chose_stays_text_and_cannot_change_the_chain() {
    for id in ["order~whisp~17", "x~whisp", "x~whisp~member.y", "~whisp~whisp~", "a~b"] {
        assert_eq!(split_request_id(id), (id, None));
        for sender in [None, Some(Sender::Outsider)] {
            let mut lineage = Lineage::from(id);
            lineage.chain.sender = sender;
            assert_eq!(codec::decode::<Lineage>(&codec::encode(&lineage)).unwrap(), lineage);
        }
        let chain = CallChain::in_maps(2);
        assert_eq!(split_request_id(&request_id(&TransactionId(id.into()), &chain)), (id, Some(chain.clone())));
    }
}

#[test]
fn a_node_reads_the_isolation_that_the_shard_adds() {
    for (text, map_depth) in [("alone", 0), ("id~whisp~maps2", 2)] {
        assert_eq!(frozen(text).chain.isolation, None);
        for isolation in Isolation::ALL {
            let mut stored = StoredLineage::new(&frozen(text));
            stored.isolate(isolation);
            let chain = frozen(&stored.0).chain;
            assert_eq!((chain.isolation, chain.map_depth), (Some(isolation), map_depth));
        }
    }
}

#[test]
fn a_principal_has_its_frozen_text() {
    let key = |text: &'static str| (text, Principal::Key(text.to_owned()));
    for (text, principal) in [("namespace:3", Principal::Namespace { generation: 3 }), key("u"), key("namespace:03")] {
        let bytes = codec::encode(&text.to_owned());
        assert_eq!((codec::encode(&principal), codec::decode::<Principal>(&bytes).unwrap()), (bytes, principal));
    }
}

#[test]
fn a_version_has_its_frozen_number() {
    #[derive(Serialize, Deserialize)]
    struct Field(#[serde(with = "version")] Version);
    let (routed, pinned) = (Version::Routed(Revision(4)), Version::Pinned(Revision(4)));
    for (number, version) in [(4_u64, routed), ((1 << 63) + 4, pinned), (0, Version::Unresolved)] {
        let bytes = codec::encode(&number);
        assert_eq!((codec::encode(&Field(version)), codec::decode::<Field>(&bytes).unwrap().0), (bytes, version));
    }
}
