//! A cluster in which every listener authenticates and every request is authorized.
//!
//! Clients use SASL_PLAINTEXT, because the tests' librdkafka is built without TLS. The harness's own requests and
//! commands come from the super user `admin`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{CreateAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::node::{CLIENT_PORT, Node};
use super::{Cluster, wait_equal};
use crate::support::calls::{describe_topic, text};
use crate::support::certificates::Authority;
use crate::support::wire::Wire;

pub const ADMIN: &str = "admin";
/// Can log in on every SASL listener, and has no ACLs until a test grants some.
pub const APP: &str = "app";
/// The super user that nodes log in as, and the name in their certificates.
pub const NODE: &str = "node";
const USERS: [&str; 3] = [ADMIN, APP, NODE];
const TLS_PORT: u16 = 19097;

/// How nodes authenticate on the controller listener and on the inter-broker listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    /// Mutual TLS, and SASL_SSL with SCRAM.
    TlsAndScram,
    /// SASL_SSL with PLAIN, and mutual TLS.
    PlainAndTls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerListener {
    Controller,
    Internal,
}

#[derive(Debug, Clone, Copy)]
pub enum Resource {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

#[derive(Debug, Clone, Copy)]
pub enum Operation {
    Read = 3,
    Write = 4,
    ClusterAction = 9,
}

pub struct Security {
    pub authority: Authority,
    peers: Peers,
    pub admin_config: PathBuf,
}

pub fn password(user: &str) -> String {
    format!("{user}-secret")
}

/// `extra` is more options, each after a space.
fn jaas(mechanism: &str, user: &str, extra: &str) -> String {
    let module = match mechanism {
        "PLAIN" => "plain.Plain",
        _ => "scram.Scram",
    };
    format!(
        "org.apache.kafka.common.security.{module}LoginModule required username=\"{user}\" password=\"{}\"{extra};",
        password(user)
    )
}

fn plain_users() -> String {
    let options = USERS.map(|user| format!(" user_{user}=\"{}\"", password(user)));
    options.concat()
}

/// A file for `--command-config`.
fn write_command_config(authority: &Authority, mechanism: &str, user: &str) -> PathBuf {
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={}\n",
        jaas(mechanism, user, "")
    );
    write_properties(authority, user, &properties)
}

