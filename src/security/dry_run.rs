//! Dry-runs changed settings of a listener that nodes connect to. Once the other nodes reject a node, the change can no
//! longer be reverted dynamically.
//!
//! As in Kafka, an in-memory handshake uses this node's present settings to represent the other nodes. Their trust
//! stores may differ, so the node also makes a TLS handshake with each one that is up. A failure that also occurs with
//! the present settings does not reject the change, which may be the fix.

use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Shutdown, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use rustls::{Connection, ServerConnection};

use super::acl::{CLUSTER, Caller, Operation, ResourceType};
use super::listener::{ListenerSecurity, Loaded};
use super::node::NodeSecurity;
use super::sasl::{Mechanism, SaslClient, SaslServer, ServerStep};
use super::tls::{ClientTls, ServerTls};
use super::{ANONYMOUS, SecurityError};
use ringmain_base::NodeId;
use ringmain_base::text::printable;
use ringmain_config::Endpoint;

/// For each socket operation. A node that is slower counts as down.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
const PEERS_AT_ONCE: usize = 32;
/// A node may be about to load a trust store that it was just given: it checks its files every 2 s.
const RELOAD_WAIT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// More than any handshake needs.
const ROUND_TRIPS_MAX: usize = 32;

const TLS_ADVICE: &str = "to change the authority, first trust both on all nodes, then change the key stores, and \
    then drop the old one";
const SASL_ADVICE: &str = "first add the new user or mechanism on all nodes, then log in with it, and then remove the old one";

/// Where one listener is advertised.
pub struct ListenerAddresses {
    pub own: Endpoint,
    /// The addresses on the other active nodes.
    pub others: Vec<(NodeId, Endpoint)>,
}

pub(super) struct Trial<'a> {
    pub node: &'a NodeSecurity,
    pub listener: &'a ListenerSecurity,
    pub addresses: &'a ListenerAddresses,
    pub present: &'a Loaded,
    pub proposed: &'a Loaded,
}

impl Trial<'_> {
    /// Blocks.
    pub fn run(&self) -> Result<(), SecurityError> {
        let (present, proposed) = (self.present, self.proposed);
        let (is_tls_changed, is_sasl_changed) = (
            !proposed.has_same_tls(present),
            !proposed.has_same_sasl(present),
        );
        if !is_tls_changed && !is_sasl_changed {
            return Ok(());
        }
        let refuse = |problem: String| {
            SecurityError(printable(&format!(
                "this change to the listener {} would cut the node off from the others: {problem}",
                self.listener.name()
            )))
        };
        self.in_memory().map_err(refuse)?;
        match (&present.peer_tls, &proposed.peer_tls) {
            (Some(present), Some(proposed)) if is_tls_changed => {
                with_other_nodes(&self.addresses.others, present, proposed).map_err(refuse)
            }
            _ => Ok(()),
        }
    }

    fn in_memory(&self) -> Result<(), String> {
        let (present, proposed) = (self.present, self.proposed);
        let principal = match self.connect(present, present) {
            Ok(principal) => principal,
            // The present settings cannot represent the other nodes, for example after a certificate has expired.
            Err(before) => {
                // Without the KDC, Kerberos fails the same way with any settings.
                let is_untried = !proposed.has_same_sasl(present)
                    && (proposed.peer_sasl.as_ref())
                        .is_some_and(|it| it.mechanism() == Mechanism::Gssapi);
                return match self.connect(proposed, proposed) {
                    Err(problem) if problem != before || is_untried => Err(problem),
                    _ => Ok(()),
                };
            }
        };
        for (client, server, direction) in [
            (proposed, present, "to a node with the present settings"),
            (present, proposed, "from a node with the present settings"),
            (proposed, proposed, "between nodes with the new settings"),
        ] {
            self.connect(client, server)
                .and_then(|new| self.keeps_rights(&principal, &new))
                .map_err(|problem| format!("on a connection {direction}, {problem}"))?;
        }
        Ok(())
    }

    /// Returns the principal that `server` gives `client`.
    fn connect(&self, client: &Loaded, server: &Loaded) -> Result<String, String> {
        let mut principal = ANONYMOUS.to_owned();
        if let (Some(client), Some(server)) = (&client.peer_tls, &server.tls) {
            let accepted = handshake(client, server, &self.addresses.own.host)
                .map_err(|error| format!("the TLS handshake fails ({error}); {TLS_ADVICE}"))?;
            principal = self.listener.principal_of(server, &accepted)?;
        }
        if let (Some(client), Some(server)) = (&client.peer_sasl, &server.sasl) {
            principal = log_in(client, server, &self.addresses.own.host)
                .map_err(|error| format!("the log-in fails ({error}); {SASL_ADVICE}"))?;
        }
        Ok(principal)
    }

    fn keeps_rights(&self, old: &str, new: &str) -> Result<(), String> {
        let Some(authorizer) = self.node.authorizer().filter(|_| old != new) else {
            return Ok(());
        };
        let own = self.addresses.own.resolve();
        let address = own.map_or(IpAddr::from(Ipv4Addr::UNSPECIFIED), |it| it.ip());
        let acls = self.node.image().acls;
        let may_act_as_node = |principal| {
            let (caller, operation) = (Caller { principal, address }, Operation::ClusterAction);
            authorizer.allows(&acls, caller, operation, ResourceType::Cluster, CLUSTER)
        };
        // Until a starting node has the current ACLs, its controller listener admits only super users.
        let is_controller = std::ptr::eq(self.listener, self.node.controller());
        let lacks = if may_act_as_node(old) && !may_act_as_node(new) {
            "lacks ClusterAction on the cluster"
        } else if is_controller && authorizer.is_super_user(old) && !authorizer.is_super_user(new) {
            "is no super user"
        } else {
            return Ok(());
        };
        let alternative = match new {
            ANONYMOUS => "",
            _ => ", or first add the new one to `super.users` on all nodes",
        };
        Err(format!(
            "the principal is {new}, which {lacks}; keep {old}{alternative}"
        ))
    }
}

