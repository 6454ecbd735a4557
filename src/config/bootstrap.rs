//! `controller.quorum.bootstrap.servers`: the controller listeners of a cluster, without node ids.
//!
//! A node that lists only itself bootstraps a new cluster at once, as Kafka's standalone controller does. Host names
//! are compared as written and not resolved: a name with several addresses may resolve to this node now and to the
//! running cluster a moment later.

use super::cluster::{
    ControllerListener, VOTERS, has_broker_role, has_controller_role, inter_broker_listener,
    parse_voter,
};
use super::endpoint::Endpoint;
use super::error::Problem;
use super::layers::BrokerSettings;
use super::listeners::{client_listeners, controller_addresses, controller_listener};
use ringmain_base::compact::SortCompact;

pub(super) const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// Sorted. Empty if the node runs alone, or has a list of voters instead.
pub(super) fn servers(settings: &BrokerSettings) -> Result<Vec<Endpoint>, Problem> {
    if has_voters(settings) {
        return Ok(Vec::new());
    }
    let entries = list(settings, SERVERS);
    let servers: Result<Vec<_>, _> = entries.iter().map(|entry| parse(entry)).collect();
    let mut servers = servers?;
    if servers.iter().all(|it| is_own(settings, it)) {
        // Without an address that other nodes could use, the node runs alone.
        let entry = servers
            .first()
            .filter(|it| !it.is_wildcard() && it.port != 0);
        let own = entry.and_then(|it| listener(settings, Some(it)).ok());
        return Ok(own.map(|it| it.advertised).into_iter().collect());
    }
    if let Some(address) = servers.iter().find(|it| it.is_wildcard() || it.port == 0) {
        let sentence = format!(
            "has the address `{address}`, which no node can connect to; name its host and port"
        );
        return Err(Problem::unusable(SERVERS, sentence));
    }
    servers.sort_compact();
    servers.dedup();
    Ok(servers)
}

/// This node's entry in `servers`.
pub(super) fn own_entry<'a>(
    settings: &BrokerSettings,
    servers: &'a [Endpoint],
) -> Option<&'a Endpoint> {
    servers.iter().find(|it| is_own(settings, it))
}

/// Without an advertised address, peers connect to the node's own entry in the list.
pub(super) fn listener(
    settings: &BrokerSettings,
    own_entry: Option<&Endpoint>,
) -> Result<ControllerListener, Problem> {
    let (_, advertised) = controller_addresses(settings);
    let is_advertised = advertised.is_some_and(|it| !it.is_wildcard());
    let listener = controller_listener(settings, own_entry.filter(|_| !is_advertised));
    listener.map_err(|problem| match problem {
        // The list may be left over from Kafka's sample file.
        Problem::Unusable { key, sentence }
            if list(settings, SERVERS).len() == 1 && has_broker_role(settings) =>
        {
            Problem::unusable(key, format!("{sentence}; to run alone, remove `{SERVERS}`"))
        }
        other => other,
    })
}

/// The listener of a dedicated controller whose lists name no other node. Unlike a single broker, it must let other
/// nodes join.
pub(super) fn listener_of_only_voter(
    settings: &BrokerSettings,
) -> Result<ControllerListener, Problem> {
    let entry = own_voter_entry(settings);
    if entry.is_none() && list(settings, SERVERS).is_empty() {
        let sentence = format!(
            "is `controller`, which needs the quorum's nodes; set `{VOTERS}` to ID@HOST:PORT of each \
             controller, or `{SERVERS}` to HOST:PORT"
        );
        return Err(Problem::unusable("process.roles", sentence));
    }
    controller_listener(settings, entry.as_ref())
}

/// Whether the list has exactly one entry, and either the entry is another node's or this node is not a controller.
pub(super) fn leads_to_one_other_node(settings: &BrokerSettings) -> bool {
    list(settings, SERVERS).len() == 1
        && !has_voters(settings)
        && !(lists_only_itself(settings) && has_controller_role(settings))
}

/// Also true if the list is empty or unused.
pub(super) fn lists_only_itself(settings: &BrokerSettings) -> bool {
    servers(settings).is_ok_and(|all| all.iter().all(|it| is_own(settings, it)))
}

pub(super) fn unused_warning(settings: &BrokerSettings) -> Option<String> {
    (has_voters(settings) && !list(settings, SERVERS).is_empty())
        .then(|| format!("`{SERVERS}` has no effect, because `{VOTERS}` lists the voters"))
}

fn has_voters(settings: &BrokerSettings) -> bool {
    settings.reader().list(VOTERS).len() > 1
}

fn list(settings: &BrokerSettings, key: &str) -> Vec<String> {
    let mut entries = settings.reader().list(key);
    entries.retain(|entry| !entry.is_empty());
    entries
}

fn parse(entry: &str) -> Result<Endpoint, Problem> {
    // Kafka accepts a listener name in front.
    let address = entry.split_once("://").map_or(entry, |(_, rest)| rest);
    address.parse().map_err(|_| {
        let sentence = format!(
            "expects HOST:PORT without a node id, such as 10.0.0.1:9093, found `{}`",
            entry.escape_debug()
        );
        Problem::unusable(SERVERS, sentence)
    })
}

/// Whether the other settings say that `server` is this node's controller listener.
fn is_own(settings: &BrokerSettings, server: &Endpoint) -> bool {
    let has_host = |it: &Endpoint| it.host.eq_ignore_ascii_case(&server.host);
    let is_server = |it: &Endpoint| it.port == server.port && has_host(it);
    let (bind, advertised) = controller_addresses(settings);
    let is_advertised = advertised.as_ref().is_some_and(|it| !it.is_wildcard());
    if advertised
        .into_iter()
        .chain(own_voter_entry(settings))
        .any(|it| is_server(&it))
    {
        return true;
    }
    let Some(bind) = bind.filter(|it| it.port == server.port) else {
        return false;
    };
    if bind.is_wildcard() {
        return server.is_wildcard()
            || is_loopback(server)
            || (!is_advertised && inter_broker_address(settings).is_some_and(|it| has_host(&it)));
    }
    has_host(&bind) || (is_localhost(&bind) && is_localhost(server))
}

fn own_voter_entry(settings: &BrokerSettings) -> Option<Endpoint> {
    let (id, address) = parse_voter(list(settings, VOTERS).first()?)?;
    (super::broker::node_id(settings) == Ok(id)).then_some(address)
}

fn inter_broker_address(settings: &BrokerSettings) -> Option<Endpoint> {
    let listeners = client_listeners(settings).ok()?;
    let listener = listeners.get(inter_broker_listener(settings).ok()?)?;
    listener.advertised.clone()
}

fn is_loopback(address: &Endpoint) -> bool {
    crate::endpoint::is_loopback(&address.host)
}

fn is_localhost(address: &Endpoint) -> bool {
    ["localhost", "127.0.0.1", "::1"]
        .iter()
        .any(|it| address.host.eq_ignore_ascii_case(it))
}
