//! Finds a broker's admin HTTP server, and reads its status.

use std::net::IpAddr;
use std::time::Duration;

use super::placement::CoresPage;
use ringmain_client::Cluster;
use ringmain_client::configs::Resource;
use ringmain_client::connection::host_of;
use ringmain_command::{AdminClient, ConnectArgs, Failure, print_notice};
use ringmain_config::broker::ADMIN_LISTENER;
use ringmain_security::admin_token;
use ringmain_status::Status;

/// The default port of a Ringmain broker's admin HTTP server.
const ADMIN_PORT: u16 = 9644;
/// The timeout for a guessed admin address.
const GUESS_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for a guessed address that needs a TLS handshake and authentication.
const SECURED_GUESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a profile's admin address, whose node may be down.
const SAVED_ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a client for the given admin address. Without one, tries the profile's address, the broker's configured port
/// and the default port, and takes the first that belongs to this cluster.
pub(crate) fn locate(
    given: Option<&str>,
    connect: &ConnectArgs,
    cluster: &mut Cluster,
) -> Result<Option<(AdminClient, Status)>, Failure> {
    if let Some(admin) = given {
        let admin = AdminClient::new(admin, connect)?;
        let status = admin.status(connect.timeout)?;
        if let Some(name) = connect.config.profile()
            && cluster.metadata(Some(&[]))?.cluster_id.as_ref() != Some(&status.cluster_id)
        {
            return Err(Failure::usage(format!(
                "--admin {} belongs to another cluster than profile `{name}`; add --bootstrap or another --profile",
                admin.address
            )));
        }
        return Ok(Some((admin, status)));
    }
    let info = cluster.metadata(Some(&[]))?;
    if let Some(address) = connect.config.admin() {
        let admin = AdminClient::new(address, connect)?;
        match get_status(&admin, "", connect.timeout.min(SAVED_ADDRESS_TIMEOUT)) {
            Ok(status) if Some(&status.cluster_id) != info.cluster_id.as_ref() => {
                print_notice(&format!(
                    "the saved admin address {address} belongs to another cluster, and is not used"
                ))
            }
            Ok(status) if status.is_dedicated_controller => print_notice(&format!(
                "the saved admin address {address} is a dedicated controller's, and is not used; save a broker's"
            )),
            Ok(status) => return Ok(Some((admin, status))),
            Err(reason) => print_notice(&format!("the saved admin address is not used: {reason}")),
        }
    }
    let home = cluster.home().address().to_owned();
    let Some((host, _)) = home.rsplit_once(':') else {
        return Ok(None);
    };
    // Metadata may name the connected broker by another address. A broker describes only itself.
    let at_home = info.brokers.iter().filter(|it| it.address == home);
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let alike = (info.brokers.iter()).filter(|it| port_of(&it.address) == port_of(&home));
    let configured = at_home.chain(alike).next().and_then(|broker| {
        let resource = Resource::Broker(broker.id);
        let configs = cluster
            .home()
            .describe_configs(resource, Some(&[ADMIN_LISTENER]));
        port_of(configs.ok()?.first()?.value.as_deref()?)
    });
    let configured = configured.filter(|port| ![0, ADMIN_PORT].contains(port));
    for port in configured.into_iter().chain([ADMIN_PORT]) {
        let guess = AdminClient::guessed(&format!("{host}:{port}"), connect)?;
        let guess_timeout = match guess.has_tls() {
            true => SECURED_GUESS_TIMEOUT,
            false => GUESS_TIMEOUT,
        };
        if let Ok(status) = guess.status(guess_timeout)
            && Some(&status.cluster_id) == info.cluster_id.as_ref()
        {
            return Ok(Some((guess, status)));
        }
    }
    Ok(None)
}

/// Returns the address at which a node's `ringmain.admin.listener` is reachable from here, if any.
pub(crate) fn admin_address(listener: &str, broker: &str, is_loopback: bool) -> Option<String> {
    let (host, port) = listener.rsplit_once(':').filter(|it| it.1 != "0")?;
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    if host.is_empty() || ip.is_some_and(|it| it.is_unspecified()) {
        return Some(format!("{}:{port}", host_of(broker).ok()?));
    }
    let is_private = ringmain_config::endpoint::is_loopback(host);
    (is_loopback || !is_private).then(|| listener.to_owned())
}

pub(crate) fn warn_of_hidden_text(status: &Status) {
    if status.has_hidden_text {
        print_notice(&format!(
            "node {} hides some names and reasons from this caller; give --admin, and log in as a user who may describe \
             the cluster and all topics, or set {} on its host",
            status.node_id,
            admin_token::VARIABLE
        ));
    }
}

pub(crate) trait StatusPages {
    fn status(&self, timeout: Duration) -> Result<Status, Failure>;

    fn status_with_stop_checks(&self, timeout: Duration) -> Result<Status, Failure>;

    /// Returns the cores of all nodes, with the partitions of all topics or only of `topic`.
    fn cores(&self, topic: Option<&str>, timeout: Duration) -> Result<CoresPage, String>;
}

impl StatusPages for AdminClient {
    fn status(&self, timeout: Duration) -> Result<Status, Failure> {
        get_status(self, "", timeout).map_err(Failure::run)
    }

    fn status_with_stop_checks(&self, timeout: Duration) -> Result<Status, Failure> {
        get_status(self, "?stop_checks", timeout).map_err(Failure::run)
    }

    fn cores(&self, topic: Option<&str>, timeout: Duration) -> Result<CoresPage, String> {
        // A topic's name needs no escaping.
        let query = topic.map_or_else(String::new, |it| format!("?topic={it}"));
        self.get_json(&format!("/v1/cores{query}"), timeout)
    }
}

fn get_status(client: &AdminClient, query: &str, timeout: Duration) -> Result<Status, String> {
    let body = client.get(&format!("/v1/status{query}"), timeout)?;
    serde_json::from_slice(&body).map_err(|error| {
        format!(
            "{} is not the admin address of a Ringmain broker of this version: {error}",
            client.address
        )
    })
}
