//! The security of one node, shared by its shards, its quorum thread and admin HTTP.

use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Instant;

use ringmain_base::log::warn;
use rustls::CommonState;

use super::acl::{Authorizer, CLUSTER, Caller, Operation, ResourceType, Rules};
use super::admin_token::{self, AdminToken};
use super::delegation::TokenAuthority;
use super::dry_run::{ListenerAddresses, Trial};
use super::image::SecurityImage;
use super::listener::{CONTROLLER_MECHANISM, ListenerSecurity};
use super::peer_denials::PeerDenials;
use super::quota::buckets::QuotaBuckets;
use super::sasl::credential::{
    ScramCredential, ScramMechanism, UserCredential, parse_initial_users,
};
use super::sasl::{ActiveUsers, CredentialLookup, set_replay_cache_dir};
use super::{ANONYMOUS, FetchFailure, SecurityError, audit};
use ringmain_base::sync::lock;
use ringmain_config::secrets::HIDDEN;
use ringmain_config::security::{SecurityProtocol, SecuritySettings};
use ringmain_config::{BrokerConfig, BrokerSettings};

pub const ADMIN_LISTENER: &str = "ringmain.admin.security.listener";

pub struct NodeSecurity {
    /// The client listeners, in the order of `listeners`.
    listeners: Vec<Arc<ListenerSecurity>>,
    inter_broker: Arc<ListenerSecurity>,
    controller: Arc<ListenerSecurity>,
    admin: Option<Arc<ListenerSecurity>>,
    admin_token: AdminToken,
    authorizer: Option<Authorizer>,
    /// Whether this is a broker whose controller listener has only anonymous callers, and those are not super users.
    has_anonymous_peers: bool,
    is_voter: AtomicBool,
    initial_users: Arc<[UserCredential]>,
    active_users: Arc<ActiveUsers>,
    tokens: Option<Arc<TokenAuthority>>,
    /// The quorum thread's image, which is never older than the shards'.
    image: Arc<RwLock<SecurityImage>>,
    /// Set when the image has caught up with the cluster. Until then it may lack any ACL.
    is_current: AtomicBool,
    peer_denials: Mutex<PeerDenials>,
    quota_buckets: QuotaBuckets,
}

/// Nothing is secured.
impl Default for NodeSecurity {
    fn default() -> Self {
        let plaintext = Arc::new(ListenerSecurity::plaintext());
        Self {
            listeners: Vec::new(),
            inter_broker: Arc::clone(&plaintext),
            controller: plaintext,
            admin: None,
            admin_token: AdminToken::random(),
            authorizer: None,
            has_anonymous_peers: false,
            is_voter: AtomicBool::new(false),
            initial_users: Arc::default(),
            active_users: Arc::default(),
            tokens: None,
            image: Arc::default(),
            is_current: AtomicBool::new(false),
            peer_denials: Mutex::default(),
            quota_buckets: QuotaBuckets::new(&BrokerSettings::default()),
        }
    }
}

impl std::fmt::Debug for NodeSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSecurity").finish_non_exhaustive()
    }
}

impl NodeSecurity {
    /// Blocks to read files. [`Self::reach_issuers`] must succeed before a client is served.
    pub fn load(config: &BrokerConfig) -> Result<Self, SecurityError> {
        let (this, problems) = Self::load_with_problems(config);
        problems.into_iter().next().map_or(Ok(this), Err)
    }

    /// Returns all errors that [`Self::load`] would report. An error that several listeners share appears once.
    pub fn problems(config: &BrokerConfig) -> Vec<String> {
        let mut distinct = Vec::new();
        for SecurityError(problem) in Self::load_with_problems(config).1 {
            if !distinct.contains(&problem) {
                distinct.push(problem);
            }
        }
        distinct
    }