/// Returns the server's side.
fn handshake(client: &ClientTls, server: &ServerTls, host: &str) -> io::Result<Connection> {
    let mut client = Connection::from(client.connect(host).map_err(io::Error::other)?);
    let mut server =
        Connection::from(ServerConnection::new(server.config()).map_err(io::Error::other)?);
    for _ in 0..ROUND_TRIPS_MAX {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
        if !client.is_handshaking() && !server.is_handshaking() {
            return Ok(server);
        }
    }
    Err(io::Error::other("it does not end"))
}

fn transfer(from: &mut Connection, to: &mut Connection) -> io::Result<()> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes)?;
    }
    let mut unread = &bytes[..];
    while !unread.is_empty() && to.read_tls(&mut unread)? > 0 {
        to.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(())
}

fn log_in(client: &SaslClient, server: &SaslServer, host: &str) -> Result<String, String> {
    let mechanism = client.mechanism();
    let mut exchange = server
        .start(mechanism)
        .ok_or_else(|| format!("{} is not enabled", mechanism.name()))?;
    let (mut client, mut token) = client.start(host).map_err(|it| it.0)?;
    loop {
        match exchange.step(&token).map_err(|it| it.reason)? {
            ServerStep::Done(_, login) => return Ok(login.principal),
            ServerStep::Challenge(challenge) => {
                token = client
                    .step(&challenge)
                    .map_err(|it| it.0)?
                    .unwrap_or_default();
            }
        }
    }
}

fn with_other_nodes(
    others: &[(NodeId, Endpoint)],
    present: &ClientTls,
    proposed: &ClientTls,
) -> Result<(), String> {
    let try_one = |(node, address): &(NodeId, Endpoint)| {
        let began = Instant::now();
        loop {
            match dial(proposed, address) {
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    if dial(present, address).is_err() {
                        return Ok(());
                    }
                    if began.elapsed() >= RELOAD_WAIT {
                        return Err(format!(
                            "the TLS handshake with node {node} fails ({error}); {TLS_ADVICE}"
                        ));
                    }
                }
                _ => return Ok(()),
            }
            thread::sleep(RETRY_PAUSE);
        }
    };
    let try_one = &try_one;
    others.chunks(PEERS_AT_ONCE).try_for_each(|others| {
        thread::scope(|scope| {
            let spawn = |other| thread::Builder::new().spawn_scoped(scope, move || try_one(other));
            let threads: Vec<_> = others.iter().map(spawn).collect();
            let mut results = threads.into_iter().zip(others);
            results.try_for_each(|(thread, other)| match thread {
                Ok(thread) => thread.join().expect("a panic ends the process"),
                Err(_) => try_one(other),
            })
        })
    })
}

/// A failure of TLS itself has the kind `InvalidData`.
fn dial(tls: &ClientTls, address: &Endpoint) -> io::Result<()> {
    let mut connection = tls.connect(&address.host).map_err(io::Error::other)?;
    let mut candidates = address.resolve_all()?.into_iter();
    let socket = candidates.find_map(|it| TcpStream::connect_timeout(&it, PEER_TIMEOUT).ok());
    let mut socket = socket.ok_or(ErrorKind::NotConnected)?;
    socket.set_read_timeout(Some(PEER_TIMEOUT))?;
    socket.set_write_timeout(Some(PEER_TIMEOUT))?;
    while connection.is_handshaking() {
        connection.complete_io(&mut socket)?;
    }
    // In TLS 1.3, a refusal of the client's certificate comes after the handshake. A node that has refused may have
    // closed the socket, so only the read counts.
    connection.send_close_notify();
    while connection.wants_write() && connection.write_tls(&mut socket).is_ok_and(|it| it > 0) {}
    let _ = socket.shutdown(Shutdown::Write);
    while connection.read_tls(&mut socket)? > 0 {
        connection
            .process_new_packets()
            .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        if connection.reader().read(&mut [0]).is_ok() {
            break;
        }
    }
    Ok(())
}
