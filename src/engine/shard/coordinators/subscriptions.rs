//! Matches subscription patterns outside of the state machine, whose events cannot yield.
//!
//! A heartbeat with a new pattern waits for its matches. A connection has one heartbeat in flight,
//! so a member's heartbeats stay in order.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::warn;

use super::patterns;
use crate::replica_manager::coordinators::Hosted;
use crate::replica_manager::coordinators::groups::{GroupCoordinators, Groups};
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::coordinators::Coordinators;
use crate::shard::messages::PartitionKey;
use ringmain_base::TimestampMs;
use ringmain_coordinator::consumer::records::Matches;
use ringmain_coordinator::consumer::{ConsumerGroup, TopicRights};
use ringmain_coordinator::machine::input::{Origin, Subscriber};
use ringmain_coordinator::messages::ConsumerHeartbeat;
use ringmain_coordinator::{Caller, GroupError, Request, Text};
use ringmain_io::executor;
use ringmain_protocol::pattern::{PatternError, Subject};
use ringmain_security::acl::{self, Authorizer, Operation, ResourceType};

/// How long a heartbeat waits for the refresh that it started. A later heartbeat picks up late results.
const REFRESH_WAIT_MAX: Duration = Duration::from_millis(100);

/// The sender of a heartbeat, on a node with an authorizer.
#[derive(Clone)]
pub struct Sender {
    pub authorizer: Arc<Authorizer>,
    pub principal: Text,
    pub address: IpAddr,
}

/// Hands a heartbeat to its coordinator, together with its sender. The reply goes to `from`.
#[derive(Clone)]
pub(crate) struct TakeHeartbeat {
    pub from: Caller,
    pub sender: Sender,
}

impl PartitionCall for TakeHeartbeat {
    /// The call never waits, and must not queue behind produces.
    const LANE: Lane = Lane::Marker;
    type Receiver = Coordinators;
    type Item = (PartitionKey, Box<ConsumerHeartbeat>);
    /// Whether the coordinator will reply.
    type Reply = bool;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, coordinators: &Rc<Coordinators>, items: Vec<Self::Item>) -> Replies<bool> {
        let (host, taken) = (&coordinators.groups, vec![true; items.len()]);
        for (key, heartbeat) in items {
            let rights = Some(host.rights_of(self.sender.clone()));
            match host.hosted(key).filter(|it| it.is_active()) {
                Some(hosted) => host.take_heartbeat(hosted, self.from, heartbeat, rights),
                None => host.take(key, self.from, Request::ConsumerHeartbeat(heartbeat)),
            }
        }
        Box::pin(async { taken })
    }

    fn stopping() -> bool {
        false
    }
}

impl GroupCoordinators {
    /// Handles a request for a group of the partition. The reply goes to the caller, however long it takes.
    pub fn take(&self, key: PartitionKey, from: Caller, request: Request) {
        match (request, self.hosted(key).filter(|it| it.is_active())) {
            (Request::ConsumerHeartbeat(heartbeat), Some(hosted)) => {
                self.take_heartbeat(hosted, from, heartbeat, None)
            }
            (request, _) => self.take_resolved(key, from, request, Origin::Client),
        }
    }

    /// Returns the sender's topic permissions, which use the current ACLs at each check.
    fn rights_of(&self, sender: Sender) -> TopicRights {
        let host = Rc::downgrade(&self.0);
        let holder = format!("{} {}", sender.address, sender.principal).into();
        let may_describe = move |topic: &str| {
            let Some(host) = host.upgrade() else {
                return false;
            };
            let caller = acl::Caller {
                principal: &sender.principal,
                address: sender.address,
            };
            let image = host.image.borrow();
            image.as_ref().is_some_and(|image| {
                let (authorizer, acls) = (&sender.authorizer, &image.security().acls);
                authorizer.allows(
                    acls,
                    caller,
                    Operation::Describe,
                    ResourceType::Topic,
                    topic,
                )
            })
        };
        TopicRights {
            holder,
            may_describe: Rc::new(may_describe),
        }
    }