    /// Parts with a problem are left unsecured, so the result must not serve clients if there are any.
    fn load_with_problems(config: &BrokerConfig) -> (Self, Vec<SecurityError>) {
        let (settings, cluster) = (&config.settings, config.cluster.clone());
        let unprefixed = SecuritySettings::of_client(settings.static_entries.clone());
        let initial_users = unprefixed.get("ringmain.scram.initial.users");
        let mut problems = Vec::new();
        let mut this = Self {
            quota_buckets: QuotaBuckets::new(settings),
            tokens: TokenAuthority::from_settings(settings).map(Arc::new),
            ..Self::default()
        };
        match Authorizer::from_settings(settings) {
            Ok(authorizer) => this.authorizer = authorizer,
            Err(problem) => problems.push(problem),
        }
        match initial_users.map(parse_initial_users) {
            Some(Ok(users)) => this.initial_users = users.into(),
            Some(Err(problem)) => problems.push(problem),
            None => {}
        }
        let (credentials, users) = (this.credential_lookup(), Arc::clone(&this.active_users));
        let mut load = |name: &str, key, tokens| {
            let credentials = Arc::clone(&credentials);
            Arc::new(ListenerSecurity::load(
                settings,
                name,
                key,
                credentials,
                Arc::clone(&users),
                tokens,
                &mut problems,
            ))
        };
        for (index, listener) in config.client_listeners.iter().enumerate() {
            let takes_peers = cluster.is_clustered() && index == cluster.inter_broker_listener;
            let listener = load(
                &listener.name,
                takes_peers.then_some("sasl.mechanism.inter.broker.protocol"),
                this.tokens.clone(),
            );
            if takes_peers {
                this.inter_broker = Arc::clone(&listener);
            }
            this.listeners.push(listener);
        }
        if let Some(name) = cluster
            .controller_listener
            .and(config.controller_listener_name.clone())
        {
            this.controller = load(&name, Some(CONTROLLER_MECHANISM), None);
            this.has_anonymous_peers = !config.has_controller_role
                && this.controller.has_only_anonymous_callers()
                && (this.authorizer.as_ref()).is_some_and(|it| !it.is_super_user(ANONYMOUS));
        }
        if let Some(name) = unprefixed.get(ADMIN_LISTENER) {
            let controller = (!cluster.has_broker_role).then_some(&this.controller);
            let mut candidates = this.listeners.iter().chain(controller);
            let found = candidates.find(|it| it.name().eq_ignore_ascii_case(name));
            this.admin = found.cloned();
            if this.admin.is_none() {
                problems.push(SecurityError(format!(
                    "set `{ADMIN_LISTENER}` to the name of a client listener"
                )));
            }
        }
        (this, problems)
    }

    /// Must be called after the node has locked the directory, and before it serves clients. Blocks.
    pub fn use_data_dir(&self, data_dir: &Path) {
        set_replay_cache_dir(data_dir);
        let path = data_dir.join(admin_token::FILE_NAME);
        if (self.has_secured_listener() || self.authorizer.is_some())
            && let Err(error) = self.admin_token.write(&path)
        {
            warn!(%error, path = %path.display(), "cannot write the admin token, so a stop hook gets no permit; check the disk");
        }
    }

    /// Makes one attempt to get the OAuth keys and tokens that are still missing. Blocks.
    pub fn reach_issuers(&self) -> Result<(), FetchFailure> {
        self.all_listeners().try_for_each(|it| it.reach_issuer())
    }

    /// Plaintext, with an authorizer.
    #[cfg(any(test, feature = "testing"))]
    pub fn without_super_users() -> Self {
        Self {
            authorizer: Authorizer::new("", false).ok(),
            ..Self::default()
        }
    }

    /// Like [`Self::without_super_users`], on a node without the controller role.
    #[cfg(any(test, feature = "testing"))]
    pub fn dial_only() -> Self {
        Self {
            has_anonymous_peers: true,
            ..Self::without_super_users()
        }
    }

    /// Until the cluster has stored its initial users, nodes and administrators log in with those of the configuration.
    fn credential_lookup(&self) -> CredentialLookup {
        let (image, initial) = (Arc::clone(&self.image), Arc::clone(&self.initial_users));
        Arc::new(move |user, mechanism| {
            let stored = Arc::clone(
                &image
                    .read()
                    .unwrap_or_else(PoisonError::into_inner)
                    .credentials,
            );
            let mut initial = initial.iter().filter(|_| !stored.has_initial_users());
            let initial = initial
                .find(|it| it.0 == user && it.1 == mechanism)
                .map(|it| &it.2);
            stored.find(user, mechanism).or(initial).cloned()
        })
    }

