//! Named listeners: `listeners`, matched with `advertised.listeners` and `listener.security.protocol.map`.

use std::net::{IpAddr, Ipv4Addr};

use super::cluster::{
    ControllerListener, has_broker_role, has_controller_role, inter_broker_listener,
};
use super::endpoint::{Endpoint, Listener, parse_listeners};
use super::error::Problem;
use super::families::setting_of;
use super::layers::BrokerSettings;
use super::security::SecurityProtocol;

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// A listener that serves Kafka's protocol: any that `controller.listener.names` does not name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    pub name: String,
    pub bind: Endpoint,
    pub advertised: Option<Endpoint>,
}

impl ClientListener {
    /// Returns the advertised address, with port 0 replaced by the bound port.
    pub fn advertised_at(&self, bound_port: u16) -> Endpoint {
        let Endpoint { host, port } = self.advertised.as_ref().unwrap_or(&self.bind).clone();
        let port = if port == 0 { bound_port } else { port };
        Endpoint { host, port }
    }

    /// Returns a notice if the advertised address differs from the bound one, as far as that shows without a DNS
    /// lookup.
    pub fn forwarding_notice(&self) -> Option<String> {
        let (name, bind, advertised) = (&self.name, &self.bind, self.advertised.as_ref()?);
        let address_of = |it: &Endpoint| match it.host.eq_ignore_ascii_case("localhost") {
            true => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
            false => it.host.parse().ok(),
        };
        let is_other_host = !bind.is_wildcard()
            && address_of(bind).is_some_and(|own| {
                address_of(advertised).map_or(own.is_loopback(), |it| it != own)
            });
        let is_other_port = ![0, bind.port].contains(&advertised.port);
        (is_other_host || is_other_port).then(|| {
            format!(
                "the listener {name} is advertised as {advertised}, but listens only on {bind}; unless a proxy or a \
                 published port leads there, change `{LISTENERS}` or `{ADVERTISED}`"
            )
        })
    }
}

/// In the order of `listeners`. A broker has at least one, and a dedicated controller none.
pub(super) fn client_listeners(settings: &BrokerSettings) -> Result<Vec<ClientListener>, Problem> {
    if !has_broker_role(settings) {
        return check_no_client_listener(settings).map(|()| Vec::new());
    }
    let bound = client_entries(settings, LISTENERS)?;
    if bound.is_empty() {
        return Err(Problem::unusable(
            LISTENERS,
            "names no listener for clients",
        ));
    }
    let is_same_socket =
        |a: &Listener, b: &Listener| a.endpoint == b.endpoint && a.endpoint.port != 0;
    if let Some(Listener { endpoint, .. }) = repeated(&bound, is_same_socket) {
        let sentence = format!("has two listeners on {endpoint}; give each its own port");
        return Err(Problem::unusable(LISTENERS, sentence));
    }
    let advertised = client_entries(settings, ADVERTISED)?;
    let names: Vec<&str> = bound.iter().map(|listener| &*listener.name).collect();
    for Listener { name, endpoint } in &advertised {
        if !names.contains(&&**name) {
            let sentence = format!(
                "names the listener {name}, but `listeners` has {}",
                names.join(", ")
            );
            return Err(Problem::unusable(ADVERTISED, sentence));
        }
        if endpoint.is_wildcard() {
            let sentence =
                "holds a wildcard address, which no client can connect to; name this host's own";
            return Err(Problem::unusable(ADVERTISED, sentence));
        }
    }
    let with_advertised = |Listener { name, endpoint }| {
        let advertised = advertised.iter().find(|listener| listener.name == name);
        if advertised.is_none() && endpoint.is_wildcard() {
            let sentence = format!(
                "has the wildcard address `{endpoint}`, which no client can connect to; \
                 set `advertised.listeners` to the address that clients use"
            );
            return Err(Problem::unusable(LISTENERS, sentence));
        }
        let advertised = advertised.map(|listener| listener.endpoint.clone());
        Ok(ClientListener {
            name,
            bind: endpoint,
            advertised,
        })
    };
    bound.into_iter().map(with_advertised).collect()
}