    fn take_heartbeat(
        &self,
        hosted: Rc<Hosted<Groups>>,
        from: Caller,
        heartbeat: Box<ConsumerHeartbeat>,
        rights: Option<TopicRights>,
    ) {
        let origin = |matches| Origin::Member(Subscriber { matches, rights });
        let stale = hosted.begin_refresh(&heartbeat.membership.group);
        if stale.is_none() && hosted.new_pattern(&heartbeat).is_none() {
            let request = Request::ConsumerHeartbeat(heartbeat);
            return self.take_resolved(hosted.key(), from, request, origin(None));
        }
        let this = self.clone();
        executor::spawn_local(async move {
            if let Some(stale) = stale {
                let group = heartbeat.membership.group.clone();
                let mut refresh = executor::spawn_local(Rc::clone(&hosted).refresh(group, stale));
                if executor::timeout(REFRESH_WAIT_MAX, &mut refresh)
                    .await
                    .is_err()
                {
                    refresh.detach();
                }
            }
            let matches = match hosted.new_pattern(&heartbeat) {
                Some(pattern) => hosted.match_topics(pattern).await.ok(),
                None => None,
            };
            let request = Request::ConsumerHeartbeat(heartbeat);
            if hosted.is_active() {
                this.take_resolved(hosted.key(), from, request, origin(matches));
            } else {
                this.kind()
                    .reply(from, request.refuse(GroupError::NotCoordinator));
            }
        })
        .detach();
    }
}

impl Hosted<Groups> {
    fn new_pattern<'a>(&self, heartbeat: &'a ConsumerHeartbeat) -> Option<&'a Text> {
        let mut machine = self.machine.borrow_mut();
        heartbeat.new_pattern(
            machine
                .consumer_group(&heartbeat.membership.group)
                .as_deref(),
        )
    }

    fn begin_refresh(&self, group: &Text) -> Option<BTreeSet<Text>> {
        let mut machine = self.machine.borrow_mut();
        let version = machine.known_topics().version();
        machine
            .consumer_group(group)?
            .begin_refresh(TimestampMs::now(), version)
    }

    async fn refresh(self: Rc<Self>, id: Text, patterns: BTreeSet<Text>) {
        for pattern in patterns {
            if let Err(error) = self.refresh_pattern(&id, &pattern).await {
                // Topics have multiplied, or an earlier release accepted syntax that RE2/J lacks.
                warn!(group = ?id, ?pattern, %error,
                    "a subscription keeps its topics but finds no new ones; change its pattern");
            }
        }
        self.on_group(&id, |it| it.end_refresh(TimestampMs::now()));
    }

    /// Matches only the topics that have changed, if those are known.
    async fn refresh_pattern(&self, id: &Text, pattern: &Text) -> Result<(), PatternError> {
        let topics = self.machine.borrow().known_topics();
        let Some(version) = self.on_group(id, |it| it.matched_version(pattern)) else {
            return Ok(());
        };
        if let Some(changed) = version.and_then(|it| topics.changed_since(it, usize::MAX)) {
            let changed =
                patterns::filter(pattern, Subject::TopicName, changed, |name: &Text| name).await?;
            self.on_group(id, |it| {
                it.offer_changes(TimestampMs::now(), &*topics, pattern, &changed)
            });
        } else {
            let matches = self.match_topics(pattern).await?;
            self.on_group(id, |it| it.offer_matches(pattern, matches));
        }
        Ok(())
    }

    fn on_group<T>(&self, id: &Text, act: impl FnOnce(&mut ConsumerGroup) -> T) -> Option<T> {
        self.machine.borrow_mut().consumer_group(id).map(act)
    }

    async fn match_topics(&self, pattern: &str) -> Result<Matches, PatternError> {
        let topics = self.machine.borrow().known_topics();
        let names =
            patterns::filter(pattern, Subject::TopicName, topics.names(), |name| name).await?;
        Ok(Matches::new(names, topics.version(), TimestampMs::now()))
    }
}
