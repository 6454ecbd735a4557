//! Virtual time and processes, in the milliseconds that scenarios count in.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;

use ringmain_base::{NodeId, TimestampMs};
use ringmain_io::sim::libc::WALL_CLOCK_START;
use ringmain_io::sim::{self, Simulation};

pub struct Clock(pub Rc<Simulation>);

impl Clock {
    pub fn now_ms(&self) -> u64 {
        self.now().as_millis() as u64
    }

    pub fn now(&self) -> Duration {
        self.0.now()
    }

    pub fn timestamp(&self) -> TimestampMs {
        TimestampMs((WALL_CLOCK_START + self.now()).as_millis() as i64)
    }
}

pub fn ip_of(node: NodeId) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, node.0 as u8).into()
}

pub fn node_at(ip: IpAddr) -> NodeId {
    match ip {
        IpAddr::V4(ip) => NodeId(ip.octets()[3].into()),
        IpAddr::V6(_) => unreachable!("all addresses come from `ip_of`"),
    }
}

pub struct Process {
    pub node: NodeId,
    simulation: Rc<Simulation>,
    inner: Rc<sim::Process>,
}

impl Deref for Process {
    type Target = Rc<sim::Process>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl Process {
    pub fn new(clock: &Clock, node: NodeId) -> Rc<Self> {
        Rc::new(Self {
            node,
            simulation: Rc::clone(&clock.0),
            inner: sim::Process::new(&clock.0, ip_of(node)),
        })
    }

    pub fn after(&self, delay_ms: u64, call: impl FnOnce() + 'static) {
        self.inner.after(Duration::from_millis(delay_ms), call);
    }

    pub async fn sleep(&self, delay_ms: u64) {
        self.simulation.sleep(Duration::from_millis(delay_ms)).await;
    }

    pub async fn timeout<T>(&self, limit_ms: u64, future: impl Future<Output = T>) -> Option<T> {
        or(async { Some(future.await) }, async {
            self.sleep(limit_ms).await;
            None
        })
        .await
    }
}
