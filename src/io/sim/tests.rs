use std::net::{Ipv4Addr, SocketAddr};

use bytes::BytesMut;
use futures_lite::future::pending;

use super::*;
use crate::executor;
use crate::socket::{BoundListener, Socket};

const SERVER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 1);

struct Pair {
    simulation: Rc<Simulation>,
    server: Rc<Process>,
    client: Rc<Process>,
    /// What the client's task has returned.
    output: Rc<RefCell<Option<Vec<u8>>>>,
}

impl Pair {
    /// The client sends `request`, half-closes, and reads until its connection ends.
    fn start(seed: u64, request: Vec<u8>, serve: impl AsyncFnOnce(Socket) + 'static) -> Self {
        let simulation = Simulation::new(seed);
        let server = Process::new(&simulation, SERVER.ip());
        let client = Process::new(&simulation, Ipv4Addr::new(10, 0, 0, 2).into());
        server.spawn(async {
            let listener = BoundListener::bind(SERVER)
                .unwrap()
                .into_listener()
                .unwrap();
            serve(listener.accept().await.unwrap()).await;
        });
        let output = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&output);
        client.spawn(async move {
            let socket = Socket::connect(SERVER).await.unwrap();
            socket.write_all_gathered(&[&request]).await.unwrap();
            socket.half_close();
            slot.replace(Some(read_to_end(&socket).await));
        });
        Self {
            simulation,
            server,
            client,
            output,
        }
    }

    fn run_for(&self, seconds: u64) -> Option<Vec<u8>> {
        let until = self.simulation.now() + Duration::from_secs(seconds);
        while self.simulation.step(until).is_some() {}
        self.output.take()
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.simulation.end();
    }
}

async fn read_to_end(socket: &Socket) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    while socket
        .read_into(&mut bytes, 1_000)
        .await
        .is_ok_and(|it| it > 0)
    {}
    bytes.to_vec()
}

async fn echo_after_an_hour(socket: Socket) {
    let request = read_to_end(&socket).await;
    executor::sleep(Duration::from_secs(3_600)).await;
    socket.write_all_gathered(&[&request]).await.unwrap();
}

#[test]
fn a_stream_keeps_its_bytes_through_small_buffers_and_a_half_close() {
    let request: Vec<u8> = (0..100_000_u32).map(|it| (it % 251) as u8).collect();
    for seed in 0..20 {
        let pair = Pair::start(seed, request.clone(), echo_after_an_hour);
        assert_eq!(pair.run_for(3_599), None);
        assert!(pair.run_for(2) == Some(request.clone()), "seed {seed}");
    }
}

#[test]
fn a_paused_process_runs_no_task() {
    let pair = Pair::start(0, vec![1], echo_after_an_hour);
    pair.run_for(1);
    pair.client.pause();
    assert_eq!(pair.run_for(4_000), None);
    pair.client.resume();
    assert_eq!(pair.run_for(1), Some(vec![1]));
}

#[test]
fn a_peer_notices_a_kill_but_no_power_loss() {
    for (stop, expected) in [
        (Process::kill as fn(&_), Some(vec![])),
        (Process::power_off, None),
    ] {
        let held = Rc::new(());
        let own = Rc::clone(&held);
        let pair = Pair::start(0, vec![1], async |socket| {
            let _own = own;
            read_to_end(&socket).await;
            pending().await
        });
        assert_eq!(pair.run_for(1), None);
        stop(&pair.server);
        assert_eq!(Rc::strong_count(&held), 1, "its tasks are dropped");
        assert_eq!(pair.run_for(60), expected);
    }
}
