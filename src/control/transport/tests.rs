use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::frame::FrameError;
use super::*;
use ringmain_base::NodeId;
use ringmain_cluster::addressing::Greeting;
use ringmain_security::node::NodeSecurity;

const PREAMBLE: &[u8] = b"RMQUORUM\0\x04\0\x04";

fn greeting(node: i32) -> watch::Receiver<Greeting> {
    let greeting = Greeting {
        node: NodeId(node),
        cluster_id: None,
        address: None,
    };
    watch::channel(greeting).1
}

async fn parse(mut bytes: &[u8]) -> Result<String, FrameError> {
    frame::read_preamble(&mut bytes).await?;
    let length = frame::read_length(&mut bytes).await?;
    frame::read_message(&mut bytes, length).await
}

#[tokio::test]
async fn bad_input_is_named() {
    let framed = |bytes: &[u8]| [PREAMBLE, bytes].concat();
    for (bytes, expected) in [
        (b"GET / HTTP/1.1\r\n".to_vec(), "does not speak"),
        (vec![0; 16], "does not speak"),
        (vec![0, 0, 0, 36, 0, 18, 0, 3], "Kafka client"),
        (b"RMQUORUM\0\x01\0\x03".to_vec(), "version 1 to 3"),
        (b"RMQUORUM\0\x09\0\x09".to_vec(), "version 9"),
        (framed(&[255; 8]), "exceeds the limit"),
        (framed(&[0, 0, 0, 1, 0, 0, 0, 0, 0]), "wrong checksum"),
        (framed(&frame::encode(&9_u8).unwrap()), "malformed"),
    ] {
        let error = parse(&bytes).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{bytes:?}: {error}");
    }
}

#[tokio::test]
async fn no_cut_or_flipped_bit_goes_unnoticed() {
    let bytes = [PREAMBLE, &frame::encode(&"vote").unwrap()].concat();
    assert_eq!(parse(&bytes).await.unwrap(), "vote");
    for bit in 0..8 * bytes.len() {
        let mut changed = bytes.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        // A wider range of versions is valid.
        let is_in_range = (8..PREAMBLE.len()).contains(&(bit / 8));
        assert!(is_in_range || parse(&changed).await.is_err(), "bit {bit}");
        assert!(parse(&bytes[..bit / 8]).await.is_err(), "cut at {bit}");
    }
}

#[tokio::test]
async fn a_node_without_cluster_action_is_refused_and_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bound = listener.local_addr().unwrap();
    let (sender, _events) = mpsc::channel::<PeerEvent<String>>(1);
    let (counter, mut failures) = mpsc::unbounded_channel();
    let security = Arc::new(NodeSecurity::without_super_users());
    tokio::spawn(accept(
        listener,
        sender,
        greeting(2),
        security,
        None,
        mpsc::channel(1).0,
        move || counter.send(()).unwrap(),
    ));

    let mut node = TcpStream::connect(bound).await.unwrap();
    frame::write_preamble(&mut node).await.unwrap();
    let mut response = Vec::new();
    node.read_to_end(&mut response).await.unwrap();
    assert!(String::from_utf8_lossy(&response).contains("lacks ClusterAction"));
    let counted = tokio::time::timeout(Duration::from_secs(20), failures.recv());
    assert_eq!(counted.await, Ok(Some(())));
}

#[tokio::test]
async fn messages_arrive_in_order_after_garbage_and_a_closed_port_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bound = listener.local_addr().unwrap();
    let address: Endpoint = bound.to_string().parse().unwrap();
    let (sender, mut events) = mpsc::channel(1);
    let server = tokio::spawn(accept(
        listener,
        sender.clone(),
        greeting(2),
        Default::default(),
        None,
        mpsc::channel(1).0,
        || (),
    ));

    let mut stranger = TcpStream::connect(bound).await.unwrap();
    stranger.write_all(b"not a node").await.unwrap();
    assert!(stranger.read_u8().await.is_err());

    let mut outbound = Outbound::new(sender, greeting(1), Default::default());
    let messages = ["a".to_owned(), "b".repeat(1 << 20), "c".to_owned()];
    for message in &messages {
        outbound.send(&Destination::of(NodeId(2), address.clone()), message);
    }
    for message in messages {
        assert!(events.recv().await == Some(PeerEvent::Message(message)));
    }
    server.abort();
    assert_eq!(events.recv().await, Some(PeerEvent::Refused(address)));
}