fn check_no_client_listener(settings: &BrokerSettings) -> Result<(), Problem> {
    let Some(controller) = controller_listener_name(settings) else {
        let sentence = "is required on a controller; set it to CONTROLLER, and `listeners` to CONTROLLER://HOST:PORT";
        return Err(Problem::unusable("controller.listener.names", sentence));
    };
    let listeners = entries(settings, LISTENERS)?;
    match listeners.iter().find(|it| !is_controller(settings, it)) {
        None => Ok(()),
        Some(Listener { name, .. }) => Err(Problem::unusable(
            LISTENERS,
            format!(
                "has the client listener {name}, but a node with `process.roles=controller` serves no clients; \
                 set it to {controller}://HOST:PORT, or add the role `broker`"
            ),
        )),
    }
}

pub(super) fn controller_listener_name(settings: &BrokerSettings) -> Option<String> {
    let names = text(settings, "controller.listener.names");
    names
        .split(',')
        .map(str::trim)
        .find(|it| !it.is_empty())
        .map(str::to_ascii_uppercase)
}

/// The controller listener's entries in `listeners` and `advertised.listeners`, as far as they can be read.
pub(super) fn controller_addresses(
    settings: &BrokerSettings,
) -> (Option<Endpoint>, Option<Endpoint>) {
    let address_in = |key| {
        let name = controller_listener_name(settings)?;
        let mut listeners = entries(settings, key).ok()?.into_iter();
        Some(listeners.find(|it| it.name == name)?.endpoint)
    };
    (address_in(LISTENERS), address_in(ADVERTISED))
}

/// The first listener of `controller.listener.names`. `listed` is this node's address in the voter list.
pub(super) fn controller_listener(
    settings: &BrokerSettings,
    listed: Option<&Endpoint>,
) -> Result<ControllerListener, Problem> {
    let key = "controller.listener.names";
    let Some(name) = &controller_listener_name(settings) else {
        let sentence = "is required in a cluster; set it to CONTROLLER and add CONTROLLER://HOST:PORT to `listeners`";
        return Err(Problem::unusable(key, sentence));
    };
    let unusable = |sentence: String| Err(Problem::unusable(LISTENERS, sentence));
    let address_in = |key| -> Result<_, Problem> {
        let found = entries(settings, key)?
            .into_iter()
            .find(|it| it.name == *name);
        Ok(found.map(|listener| listener.endpoint))
    };
    let Some(bind) = address_in(LISTENERS)? else {
        return unusable(format!(
            "has no listener {name}, which every node of a cluster needs; add {name}://HOST:PORT"
        ));
    };
    check_controller_protocol(settings, name)?;
    let advertised = listed
        .cloned()
        .or(address_in(ADVERTISED)?)
        .unwrap_or_else(|| bind.clone());
    if bind.port == 0 || advertised.port == 0 {
        return unusable(format!(
            "needs a fixed port for {name}, because other nodes remember it"
        ));
    }
    if client_listeners(settings)?.iter().any(|it| it.bind == bind) {
        return unusable(format!(
            "has two listeners on {bind}; give each its own port"
        ));
    }
    if advertised.is_wildcard() {
        return unusable(format!(
            "has the wildcard address `{advertised}`, which no node can connect to; \
             add {name}://HOST:PORT to `{ADVERTISED}`"
        ));
    }
    Ok(ControllerListener { bind, advertised })
}

/// For a broker-only file that names the controller listener but does not bind it, as in Kafka. Uses the inter-broker
/// listener's host with port 0. The node receives its metadata on this listener.
pub(super) fn implicit_controller_listener(
    settings: &BrokerSettings,
) -> Option<Result<ControllerListener, Problem>> {
    let name = controller_listener_name(settings)?;
    let listener = || -> Result<_, Problem> {
        check_controller_protocol(settings, &name)?;
        let peers = client_listeners(settings)?.swap_remove(inter_broker_listener(settings)?);
        let on_any_port = |host| Endpoint { host, port: 0 };
        Ok(ControllerListener {
            advertised: on_any_port(peers.advertised_at(0).host),
            bind: on_any_port(peers.bind.host),
        })
    };
    (!has_controller_role(settings) && controller_addresses(settings) == (None, None))
        .then(listener)
}

