//! Tunnels between two transports on loopback.

use std::future::poll_fn;

use protocol::{codec, peer::Lane};
use rand::{RngCore, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    net::TcpListener,
    sync::mpsc,
};
use whisp_transport::peers::{Introduction, Runtimes};

use super::{
    link::Content,
    window::{BASE_WINDOW, MAX_WINDOW},
    *,
};

const CLIENT: NodeId = NodeId(1);
const SERVER: NodeId = NodeId(2);

struct Node {
    peers: Peers,
    tunnels: Tunnels,
    address: String,
}

impl Node {
    async fn start(node: NodeId) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let me = Introduction { cluster: Some("c".to_owned()), node: Some(node), name: node.to_string() };
        let peers = Peers::start(listener, "token", me, Runtimes::only(&Handle::current()));
        let tunnels = Tunnels::default();
        tunnels.serve(&peers, &Handle::current());
        Self { peers, tunnels, address }
    }
}

struct Pair {
    client: Node,
    server: Node,
}

impl Pair {
    async fn start() -> Self {
        let (client, server) = (Node::start(CLIENT).await, Node::start(SERVER).await);
        client.peers.learn(SERVER, &server.address);
        server.peers.learn(CLIENT, &client.address);
        Self { client, server }
    }

    /// A tunnel, and the server's socket.
    fn open(&self, budget: fn() -> Budget) -> (Tunnel, DuplexStream) {
        let (id, runtime) = (rand::random(), Handle::current());
        let (socket, upstream) = tokio::io::duplex(64 << 10);
        let link = Link::new(id, CLIENT, self.server.peers.clone(), budget());
        let pump = Arc::clone(&link).run_server(upstream);
        self.server.tunnels.start(End { link, server: None }, pump, &runtime);
        let link = Link::new(id, SERVER, self.client.peers.clone(), budget());
        link.connected();
        (self.client.tunnels.start_client_end(link, &runtime), socket)
    }

    fn bulk_calls(&self) -> [u64; 2] {
        [&self.client, &self.server].map(|node| node.peers.totals().lanes[Lane::Bulk as usize].calls)
    }
}

fn noise() -> Vec<u8> {
    let mut data = vec![0; 2 * MAX_WINDOW + 17];
    StdRng::seed_from_u64(1).fill_bytes(&mut data);
    data
}

async fn write_all(tunnel: &Tunnel, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let written = poll_fn(|cx| tunnel.poll_write(cx, data)).await?;
        data = &data[written..];
    }
    Ok(())
}

async fn read_to_end(tunnel: &Tunnel) -> io::Result<Vec<u8>> {
    let (mut all, mut buffer) = (Vec::new(), vec![0; 50_000]);
    loop {
        let mut buffer = ReadBuf::new(&mut buffer);
        poll_fn(|cx| tunnel.poll_read(cx, &mut buffer)).await?;
        if buffer.filled().is_empty() {
            return Ok(all);
        }
        all.extend_from_slice(buffer.filled());
    }
}

/// Sends large and small writes through an echo server, and calls `midway` between two of them.
async fn assert_echo(pair: &Pair, budget: fn() -> Budget, midway: impl Fn()) {
    let (tunnel, socket) = pair.open(budget);
    let data = noise();
    let echo = async {
        let (mut reader, mut writer) = tokio::io::split(socket);
        tokio::io::copy(&mut reader, &mut writer).await
    };
    let send = async {
        let (small, large) = data.split_at(10_000);
        for (index, part) in small.chunks(100).chain(large.chunks(300_000)).enumerate() {
            write_all(&tunnel, part).await?;
            tokio::task::yield_now().await;
            if index == 105 {
                midway();
            }
        }
        tunnel.shutdown();
        Ok(())
    };
    let (_, (), echoed) = tokio::try_join!(echo, send, read_to_end(&tunnel)).unwrap();
    assert!(echoed == data, "{} bytes differ from the {} sent", echoed.len(), data.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_arrives_in_order_with_any_budget() {
    let pair = Pair::start().await;
    assert_echo(&pair, Budget::default, || ()).await;
    assert!(!pair.bulk_calls().contains(&0));
    assert_echo(&pair, || Budget::new(0), || ()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_survives_a_token_rotation() {
    let pair = Pair::start().await;
    let rotate = || {
        pair.server.peers.set_tokens("token", Some("next"));
        pair.client.peers.set_tokens("next", Some("token"));
        pair.server.peers.set_tokens("next", Some("token"));
    };
    assert_echo(&pair, Budget::default, rotate).await;
}

#[tokio::test]
async fn an_upload_does_not_wait_for_answers() {
    let pair = Pair::start().await;
    let (arrived, mut sizes) = mpsc::channel(1000);
    pair.server.peers.serve(&Handle::current(), move |_, block: Block| {
        let _ = arrived.try_send(block.data.len());
        std::future::pending()
    });
    let (tunnel, _socket) = pair.open(Budget::default);
    let mut missing = MAX_WINDOW - BASE_WINDOW;
    write_all(&tunnel, &noise()[..missing]).await.unwrap();
    while missing > 0 {
        missing -= sizes.recv().await.unwrap();
    }
}

#[tokio::test]
async fn a_stalled_upload_blocks_neither_its_response_nor_other_tunnels() {
    let pair = Pair::start().await;
    let (tunnel, mut socket) = pair.open(Budget::default);
    let data = noise();
    let meanwhile = async {
        assert_echo(&pair, Budget::default, || ()).await;
        socket.write_all(b"too large").await.unwrap();
        drop(socket);
        read_to_end(&tunnel).await.unwrap()
    };
    tokio::select! {
        written = write_all(&tunnel, &data) => panic!("the upload did not stall: {written:?}"),
        response = meanwhile => assert_eq!(response, b"too large"),
    }
}

#[tokio::test]
async fn a_lost_peer_fails_the_client_and_closes_the_servers_socket() {
    let pair = Pair::start().await;
    let (tunnel, mut socket) = pair.open(Budget::default);
    let data = noise();
    write_all(&tunnel, &data[..MAX_WINDOW]).await.unwrap();
    pair.server.peers.stop().await;
    assert_eq!(write_all(&tunnel, &data).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    assert_eq!(read_to_end(&tunnel).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    let mut received = Vec::new();
    socket.read_to_end(&mut received).await.unwrap();
    assert!(data.starts_with(&received));
}

#[test]
fn messages_keep_their_bytes() {
    let segment = Segment { id: 7, content: Content::Data("hi".into()) };
    assert_eq!(codec::encode(&segment), b"\x01\x07\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0hi");
    let block = Block { id: 7, number: 3, data: "hi".into() };
    assert_eq!(codec::encode(&block), b"\x01\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0hi");
}
