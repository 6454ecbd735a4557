//! This node's hardware limits: each directory's saved disk limit, and for the network a saved measurement or else the
//! speed of the clients' network interface.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringmain_base::log::warn;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

use super::limits::{Limit, Limits, Resource, Source};
use crate::AdminState;
use ringmain_config::BrokerConfig;
use ringmain_config::listeners::ClientListener;
use ringmain_engine::net::Link;
use ringmain_placement::log_dirs::absolute;

const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Hardware {
    /// By the directory's absolute path.
    saved: BTreeMap<PathBuf, Saved>,
    link_speed: Option<Limit>,
    is_loopback: bool,
}

/// The limits saved in one directory.
#[derive(Debug, Default)]
struct Saved {
    device: Option<u64>,
    disk: Option<Limit>,
    network: Option<Limit>,
    problems: Vec<String>,
}

impl Hardware {
    pub fn disk(&self, dir: &Path) -> Option<Limit> {
        self.saved.get(dir)?.disk
    }

    /// `dirs` are the online directories.
    pub fn limits(&self, dirs: &[PathBuf]) -> Limits {
        let measured = self.saved.values().filter_map(|it| it.network);
        let newest = measured.max_by_key(|it| it.measured_at_ms);
        Limits {
            disk: self.all_disks(dirs),
            network: newest.or(self.link_speed),
            is_loopback: self.is_loopback,
        }
    }

    /// Directories on one device count once. `None` unless each has a limit.
    fn all_disks(&self, dirs: &[PathBuf]) -> Option<Limit> {
        let mut by_device = BTreeMap::new();
        for dir in dirs {
            let saved = self.saved.get(dir)?;
            by_device.insert(saved.device, saved.disk?);
        }
        by_device.into_values().reduce(|all, one| Limit {
            bytes_per_second: all.bytes_per_second + one.bytes_per_second,
            measured_at_ms: all.measured_at_ms.min(one.measured_at_ms),
            ..all
        })
    }
}

/// Reads the limits at startup, and again whenever they are queried.
pub(super) async fn follow(state: &AdminState, config: &BrokerConfig) {
    let listeners = config.client_listeners.clone();
    let Ok(addresses) = spawn_blocking(move || ClientAddresses::resolve(&listeners)).await else {
        return;
    };
    state.history().samples().hardware.is_loopback = addresses.is_loopback();
    let mut loads: BTreeMap<PathBuf, JoinHandle<()>> = BTreeMap::new();
    loop {
        let dirs = match state.log_dirs() {
            Some(dirs) => dirs.online().map(|(_, dir)| dir.path.clone()).collect(),
            None => config.log_dirs(),
        };
        for dir in dirs.iter().chain([&config.data_dir]).map(|it| absolute(it)) {
            // A disk that hangs holds one thread, and delays no other.
            if loads.get(&dir).is_none_or(JoinHandle::is_finished) {
                let (state, path) = (state.clone(), dir.clone());
                loads.insert(dir, spawn_blocking(move || load(&state, path)));
            }
        }
        let addresses = addresses.clone();
        let link_speed = spawn_blocking(move || addresses.link_speed()).await;
        state.history().samples().hardware.link_speed = link_speed.ok().flatten();
        sleep(PAUSE).await;
        state.history().limits_wanted.notified().await;
    }
}

/// Logs each problem once. Blocks.
fn load(state: &AdminState, dir: PathBuf) {
    let loaded = [Resource::Disk, Resource::Network].map(|it| it.load(&dir));
    let problems: Vec<String> = loaded.iter().filter_map(|it| it.clone().err()).collect();
    let [disk, network] = loaded.map(Result::unwrap_or_default);
    let saved = Saved {
        device: std::fs::metadata(&dir).ok().map(|it| it.dev()),
        disk,
        network,
        problems: problems.clone(),
    };
    let former = state.history().samples().hardware.saved.insert(dir, saved);
    let logged = former.unwrap_or_default().problems;
    for problem in problems.iter().filter(|it| !logged.contains(it)) {
        warn!("{problem}");
    }
}

/// The addresses at which clients reach a node.
#[derive(Debug, Clone)]
struct ClientAddresses(Vec<IpAddr>);

impl ClientAddresses {
    /// Blocks while names are looked up.
    fn resolve(listeners: &[ClientListener]) -> Self {
        let addresses = listeners.iter().filter_map(|listener| {
            let advertised = listener.advertised.as_ref();
            let named = advertised.filter(|_| listener.bind.is_wildcard());
            let named = named.and_then(|it| it.resolve().ok()).map(|it| it.ip());
            // Behind NAT or a load balancer, the advertised address is not ours.
            let own = named.filter(|ip| Link::with_address(*ip).is_some());
            own.or_else(|| Some(listener.bind.resolve().ok()?.ip()))
        });
        Self(addresses.collect())
    }

    fn is_loopback(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|it| it.to_canonical().is_loopback())
    }

    /// Returns the total speed of the interfaces that have these addresses, or `None` if any speed is unknown.
    fn link_speed(&self) -> Option<Limit> {
        let mut links: Vec<Link> = Vec::new();
        for address in self.0.iter().filter(|it| !it.to_canonical().is_loopback()) {
            let link = match address.is_unspecified() {
                true => only_hardware(Link::all())?,
                false => Link::with_address(*address)?,
            };
            if !links.contains(&link) {
                links.push(link);
            }
        }
        let rate: f64 = links
            .iter()
            .map(Link::bytes_per_second)
            .sum::<Option<_>>()?;
        (rate > 0.0).then_some(Limit {
            bytes_per_second: rate,
            measured_at_ms: None,
            source: Some(Source::LinkSpeed),
        })
    }
}

/// With several NICs, it is unknown which one the clients of a wildcard listener use.
fn only_hardware(mut links: Vec<Link>) -> Option<Link> {
    links.retain(|it| it.megabits_per_second.is_some());
    links.pop().filter(|_| links.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(bytes_per_second: f64, measured_at_ms: i64) -> Option<Limit> {
        Some(Limit {
            bytes_per_second,
            measured_at_ms: Some(measured_at_ms),
            source: None,
        })
    }

    #[test]
    fn disks_add_up_by_device_and_a_measured_network_precedes_the_link_speed() {
        let mut hardware = Hardware {
            link_speed: limit(9.0, 0),
            ..Hardware::default()
        };
        assert_eq!(hardware.limits(&[]).network, limit(9.0, 0));
        for (dir, device, disk, network) in [
            ("/a", 1, limit(100.0, 5), limit(1.0, 5)),
            ("/a2", 1, limit(100.0, 5), None),
            ("/b", 2, limit(50.0, 3), limit(2.0, 6)),
            ("/new", 3, None, None),
        ] {
            let saved = Saved {
                device: Some(device),
                disk,
                network,
                problems: Vec::new(),
            };
            hardware.saved.insert(dir.into(), saved);
        }
        let dirs = ["/a", "/a2", "/b", "/new"].map(PathBuf::from);
        assert_eq!(hardware.limits(&dirs[..3]).disk, limit(150.0, 3));
        assert_eq!(hardware.limits(&dirs).disk, None);
        assert_eq!(hardware.limits(&dirs).network, limit(2.0, 6));
    }
}
