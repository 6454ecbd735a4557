//! Which network interface carries the traffic of an address, and its link speed (sysfs-class-net).
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;

/// Drivers of paravirtual and cloud interfaces. The speed that they report is not what the host allows.
const VIRTUAL_DRIVERS: [&str; 7] = [
    "virtio_net",
    "vif",
    "hv_netvsc",
    "vmxnet3",
    "ena",
    "gve",
    "mana",
];
/// Bounds the depth of stacked interfaces, such as a VLAN on a bridge on a bond.
const STACKED_INTERFACES_MAX: usize = 8;
/// Bytes of each packet: IPv4 and TCP headers with timestamps, and Ethernet's framing outside the MTU.
const HEADER_BYTES: f64 = 52.0;
const FRAMING_BYTES: f64 = 38.0;

#[derive(Debug, Clone, PartialEq)]
pub struct Link {
    pub interface: String,
    /// `None` for a virtual interface, and for one that is down.
    pub megabits_per_second: Option<u32>,
    mtu: u32,
}

impl Link {
    /// The interface of this host that has the address. `None` for the loopback interface.
    pub fn with_address(address: IpAddr) -> Option<Self> {
        let mut all = addresses().into_iter();
        let found = all.find(|it| it.address == address.to_canonical() && !it.is_loopback)?;
        Some(Self::read(&found.interface))
    }

    /// The interface through which this host reaches another. Sends nothing.
    pub fn towards(peer: SocketAddr) -> Option<Self> {
        Self::with_address(source_address(peer)?)
    }

    /// All interfaces that have an address, except loopback.
    pub fn all() -> Vec<Self> {
        let mut links: Vec<Self> = Vec::new();
        for it in addresses() {
            let is_link_local = matches!(it.address, IpAddr::V6(ip) if ip.is_unicast_link_local());
            let is_known = links.iter().any(|link| link.interface == it.interface);
            if !it.is_loopback && !is_link_local && !is_known {
                links.push(Self::read(&it.interface));
            }
        }
        links
    }

    /// The TCP payload that fits the link speed, in each direction.
    pub fn bytes_per_second(&self) -> Option<f64> {
        let mtu = f64::from(self.mtu);
        let payload_share = (mtu - HEADER_BYTES) / (mtu + FRAMING_BYTES);
        Some((f64::from(self.megabits_per_second?) * 1e6 / 8.0 * payload_share).round())
    }

    fn read(interface: &str) -> Self {
        let class = Path::new("/sys/class/net");
        let mut link = Self::read_in(class, interface);
        // A process that changed its network namespace still sees the sysfs of the old one.
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok();
        let index = socket.and_then(|it| rustix::net::netdevice::name_to_index(it, interface).ok());
        if index != number(&class.join(interface).join("ifindex")) {
            link.megabits_per_second = None;
        }
        link
    }

    fn read_in(class: &Path, interface: &str) -> Self {
        Self {
            interface: interface.to_owned(),
            megabits_per_second: speed(class, interface, STACKED_INTERFACES_MAX),
            mtu: number(&class.join(interface).join("mtu")).map_or(1500, |mtu| mtu.max(68)),
        }
    }
}

/// Whether traffic to the address stays in this host, as it does for any of the host's own addresses.
pub fn is_loopback(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback()
        || address.is_unspecified()
        || addresses().iter().any(|it| it.address == address)
        // A local route, such as that of AnyIP.
        || source_address((address, 9).into()) == Some(address)
}