/// Returns the value of `listeners` under `--listen`, which moves the first client listener to `endpoint`. If the list
/// is still unusable and no security is configured, one PLAINTEXT listener replaces it, provided that fixes the
/// problem. The problem is then returned for a warning.
pub(super) fn with_listen_option(
    settings: &BrokerSettings,
    endpoint: &Endpoint,
) -> (String, Option<Problem>) {
    let problem_with = |list: &str| {
        let mut settings = settings.clone();
        settings
            .static_entries
            .insert(LISTENERS.to_owned(), list.to_owned());
        client_listeners(&settings).err()
    };
    let plain = format!("PLAINTEXT://{endpoint}");
    let mut listeners = match entries(settings, LISTENERS) {
        Ok(listeners) => listeners,
        Err(_) if has_security_settings(settings) => return (text(settings, LISTENERS), None),
        Err(problem) => return (plain, Some(problem)),
    };
    if let Some(first) = listeners.iter_mut().find(|it| !is_controller(settings, it)) {
        first.endpoint = endpoint.clone();
    }
    let moved = listeners
        .iter()
        .map(|it| format!("{}://{}", it.name, it.endpoint));
    let moved = moved.collect::<Vec<_>>().join(",");
    match problem_with(&moved) {
        Some(problem) if !has_security_settings(settings) && problem_with(&plain).is_none() => {
            (plain, Some(problem))
        }
        _ => (moved, None),
    }
}

/// Whether a listener or a TLS or SASL setting shows that the operator does not want plaintext. Tolerates malformed
/// lists.
pub(super) fn has_security_settings(settings: &BrokerSettings) -> bool {
    let lists = [LISTENERS, ADVERTISED].map(|key| text(settings, key).to_ascii_uppercase());
    let map = text(settings, PROTOCOL_MAP);
    let is_secured = |entry: &str| {
        let name = entry.split(':').next().unwrap_or_default().trim();
        match protocol_of(name, &map) {
            Some(protocol) => protocol != "PLAINTEXT",
            None => ["SSL", "SASL", "TLS"].iter().any(|it| name.contains(it)),
        }
    };
    let is_for_security = |(key, value): (&String, &String)| {
        setting_of(key).is_some_and(|it| {
            ["ssl.", "sasl.", "security."]
                .iter()
                .any(|prefix| it.name.starts_with(prefix))
                && it.parse(value).ok() != it.default_value()
        })
    };
    lists.iter().flat_map(|it| it.split(',')).any(is_secured)
        || settings.static_entries.iter().any(is_for_security)
}

/// The listeners of clients and of the controller.
pub(super) fn all_names(settings: &BrokerSettings) -> Vec<String> {
    let listeners = entries(settings, LISTENERS).unwrap_or_default();
    let mut names: Vec<String> = listeners.into_iter().map(|it| it.name).collect();
    names.extend(controller_listener_name(settings).filter(|it| !names.contains(it)));
    names
}

/// Returns the index in [`client_listeners`] of the listener that the setting `key` names.
pub(super) fn client_listener_index(
    settings: &BrokerSettings,
    key: &'static str,
    name: &str,
) -> Result<usize, Problem> {
    let listeners = client_listeners(settings)?;
    let names: Vec<&str> = listeners.iter().map(|listener| &*listener.name).collect();
    let index = names.iter().position(|it| it.eq_ignore_ascii_case(name));
    index.ok_or_else(|| {
        let sentence = format!(
            "is `{}`; choose one of the client listeners: {}",
            name.escape_debug(),
            names.join(", ")
        );
        Problem::unusable(key, sentence)
    })
}

