//! Lends a session's [`MemberWatch`] to one fetch, and forwards its notifications however the fetch ends.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use crate::partition::consumers::share_member::MemberWatch;
use crate::partition::consumers::subscriptions::Slot;
use crate::partition::share::sessions::Session;
use crate::shard::Shard;
use crate::shard::share::calls::PassOn;
use ringmain_base::sync::lock;
use ringmain_coordinator::Text;
use ringmain_io::executor::{self, TimedOut};

pub(super) struct Watching<'a> {
    shard: &'a Rc<Shard>,
    group: &'a Text,
    session: &'a Session,
    /// `None` only during `drop`.
    watch: Option<MemberWatch>,
}

impl<'a> Watching<'a> {
    pub fn begin(shard: &'a Rc<Shard>, group: &'a Text, session: &'a Session) -> Self {
        let kept = lock(&session.watch).take();
        let mut watch = kept.unwrap_or_else(|| MemberWatch::new(session.partitions.len()));
        watch.begin_fetch();
        Self {
            shard,
            group,
            session,
            watch: Some(watch),
        }
    }

    pub async fn wait(&mut self, timeout: Duration) -> Result<(), TimedOut> {
        let refused = self.watch().take_refused();
        self.pass_on(&refused);
        let (shard, keys) = (self.shard, &self.session.partitions);
        let subscriber = self.watch().subscriber();
        (shard.wait_for_changes(subscriber, timeout, |slot| Some(keys[slot]))).await
    }

    pub fn watch(&mut self) -> &mut MemberWatch {
        self.watch.as_mut().expect("it is there until the drop")
    }

    fn pass_on(&self, notified: &BTreeSet<Slot>) {
        if !notified.is_empty() {
            let keys = notified.iter().map(|it| self.session.partitions[*it]);
            let (shard, keys) = (Rc::clone(self.shard), keys.collect());
            let call = PassOn(self.group.clone());
            executor::spawn_local(async move { drop(shard.mailbox().fan_out(call, keys).await) })
                .detach();
        }
    }
}

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        let notified = self.watch().end_fetch();
        *lock(&self.session.watch) = self.watch.take();
        self.pass_on(&notified);
    }
}
