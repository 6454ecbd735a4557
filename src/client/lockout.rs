//! Gathers what [`ringmain_security::acl::lockout`] needs to know about a command's caller.

use super::cluster::Cluster;
use super::error::ClientError;
use ringmain_security::ANONYMOUS;
use ringmain_security::acl::lockout::Administrator;
use ringmain_security::acl::{AclSet, Authorizer};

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
                self.authorizer()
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

    /// A setting that the caller cannot read counts as unset. A super user may read all settings.
    fn authorizer(&mut self) -> Option<Authorizer> {
        let mut value = |name: &str| self.broker_setting(name).ok()??.value;
        let allows_without_acls = value("allow.everyone.if.no.acl.found")
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        let super_users = value("super.users").unwrap_or_default();
        let authorizer = Authorizer::new(&super_users, allows_without_acls);
        authorizer
            .or_else(|_| Authorizer::new("", allows_without_acls))
            .ok()
    }
}