#[tokio::test]
async fn a_message_for_another_node_is_not_delivered_and_the_cause_is_reported() {
    for (security, node, expected) in [
        (NodeSecurity::default(), 3, "node 2 answers there"),
        (
            NodeSecurity::without_super_users(),
            2,
            "lacks ClusterAction",
        ),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (sender, mut events) = mpsc::channel(1);
        let server = accept(
            listener,
            sender.clone(),
            greeting(2),
            security.into(),
            None,
            mpsc::channel(1).0,
            || (),
        );
        tokio::spawn(server);
        let mut outbound = Outbound::new(sender, greeting(1), Default::default());
        outbound.send(&Destination::of(NodeId(node), address), &"vote".to_owned());
        match events.recv().await {
            Some(PeerEvent::Reachability(_, Some(cause))) if cause.contains(expected) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Listens as node `node`, and returns its greeting with the address.
async fn listen(
    node: i32,
    security: &Arc<NodeSecurity>,
    events: &mpsc::Sender<PeerEvent<String>>,
) -> (watch::Receiver<Greeting>, Destination) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address: Endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    let mut own = greeting(node).borrow().clone();
    own.address = Some(address.clone());
    let own = watch::channel(own).1;
    let (security, clients) = (Arc::clone(security), mpsc::channel(1).0);
    let server = accept(
        listener,
        events.clone(),
        own.clone(),
        security,
        None,
        clients,
        || (),
    );
    tokio::spawn(server);
    (own, Destination::of(NodeId(node), address))
}

#[tokio::test]
async fn a_dial_only_broker_receives_only_on_its_reverse_connection() {
    let (open, dial_only) = (Arc::default(), Arc::new(NodeSecurity::dial_only()));
    let (to_controller, mut at_controller) = mpsc::channel(1);
    let (to_broker, mut at_broker) = mpsc::channel(1);
    let (controller_greeting, controller) = listen(1, &open, &to_controller).await;
    let (broker_greeting, broker) = listen(2, &dial_only, &to_broker).await;

    let mut outbound = Outbound::new(to_controller, controller_greeting, open);
    outbound.send(&broker, &"unasked".to_owned());
    let refused = Some(FrameError::DialOnly.to_string());
    let expected = PeerEvent::Reachability(broker.clone(), refused);
    assert_eq!(at_controller.recv().await, Some(expected));

    let mut controllers = Controllers::new(to_broker, broker_greeting, dial_only);
    controllers.follow([(controller.address.clone(), controller.node)].into());
    let Some(PeerEvent::Reverse(connection)) = at_controller.recv().await else {
        panic!("no reverse connection");
    };
    outbound.adopt(connection);
    assert_eq!(outbound.dial_only_brokers(), [NodeId(2)].into());
    for message in ["a".to_owned(), "b".repeat(1 << 20)] {
        outbound.send(&broker, &message);
        assert!(at_broker.recv().await == Some(PeerEvent::Message(message)));
    }

    let other_broker = Destination::of(NodeId(3), "other:1".parse().unwrap());
    for (to, is_sent) in [(controller, true), (other_broker, false), (broker, false)] {
        assert_eq!(controllers.route(&to, "echo".to_owned()).is_some(), is_sent);
    }
    let echo = PeerEvent::Message("echo".to_owned());
    assert_eq!(at_broker.recv().await, Some(echo));
}