/// A controller listener that is missing from the protocol map defaults to PLAINTEXT only if all other listeners are
/// PLAINTEXT.
fn check_controller_protocol(settings: &BrokerSettings, name: &str) -> Result<(), Problem> {
    let is_secured = |it: &String| security_protocol(settings, it) != SecurityProtocol::Plaintext;
    match protocol_of(name, &text(settings, PROTOCOL_MAP)) {
        Some(protocol) if SecurityProtocol::from_name(&protocol).is_none() => Err(
            Problem::unusable(LISTENERS, unknown_protocol(name, &protocol)),
        ),
        None if all_names(settings).iter().any(is_secured) => Err(Problem::unusable(
            PROTOCOL_MAP,
            format!(
                "does not name the controller listener; add {name}:SSL, {name}:SASL_SSL or, \
                 to leave the quorum unprotected, {name}:PLAINTEXT"
            ),
        )),
        _ => Ok(()),
    }
}

/// Kafka refuses an explicit map without the controller listener, but earlier releases of Ringmain accepted it.
pub(super) fn unmapped_controller_warning(settings: &BrokerSettings) -> Option<String> {
    let name = controller_listener_name(settings)?;
    protocol_of(&name, &text(settings, PROTOCOL_MAP))
        .is_none()
        .then(|| format!("`{PROTOCOL_MAP}` does not name {name}, so that listener is PLAINTEXT"))
}

fn unknown_protocol(listener: &str, protocol: &str) -> String {
    format!(
        "has the listener {listener}, which `{PROTOCOL_MAP}` maps to `{}`; \
         choose PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
        protocol.escape_debug()
    )
}

fn text(settings: &BrokerSettings, key: &str) -> String {
    settings.reader().text(key).unwrap_or_default()
}

fn entries(settings: &BrokerSettings, key: &'static str) -> Result<Vec<Listener>, Problem> {
    parse_listeners(&text(settings, key)).map_err(|sentence| Problem::unusable(key, sentence))
}

fn is_controller(settings: &BrokerSettings, listener: &Listener) -> bool {
    let names = text(settings, "controller.listener.names");
    names
        .split(',')
        .any(|name| name.trim().eq_ignore_ascii_case(&listener.name))
}

/// The entries of a list without those of controllers. Each has its own name and a supported protocol.
fn client_entries(settings: &BrokerSettings, key: &'static str) -> Result<Vec<Listener>, Problem> {
    let mut listeners = entries(settings, key)?;
    listeners.retain(|listener| !is_controller(settings, listener));
    let protocols = text(settings, PROTOCOL_MAP);
    for Listener { name, .. } in &listeners {
        let sentence = match protocol_of(name, &protocols) {
            Some(protocol) if SecurityProtocol::from_name(&protocol).is_some() => continue,
            Some(protocol) => unknown_protocol(name, &protocol),
            None => format!(
                "has the listener {name}, which `listener.security.protocol.map` does not name"
            ),
        };
        return Err(Problem::unusable(key, sentence));
    }
    if let Some(Listener { name, .. }) = repeated(&listeners, |a, b| a.name == b.name) {
        let sentence = format!("has two listeners named {name}; give each its own name");
        return Err(Problem::unusable(key, sentence));
    }
    Ok(listeners)
}

fn repeated(
    listeners: &[Listener],
    is_same: impl Fn(&Listener, &Listener) -> bool,
) -> Option<&Listener> {
    let is_repeated = |nth: &usize| {
        listeners[..*nth]
            .iter()
            .any(|earlier| is_same(earlier, &listeners[*nth]))
    };
    (0..listeners.len())
        .find(is_repeated)
        .map(|nth| &listeners[nth])
}

fn protocol_of(listener: &str, map: &str) -> Option<String> {
    map.split(',')
        .filter_map(|entry| entry.split_once(':'))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case(listener))
        .map(|(_, protocol)| protocol.trim().to_ascii_uppercase())
}

/// The protocol of a listener that [`client_listeners`] or [`controller_listener`] has accepted.
pub fn security_protocol(settings: &BrokerSettings, listener: &str) -> SecurityProtocol {
    protocol_of(listener, &text(settings, PROTOCOL_MAP))
        .and_then(|name| SecurityProtocol::from_name(&name))
        .unwrap_or_default()
}