    /// Warns of listeners that bypass the authentication that the operator has configured.
    pub fn warn_of_open_listeners(&self, config: &BrokerConfig) {
        let cluster = config.cluster.clone();
        let has_authentication = match cluster.has_broker_role {
            true => self.authenticates_clients(),
            false => self.controller.authenticates(),
        };
        if !has_authentication {
            return;
        }
        let for_peers = [
            (
                &self.inter_broker,
                cluster.is_clustered() && cluster.has_broker_role,
            ),
            (
                &self.controller,
                cluster.controller_listener.is_some() && !self.is_dial_only(),
            ),
        ];
        for (listener, is_open) in for_peers {
            if is_open && !listener.authenticates() {
                warn!(
                    listener = listener.name(),
                    "nodes do not authenticate on this listener, so whoever reaches it can act as a node; \
                     use SASL or `ssl.client.auth=required`, or keep it on a private network"
                );
            }
        }
        if cluster.is_clustered()
            && self
                .authorizer
                .as_ref()
                .is_none_or(Authorizer::allows_without_acls)
        {
            warn!(
                "whoever can log in on the controller or the inter-broker listener can act as a node, unless an \
                 authorizer and an ACL on the cluster restrict ClusterAction"
            );
        }
    }

    /// Whether any client listener requires authentication.
    pub fn authenticates_clients(&self) -> bool {
        self.listeners.iter().any(|it| it.authenticates())
    }

    /// Returns a client listener on which SASL alone suffices to log in. Prefers one that is not for other nodes, and
    /// then one that accepts a password or a token. A dedicated controller has only its controller listener.
    pub fn sasl_listener(&self) -> Option<&Arc<ListenerSecurity>> {
        let needs_certificate = |listener: &ListenerSecurity| {
            let tls = listener.current().tls.clone();
            tls.is_some_and(|it| it.requires_certificate())
        };
        let controller = self.listeners.is_empty().then_some(&self.controller);
        (self.listeners.iter().chain(controller))
            .filter(|it| it.protocol().has_sasl() && !needs_certificate(it))
            .min_by_key(|it| (Arc::ptr_eq(it, &self.inter_broker), it.has_only_kerberos()))
    }

    pub fn scram_credentials(&self, user: &str) -> [Option<ScramCredential>; 2] {
        let lookup = self.credential_lookup();
        ScramMechanism::ALL.map(|mechanism| lookup(user, mechanism))
    }

    pub fn listener(&self, index: usize) -> Arc<ListenerSecurity> {
        let listener = self.listeners.get(index).cloned();
        listener.unwrap_or_else(|| Arc::new(ListenerSecurity::plaintext()))
    }

    pub fn inter_broker(&self) -> &ListenerSecurity {
        &self.inter_broker
    }

    pub fn controller(&self) -> &ListenerSecurity {
        &self.controller
    }

    /// Whether this is a broker that cannot distinguish controllers from other callers on its controller listener. It
    /// then accepts no connections there, regardless of ACLs, and like a Kafka broker trusts only the controllers that
    /// it has connected to. A voter is never dial-only, because it may have to lead.
    pub fn is_dial_only(&self) -> bool {
        self.has_anonymous_peers && !self.is_voter.load(Ordering::Acquire)
    }

    pub fn set_voter(&self, is_voter: bool) {
        let was_voter = self.is_voter.swap(is_voter, Ordering::AcqRel);
        if is_voter && !was_voter && self.has_anonymous_peers {
            warn!(
                listener = self.controller.name(),
                "this broker is a voter, so whoever reaches this listener can act as a node if User:ANONYMOUS has \
                 ClusterAction; keep it on a private network, or run `ringmain cluster remove-voter`"
            );
        }
    }

    /// Whether this broker would be dial-only if it were not a voter. It admits nodes by its stored ACLs, because only
    /// those nodes can supply the current ACLs.
    fn votes_with_anonymous_peers(&self) -> bool {
        self.has_anonymous_peers && !self.is_dial_only()
    }

    pub fn shared_controller(&self) -> Arc<ListenerSecurity> {
        Arc::clone(&self.controller)
    }

    /// The listener whose certificates and users admin HTTP uses.
    pub fn admin(&self) -> Option<&Arc<ListenerSecurity>> {
        self.admin.as_ref()
    }

    pub fn admin_token(&self) -> &AdminToken {
        &self.admin_token
    }

    pub fn authorizer(&self) -> Option<&Authorizer> {
        self.authorizer.as_ref()
    }

    /// `None` without `delegation.token.secret.key`.
    pub fn token_authority(&self) -> Option<&TokenAuthority> {
        self.tokens.as_deref()
    }