fn write_properties(authority: &Authority, name: &str, properties: &str) -> PathBuf {
    let path = authority.directory().join(format!("{name}.properties"));
    fs::write(&path, properties).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

impl Cluster {
    /// Call it before the first start.
    pub fn secure(&mut self, peers: Peers) {
        let authority = Authority::create();
        let (controller, internal) = match peers {
            Peers::TlsAndScram => ("SSL", "SASL_SSL"),
            Peers::PlainAndTls => ("SASL_SSL", "SSL"),
        };
        let protocols =
            format!("CLIENT:SASL_PLAINTEXT,CONTROLLER:{controller},INTERNAL:{internal}");
        let scram_users =
            USERS.map(|user| format!("SCRAM-SHA-512=[name={user},password={}]", password(user)));
        let settings = [
            ("listener.security.protocol.map", protocols.as_str()),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", &format!("User:{ADMIN};User:{NODE}")),
            ("ringmain.scram.initial.users", &scram_users.join(";")),
            ("ssl.keystore.type", "PEM"),
            ("ssl.truststore.type", "PEM"),
            (
                "ssl.truststore.location",
                &authority.truststore().display().to_string(),
            ),
            ("ssl.client.auth", "required"),
            (
                "ssl.principal.mapping.rules",
                "RULE:^CN=([a-z]+)-[0-9]+$/$1/",
            ),
            ("sasl.mechanism.controller.protocol", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("listener.name.controller.sasl.enabled.mechanisms", "PLAIN"),
            (
                "listener.name.client.sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-512",
            ),
            (
                "listener.name.client.plain.sasl.jaas.config",
                &jaas("PLAIN", ADMIN, &plain_users()),
            ),
            (
                "listener.name.client.scram-sha-512.sasl.jaas.config",
                &jaas("SCRAM-SHA-512", ADMIN, ""),
            ),
        ];
        for node in &mut self.nodes {
            node.is_secured = true;
            node.set(
                "listeners",
                &node.listeners().replacen("PLAINTEXT", "CLIENT", 1),
            );
            for (key, value) in settings {
                node.set(key, value);
            }
        }
        self.security = Some(Security {
            admin_config: write_command_config(&authority, "PLAIN", ADMIN),
            authority,
            peers,
        });
        for id in 1..=self.nodes.len() as i32 {
            self.set_identity(id, PeerListener::Controller, NODE);
            self.set_identity(id, PeerListener::Internal, NODE);
        }
    }

    /// Adds a listener with SASL_SSL and SCRAM to a secured cluster. Call it before the first start.
    pub fn add_tls_listener(&mut self) {
        let authority = &self.security.as_ref().expect("a secured cluster").authority;
        for node in &mut self.nodes {
            for (key, addition) in [
                ("listeners", format!("TLS://{}", node.address(TLS_PORT))),
                ("listener.security.protocol.map", "TLS:SASL_SSL".to_owned()),
            ] {
                node.set(key, &format!("{},{addition}", node.setting(key)));
            }
            let keystore = authority.keystore(&format!("tls-{}", node.id), &[&node.host]);
            for (key, value) in [
                ("ssl.keystore.location", keystore.display().to_string()),
                (
                    "scram-sha-512.sasl.jaas.config",
                    jaas("SCRAM-SHA-512", ADMIN, ""),
                ),
            ] {
                node.set(&format!("listener.name.tls.{key}"), &value);
            }
        }
    }

    pub fn tls_bootstrap(&self) -> String {
        Vec::from_iter(self.nodes.iter().map(|it| it.address(TLS_PORT).to_string())).join(",")
    }

    /// A file with which kcat and the commands log in at [`Self::tls_bootstrap`].
    pub fn tls_config(&self, user: &str) -> PathBuf {
        let authority = &self.security.as_ref().expect("a secured cluster").authority;
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={}\n",
            authority.truststore().display(),
            password(user)
        );
        write_properties(authority, &format!("{user}-tls"), &properties)
    }

    /// From its next start, the node authenticates to its peers as `user` on that listener.
    pub fn set_identity(&mut self, id: i32, listener: PeerListener, user: &str) {
        let security = self.security.as_ref().expect("a secured cluster");
        let prefix = format!("listener.name.{listener:?}").to_lowercase();
        let login = match (security.peers, listener) {
            (Peers::TlsAndScram, PeerListener::Internal) => {
                Some(("scram-sha-512", jaas("SCRAM-SHA-512", user, "")))
            }
            (Peers::PlainAndTls, PeerListener::Controller) => {
                Some(("plain", jaas("PLAIN", user, &plain_users())))
            }
            _ => None,
        };
        // On a SASL listener the certificate's name has no rights, so only the log-in can give any.
        let name = if login.is_some() { "server" } else { user };
        let keystore = security
            .authority
            .keystore(&format!("{name}-{id}"), &[&self[id].host]);
        let key = format!("{prefix}.ssl.keystore.location");
        self[id].set(&key, &keystore.display().to_string());
        if let Some((mechanism, config)) = login {
            self[id].set(&format!("{prefix}.{mechanism}.sasl.jaas.config"), &config);
        }
    }

    /// Waits until every node shows the topic to `user`, and so has applied all ACLs up to the one that allows it.
    pub fn wait_visible(&self, user: &str, topic: &str) {
        for node in self.brokers_up() {
            wait_equal("the topic's error code", 0, || {
                describe_topic(&mut node.wire_as(user), topic).error_code
            });
        }
    }

    /// The topics that `user` sees at one node, after a log-in by SCRAM.
    pub fn list_topics_as(&self, user: &str, id: i32) -> Result<String, String> {
        let security = self.security.as_ref().expect("a secured cluster");
        let line = format!(
            "topic list --json --bootstrap {}",
            self[id].address(CLIENT_PORT)
        );
        let output = self
            .command(&line)
            .arg("--command-config")
            .arg(write_command_config(
                &security.authority,
                "SCRAM-SHA-512",
                user,
            ))
            .output()
            .unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }
}

impl Node {
    /// A connection that has logged in by PLAIN.
    pub fn wire_as(&self, user: &str) -> Wire {
        Self::log_in(Wire::connect(self.address(CLIENT_PORT)), user)
    }

    pub fn log_in(mut wire: Wire, user: &str) -> Wire {
        let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
        assert_eq!(wire.call(1, &handshake).error_code, 0);
        let token = format!("\0{user}\0{}", password(user));
        let response = wire.call(
            2,
            &SaslAuthenticateRequest::default().with_auth_bytes(token.into()),
        );
        assert_eq!(response.error_code, 0, "{response:?}");
        wire
    }

    /// Adds a literal ACL; the name `*` stands for all. Other nodes apply it a moment later.
    pub fn allow(&self, user: &str, operation: Operation, resource: Resource, name: &str) {
        const LITERAL: i8 = 3;
        const ALLOW: i8 = 3;
        let acl = AclCreation::default()
            .with_resource_type(resource as i8)
            .with_resource_name(text(name))
            .with_resource_pattern_type(LITERAL)
            .with_principal(text(&format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation as i8)
            .with_permission_type(ALLOW);
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        wait_equal("the result of CreateAcls", 0, || {
            self.wire().call(3, &request).results[0].error_code
        });
    }
}

/// Makes librdkafka log in as [`APP`].
pub fn log_in(config: &mut rdkafka::ClientConfig) -> &mut rdkafka::ClientConfig {
    config
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.username", APP)
        .set("sasl.password", password(APP))
}