/// Asks the routing table: connecting a UDP socket sends nothing.
fn source_address(mut peer: SocketAddr) -> Option<IpAddr> {
    peer.set_ip(peer.ip().to_canonical());
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the speed in Mbit/s. Only hardware is trusted: a veth or a tap always reports 10 Gbit/s.
fn speed(class: &Path, interface: &str, levels: usize) -> Option<u32> {
    let dir = class.join(interface);
    if dir.join("device").exists() {
        let driver = fs::read_link(dir.join("device/driver")).unwrap_or_default();
        let is_virtual = VIRTUAL_DRIVERS.iter().any(|name| driver.ends_with(name));
        // Some drivers report an unknown speed as 65535, others as -1.
        let is_known =
            |speed: &u32| !is_virtual && (1..10_000_000).contains(speed) && *speed != 65535;
        return number(&dir.join("speed")).filter(is_known);
    }
    let levels = levels.checked_sub(1)?;
    let lower = fs::read_dir(&dir).ok()?.flatten().filter_map(|entry| {
        speed(
            class,
            entry.file_name().to_str()?.strip_prefix("lower_")?,
            levels,
        )
    });
    let mode = fs::read_to_string(dir.join("bonding/mode")).unwrap_or_default();
    match mode.split_whitespace().next() {
        // A VLAN has one lower interface, and the clients of a bridge are behind one of its ports.
        None | Some("active-backup" | "broadcast") => lower.max(),
        Some(_) => lower.reduce(u32::saturating_add),
    }
}

fn number(path: &Path) -> Option<u32> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

struct InterfaceAddress {
    interface: String,
    address: IpAddr,
    is_loopback: bool,
}

/// getifaddrs(3); empty if it fails.
fn addresses() -> Vec<InterfaceAddress> {
    let mut first = std::ptr::null_mut();
    // SAFETY: the argument is a valid out-pointer for the list.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut next = first;
    // SAFETY: the list's entries, and all that they point to, live until it is freed.
    while let Some(entry) = unsafe { next.as_ref() } {
        next = entry.ifa_next;
        let socket = entry.ifa_addr;
        // SAFETY: as above; the family determines the type of the socket address.
        let address: IpAddr = unsafe {
            match socket.as_ref().map(|it| i32::from(it.sa_family)) {
                Some(libc::AF_INET) => {
                    let socket = socket.cast::<libc::sockaddr_in>().read_unaligned();
                    socket.sin_addr.s_addr.to_ne_bytes().into()
                }
                Some(libc::AF_INET6) => {
                    let socket = socket.cast::<libc::sockaddr_in6>().read_unaligned();
                    socket.sin6_addr.s6_addr.into()
                }
                _ => continue,
            }
        };
        // SAFETY: as above; every entry has a name.
        let label = unsafe { CStr::from_ptr(entry.ifa_name) }.to_string_lossy();
        found.push(InterfaceAddress {
            // An alias is labelled `eth0:1`.
            interface: label.split(':').next().unwrap_or_default().to_owned(),
            address,
            is_loopback: entry.ifa_flags & libc::IFF_LOOPBACK as u32 != 0,
        });
    }
    // SAFETY: the list came from getifaddrs, and nothing refers to it any more.
    unsafe { libc::freeifaddrs(first) };
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_speed_of_hardware_is_believed() {
        let class = tempfile::tempdir().unwrap();
        // Name, driver, reported speed, lower interfaces, bonding mode, and the expected speed.
        let rows = [
            ("eno1", "ixgbe", "10000", "", "", Some(10_000)),
            ("eno2", "ixgbe", "10000", "", "", Some(10_000)),
            ("down", "igb", "-1", "", "", None),
            ("old", "e100", "65535", "", "", None),
            ("ens3", "vmxnet3", "10000", "", "", None),
            ("veth0", "", "10000", "", "", None),
            (
                "bond0",
                "",
                "0",
                "eno1 eno2 down",
                "802.3ad 4",
                Some(20_000),
            ),
            (
                "bond1",
                "",
                "0",
                "eno1 eno2",
                "active-backup 1",
                Some(10_000),
            ),
            ("bond0.7", "", "0", "bond0", "", Some(20_000)),
            ("br0", "", "10000", "veth0 bond0.7", "", Some(20_000)),
            ("docker0", "", "10000", "veth0", "", None),
            ("cycle", "", "10000", "cycle", "", None),
        ];
        for (name, driver, reported, lower, mode, expected) in rows {
            let dir = class.path().join(name);
            fs::create_dir_all(dir.join("bonding")).unwrap();
            fs::write(dir.join("speed"), format!("{reported}\n")).unwrap();
            fs::write(dir.join("bonding/mode"), mode).unwrap();
            if !driver.is_empty() {
                fs::create_dir(dir.join("device")).unwrap();
                let target = format!("../drivers/{driver}");
                std::os::unix::fs::symlink(target, dir.join("device/driver")).unwrap();
            }
            for lower in lower.split_whitespace() {
                fs::write(dir.join(format!("lower_{lower}")), "").unwrap();
            }
            let link = Link::read_in(class.path(), name);
            assert_eq!(link.megabits_per_second, expected, "{name}");
        }
        let payload = Link::read_in(class.path(), "eno1").bytes_per_second();
        assert_eq!(payload.map(|it| (it / 1e6).round()), Some(1177.0));
    }

    #[test]
    fn every_address_of_this_host_is_loopback() {
        let own = addresses();
        assert!(own.iter().any(|it| it.is_loopback));
        let others = ["127.3.2.1", "::ffff:127.0.0.1", "0.0.0.0"].map(|it| it.parse().unwrap());
        for address in own.iter().map(|it| it.address).chain(others) {
            assert!(is_loopback(address), "{address}");
        }
        assert_eq!(Link::with_address(Ipv4Addr::LOCALHOST.into()), None);
    }
}