    pub fn quota_buckets(&self) -> &QuotaBuckets {
        &self.quota_buckets
    }

    /// Empty once the cluster has stored them.
    pub fn initial_users_to_store(&self) -> Vec<UserCredential> {
        match self.image().credentials.has_initial_users() {
            true => Vec::new(),
            false => self.initial_users.to_vec(),
        }
    }

    pub fn set_image(&self, image: &SecurityImage) {
        let former = self.image();
        *self.image.write().unwrap_or_else(PoisonError::into_inner) = image.clone();
        if !Arc::ptr_eq(&former.credentials, &image.credentials) {
            self.active_users.follow(&self.credential_lookup());
        }
        if let Some(authority) = &self.tokens {
            authority.follow(&image.tokens);
        }
    }

    pub fn mark_current(&self) {
        self.is_current.store(true, Ordering::Release);
    }

    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub fn image(&self) -> SecurityImage {
        self.image
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// For callers outside Kafka's protocol. Until the ACLs are current, only super users pass, as in Kafka. A denial goes
    /// to the audit log.
    pub fn authorize_on_cluster(
        &self,
        caller: Caller<'_>,
        via: &str,
        operation: Operation,
    ) -> bool {
        let is_allowed = self.allows_on_cluster(caller, operation, self.is_current());
        if !is_allowed {
            audit::denied(caller, via, operation, ResourceType::Cluster, CLUSTER);
        }
        is_allowed
    }

    fn allows_on_cluster(&self, caller: Caller<'_>, operation: Operation, uses_acls: bool) -> bool {
        let resource = ResourceType::Cluster;
        let allows = |it: &Authorizer| match uses_acls {
            true => it.allows(&self.image().acls, caller, operation, resource, CLUSTER),
            false => it.is_super_user(caller.principal),
        };
        self.authorizer.as_ref().is_none_or(allows)
    }

    /// For one request on the controller listener; `None` without an authorizer. Until the ACLs are current, only super
    /// users pass.
    pub fn rules(&self) -> Option<Rules> {
        let authorizer = self.authorizer.as_ref()?;
        Some(match self.is_current() {
            true => Rules::new(Arc::new(authorizer.clone()), self.image().acls),
            false => Rules::new(Arc::new(authorizer.for_super_users()), Arc::default()),
        })
    }

    /// Checks that the caller may act as a replica, a coordinator or a voter. The error is for both nodes' logs.
    pub fn authorize_peer(&self, caller: Caller<'_>, listener: &str) -> Result<(), String> {
        let operation = Operation::ClusterAction;
        let is_for_quorum = self.votes_with_anonymous_peers() && listener == self.controller.name();
        if self.allows_on_cluster(caller, operation, self.is_current() || is_for_quorum) {
            return Ok(());
        }
        let is_new = lock(&self.peer_denials).record(caller, listener, Instant::now());
        if is_new {
            audit::denied(caller, listener, operation, ResourceType::Cluster, CLUSTER);
        }
        Err(self.lacks_cluster_action(caller.principal))
    }

    /// The error of [`Self::authorize_peer`], if it has denied a caller in the last few seconds.
    pub fn recent_peer_denial(&self) -> Option<String> {
        let denials = lock(&self.peer_denials);
        let principal = denials.recent_principal(Instant::now())?;
        Some(self.lacks_cluster_action(&audit::shorten(principal)))
    }

    fn lacks_cluster_action(&self, principal: &str) -> String {
        let advice = match principal == ANONYMOUS && self.votes_with_anonymous_peers() {
            true => {
                "this broker is a voter, so it must admit other nodes. Restart it with that principal in `super.users`, \
                 and run `ringmain cluster remove-voter` for it before you take the principal out"
            }
            false => advice_on_node_rights(principal),
        };
        format!("{principal} lacks ClusterAction on the cluster; {advice}")
    }

    /// If nodes are identified by certificates, checks that the server of an outgoing connection is a node too, because
    /// it is sent metadata and trusted as a leader.
    pub fn authorize_dialed(
        &self,
        listener: &ListenerSecurity,
        connection: &CommonState,
        address: IpAddr,
    ) -> Result<(), String> {
        let tls = listener.current().tls.clone();
        match tls.filter(|it| it.requires_certificate() && !listener.protocol().has_sasl()) {
            Some(tls) => {
                let principal = &tls.principal(connection)?;
                self.authorize_peer(Caller { principal, address }, listener.name())
            }
            None => Ok(()),
        }
    }

    /// Whether the listeners could change from the `present` settings to the `proposed` ones. In a cluster, `peers` has
    /// the addresses of the controller listener and of the inter-broker listener. Blocks.
    pub fn check(
        &self,
        present: &BrokerSettings,
        proposed: &BrokerSettings,
        peers: Option<&[ListenerAddresses; 2]>,
    ) -> Result<(), SecurityError> {
        for listener in self.all_listeners() {
            let proposed = listener.preview(proposed)?;
            // After a restart, this broker would no longer connect to the controllers itself, and could reject their
            // connections.
            if self.has_anonymous_peers
                && Arc::ptr_eq(listener, &self.controller)
                && (proposed.tls.as_ref()).is_some_and(|it| it.asks_for_certificate())
            {
                return Err(SecurityError(format!(
                    "to make nodes authenticate on the listener {}, set `ssl.client.auth` and `super.users` in the files of all nodes",
                    listener.name()
                )));
            }
            let mut dialed = [&self.controller, &self.inter_broker]
                .into_iter()
                .zip(peers.into_iter().flatten());
            let Some((_, addresses)) = dialed.find(|(it, _)| Arc::ptr_eq(it, listener)) else {
                continue;
            };
            // The listener may not have applied the last change yet.
            let present = listener.preview(present);
            let trial = Trial {
                node: self,
                listener,
                addresses,
                present: &present.map_or_else(|_| listener.current(), Arc::new),
                proposed: &proposed,
            };
            trial.run()?;
        }
        Ok(())
    }

    /// Reloads changed files, and applies `changed` settings. Blocks.
    pub fn reload(&self, changed: Option<&BrokerSettings>) {
        self.all_listeners().for_each(|it| it.reload(changed));
    }

    /// Why a listener still lacks the dynamic settings that determine trust.
    pub fn trust_problem(&self) -> Option<SecurityError> {
        self.all_listeners().find_map(|it| it.trust_problem())
    }

    pub fn has_secured_listener(&self) -> bool {
        self.all_listeners()
            .any(|it| it.protocol() != SecurityProtocol::Plaintext)
    }

    fn all_listeners(&self) -> impl Iterator<Item = &Arc<ListenerSecurity>> {
        self.listeners.iter().chain([&self.controller])
    }
}

/// The reason why a node is not ready, without the principal that it may quote from [`NodeSecurity::authorize_peer`].
pub fn without_principals(reason: &str) -> String {
    let mut parts = reason.split("User:");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.find(" lacks ").map_or("", |it| &part[it..]);
        shown += &match part.starts_with("ANONYMOUS") {
            true => format!("User:{part}"),
            false => format!("User:{HIDDEN}{rest}"),
        };
    }
    shown
}

