//! Gathers what [`ringmain_security::acl::lockout`] needs to know about a command's caller.

use super::cluster::Cluster;
use super::configs::{DescribedConfig, Resource};
use super::error::ClientError;
use ringmain_security::ANONYMOUS;
use ringmain_security::acl::lockout::Administrator;
use ringmain_security::acl::{AclSet, Authorizer, ResourceType};

const ALLOWS_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found";
const SUPER_USERS: &str = "super.users";

impl Cluster {
    /// Describes this client as the brokers see it, as far as Kafka's protocol tells.
    pub fn administrator(&mut self) -> Result<Administrator, ClientError> {
        let connector = self.connector();
        let principal = match connector.sasl() {
            Some(sasl) => sasl.user().map(|it| format!("User:{it}")),
            None => (!connector.has_tls()).then(|| ANONYMOUS.to_owned()),
        };
        let mut acls = AclSet::default();
        let authorizer = match self.with_retries(|it| it.home().acls()) {
            Ok(stored) => {
                for acl in &stored {
                    acls.insert(acl);
                }
                self.authorizer(stored.iter().any(|it| it.resource == ResourceType::Cluster))
            }
            // There is no authorizer, or the caller may not describe the cluster and so cannot change it either.
            Err(error @ ClientError::Refused { .. }) if !error.is_transient() => None,
            Err(error) => return Err(error),
        };
        let home = self.home();
        let own = home.stream().socket().local_addr();
        let own = own.map_err(|source| ClientError::Lost {
            address: home.address().to_owned(),
            source,
        })?;
        Ok(Administrator {
            principal,
            address: own.ip().to_canonical(),
            authorizer,
            acls,
        })
    }

    /// A setting that cannot be read is assumed to have the value with which the caller could lose its permission.
    fn authorizer(&mut self, has_cluster_acls: bool) -> Option<Authorizer> {
        let settings = self.authorizer_settings().unwrap_or_default();
        let value = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
        let allows_without_acls = value(ALLOWS_WITHOUT_ACLS).map_or(!has_cluster_acls, |it| {
            it.trim().eq_ignore_ascii_case("true")
        });
        let super_users = value(SUPER_USERS).unwrap_or_default();
        Authorizer::new(super_users, allows_without_acls)
            .or_else(|_| Authorizer::new("", allows_without_acls))
            .ok()
    }

    /// Prefers the connected node and does not retry, because the others may be down or unreachable from here.
    fn authorizer_settings(&mut self) -> Option<Vec<DescribedConfig>> {
        let nodes = self.live_brokers().ok()?;
        let home = self.home().address().to_owned();
        let connected = nodes.iter().find(|it| it.address == home);
        let node = connected.or(nodes.first())?;
        let names = [ALLOWS_WITHOUT_ACLS, SUPER_USERS];
        let client = self.broker(&node.address).ok()?;
        let settings = client.describe_configs(Resource::Broker(node.id), Some(&names));
        settings.ok()
    }
}
