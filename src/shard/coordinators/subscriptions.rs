//! Matches subscription patterns outside of the state machine, whose events cannot yield.
//!
//! A heartbeat with a new pattern waits for its matches. A connection has one heartbeat in flight,
//! so a member's heartbeats stay in order.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tracing::warn;

use super::groups::Groups;
use super::{Coordinators, Hosted};
use crate::base::TimestampMs;
use crate::coordinator::consumer::records::Matches;
use crate::coordinator::messages::ConsumerHeartbeat;
use crate::coordinator::{Caller, GroupError, Request, Text};
use crate::io::executor;
use crate::protocol::pattern::{PatternError, Subject};
use crate::shard::patterns;

/// How long a heartbeat waits for the refresh that it started. A later one takes up what is late.
const REFRESH_WAIT_MAX: Duration = Duration::from_millis(100);

impl Coordinators<Groups> {
    pub(super) fn take_heartbeat(
        &self,
        hosted: Rc<Hosted<Groups>>,
        from: Caller,
        heartbeat: Box<ConsumerHeartbeat>,
    ) {
        let stale = hosted.begin_refresh(&heartbeat.membership.group);
        if stale.is_none() && hosted.new_pattern(&heartbeat).is_none() {
            return self.take_resolved(hosted.key, from, Request::ConsumerHeartbeat(heartbeat));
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
            if let Some(pattern) = hosted.new_pattern(&heartbeat) {
                let matches = hosted.match_topics(pattern).await;
                hosted.machine.borrow_mut().set_new_matches(matches.ok());
            }
            let request = Request::ConsumerHeartbeat(heartbeat);
            if hosted.is_active() {
                this.take_resolved(hosted.key, from, request);
            } else {
                this.0
                    .router
                    .deliver(from, request.refuse(GroupError::NotCoordinator));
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
            let matches = self.match_topics(&pattern).await;
            let mut machine = self.machine.borrow_mut();
            let Some(group) = machine.consumer_group(&id) else {
                return;
            };
            match matches {
                Ok(matches) => group.offer_matches(&pattern, matches),
                // Topics have multiplied, or an earlier release accepted syntax that RE2/J lacks.
                Err(error) => warn!(group = ?id, ?pattern, %error,
                    "a subscription keeps its topics but finds no new ones; change its pattern"),
            }
        }
        if let Some(group) = self.machine.borrow_mut().consumer_group(&id) {
            group.end_refresh(TimestampMs::now());
        }
    }

    async fn match_topics(&self, pattern: &str) -> Result<Matches, PatternError> {
        let topics = self.machine.borrow().known_topics();
        let names =
            patterns::filter(pattern, Subject::TopicName, topics.names(), |name| name).await?;
        Ok(Matches::new(names, topics.version(), TimestampMs::now()))
    }
}