/// Returns advice for a node whose principal lacks a permission.
pub fn advice_on_node_rights(principal: &str) -> &'static str {
    match principal {
        ANONYMOUS => {
            "use SASL or client certificates between nodes. Only a dedicated controller should have it in `super.users`: \
             on a broker, that gives every right to clients that do not authenticate"
        }
        _ => "add the principals of all nodes to `super.users`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dial_only_broker_cannot_be_told_to_ask_for_certificates() {
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let settings = |client_auth: &str| {
            let entries = [
                ("ssl.keystore.key", identity.signing_key.serialize_pem()),
                ("ssl.keystore.certificate.chain", identity.cert.pem()),
                ("ssl.truststore.certificates", identity.cert.pem()),
                ("ssl.client.auth", client_auth.to_owned()),
            ];
            BrokerSettings::from_static(entries.map(|(key, it)| (key.to_owned(), it)).into())
        };
        let (present, mut problems) = (settings("none"), Vec::new());
        let lookup = Arc::new(|_: &str, _| None);
        let controller = ListenerSecurity::load(
            &present,
            "SSL",
            None,
            lookup,
            Arc::default(),
            None,
            &mut problems,
        );
        assert_eq!(problems, []);
        let security = NodeSecurity {
            controller: Arc::new(controller),
            has_anonymous_peers: true,
            ..NodeSecurity::default()
        };
        assert_eq!(security.check(&present, &present, None), Ok(()));
        let error = security.check(&present, &settings("requested"), None);
        assert!(error.unwrap_err().0.contains("in the files of all nodes"));
    }
}
