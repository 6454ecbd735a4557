//! StreamsGroupHeartbeat. A request is checked completely before anything is stored.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::assignor::{Thread, assign};
use super::layout::{Layout, first_names};
use super::messages::{Heartbeat, HeartbeatResponse, Refusal, Status, StatusCode, StreamsMember};
use super::state::offsets_bytes;
use super::topology::Topology;
use super::{StreamsGroup, StreamsProtocol, StreamsRecord, StreamsSettings, TaskKey, Tasks};
use crate::group::EventContext;
use crate::membership::assignment::KEY_BYTES;
use crate::membership::heartbeat::Sender;
use crate::membership::reconcile::Current;
use crate::membership::state::{MEMBER_OVERHEAD_BYTES, OWNED_BYTES};
use crate::membership::topics::{InputHash, TopicWatch};
use crate::membership::{MemberMetadata, Topics};
use crate::notices::RebalanceReason;
use crate::{GroupError, MemoryBudget, Text};
use ringmain_base::limits::{
    GROUP_RECORD_BYTES_MAX, GROUP_TEXT_BYTES_MAX, SUBTOPOLOGY_ID_BYTES_MAX,
};

impl StreamsGroup {
    pub(crate) fn handle_heartbeat(
        &mut self,
        context: &mut EventContext<'_>,
        (topics, budget): (&dyn Topics, &MemoryBudget),
        request: &Heartbeat,
        assignment_interval: Duration,
    ) -> Result<HeartbeatResponse, Refusal> {
        let (membership, settings) = (&request.membership, &context.settings.streams);
        let id = &membership.member;
        if id.len() > GROUP_TEXT_BYTES_MAX {
            return Err(GroupError::TooLong.into());
        }
        if membership.leaves() {
            // As in Kafka, a member that has been removed already can still ask for it.
            self.note_shutdown(request);
            self.leave(context, membership)?;
            return Ok(HeartbeatResponse {
                epoch: membership.generation,
                acceptable_recovery_lag: -1,
                ..HeartbeatResponse::default()
            });
        }
        let sender = self.identify(context.settings, membership, request.owned.as_ref())?;
        let metadata = match sender.is_restarted() {
            true => request.applied_to(&StreamsMember::default()),
            false => request.applied_to(&sender.known.metadata),
        };
        self.follow_topics(topics);
        let first_topology = self.check(topics, budget, request, &metadata)?;

        if let Some(topology) = first_topology {
            self.store(context, StreamsRecord::Shared(Some(topology)));
            self.follow_topics(topics);
        }
        if self.members.is_empty() && settings.initial_rebalance_delay_ms > 0 {
            self.state.is_delayed = true;
            context.set_join_timer(settings.initial_rebalance_delay_ms);
        }
        self.update(context, &sender, metadata);
        let offsets = [
            request.task_offsets.as_ref(),
            request.task_end_offsets.as_ref(),
        ];
        self.state.report_offsets(id, offsets);
        self.note_shutdown(request);
        if !self.state.is_delayed && self.is_assignment_due(context.now, assignment_interval) {
            self.choose_targets(context, budget);
        }
        let (former, next) = (&sender.known.current, self.step(context, &sender, request));
        context.set_session_timer(id, settings.session_timeout_ms);
        let has_changed = next.assigned != former.assigned;
        let has_endpoint = self
            .members
            .get(id)
            .is_some_and(|it| it.metadata.endpoint.is_some());
        if has_endpoint && (has_changed || membership.joins()) {
            self.state.endpoints.invalidate();
        }
        let (endpoints_epoch, endpoints) =
            self.endpoints_for(id, request.endpoints_epoch, membership.joins());
        let includes_tasks = has_changed
            || membership.joins()
            || membership.generation != former.epoch
            // The member may have missed a response that did not change its epoch.
            || request.owned.as_ref().is_some_and(|it| *it != next.assigned);
        Ok(HeartbeatResponse {
            epoch: next.epoch,
            interval_ms: settings.heartbeat_interval_ms,
            task_offset_interval_ms: settings.task_offset_interval_ms,
            acceptable_recovery_lag: settings.acceptable_recovery_lag,
            statuses: self.statuses(settings, id),
            tasks: includes_tasks.then(|| next.assigned.clone()),
            endpoints_epoch,
            endpoints,
            missing_topics: match &self.state.layout {
                Some((Layout::NotReady { missing, .. }, _)) => Arc::clone(missing),
                _ => Arc::default(),
            },
        })
    }

    fn note_shutdown(&mut self, request: &Heartbeat) {
        if request.requests_shutdown && !self.members.is_empty() {
            (self.state.shutdown_by).get_or_insert_with(|| {
                // Clients cannot read a status that is as long as the longest id.
                let id = request.membership.member.chars().take(255);
                String::from_iter(id).into()
            });
        }
    }

    /// Returns the request's topology if the group has none yet.
    fn check(
        &self,
        topics: &dyn Topics,
        budget: &MemoryBudget,
        request: &Heartbeat,
        metadata: &StreamsMember,
    ) -> Result<Option<Arc<Topology>>, Refusal> {
        let id = &request.membership.member;
        if metadata.texts().any(|it| it.len() > GROUP_TEXT_BYTES_MAX) {
            return Err(GroupError::TooLong.into());
        }
        let offsets = request.task_offsets.iter().chain(&request.task_end_offsets);
        let mut bytes = MEMBER_OVERHEAD_BYTES
            + metadata.bytes()
            + offsets.map(|it| offsets_bytes(it)).sum::<usize>();
        let first = match (&self.state.topology, &request.topology) {
            (None, None) => return Err(GroupError::UnknownMember.into()),
            (None, Some(first)) => {
                let layout = layout_of(first, topics)
                    .map_err(|it| Refusal(GroupError::InvalidTopology, it))?;
                let tasks: i32 = layout.task_counts().iter().sum();
                bytes += first.bytes() + OWNED_BYTES * tasks.unsigned_abs() as usize;
                Some(Arc::clone(first))
            }
            // Responses name the group's topics, and only the sent ones were authorized.
            (Some(own), Some(sent))
                if sent != own
                    && (sent.epoch >= own.epoch || !own.topics().is_subset(&sent.topics())) =>
            {
                let message = "The topology differs from the group's, which cannot change. To keep the offsets, stop the application, run it once with group.protocol=classic, stop it, and switch back. Or use another application.id.";
                return Err(Refusal(GroupError::InvalidRequest, message.to_owned()));
            }
            (Some(own), _) => {
                request
                    .owned
                    .iter()
                    .try_for_each(|it| self.check_tasks(own, it))?;
                None
            }
        };
        if bytes > GROUP_RECORD_BYTES_MAX {
            return Err(GroupError::GroupTooLarge.into());
        }
        let known_bytes = self.member_bytes(id) + self.state.offsets_bytes_of(id);
        match budget.has_capacity(bytes.saturating_sub(known_bytes)) {
            true => Ok(first),
            false => Err(GroupError::NotAvailable.into()),
        }
    }

    fn check_tasks(&self, topology: &Topology, owned: &Tasks) -> Result<(), Refusal> {
        let Some((Layout::Ready { task_counts, .. }, _)) = &self.state.layout else {
            return Ok(());
        };
        for (key, indexes) in owned.by_key() {
            let (id, count) = (&key.subtopology, topology.position(&key.subtopology));
            let count = count
                .and_then(|it| task_counts.get(it))
                .copied()
                .unwrap_or(0);
            if let Some(index) = indexes.iter().find(|it| !(0..count).contains(*it)) {
                let message =
                    format!("The member reports the task {id}_{index}, which the topology lacks.");
                return Err(Refusal(GroupError::InvalidRequest, message));
            }
        }
        Ok(())
    }

    /// Derives the layout again if one of the topology's topics has changed.
    pub(crate) fn follow_topics(&mut self, topics: &dyn Topics) {
        let state = &mut self.state;
        let Some(topology) = &state.topology else {
            return;
        };
        if !state.watch.take_change(topics, state.watch.names.len()) {
            return;
        }
        state.watch = TopicWatch::new(topics, topology.topics().into_iter().cloned().collect());
        // A stored topology has become invalid only through its topics, so members wait for those to change.
        let layout = layout_of(topology, topics)
            .unwrap_or_else(|it| Layout::blocked(StatusCode::IncorrectlyPartitionedTopics, it, []));
        let hash = state.watch.hash(topics);
        if state.layout.as_ref().is_some_and(|it| it.0 != layout) {
            state.endpoints.invalidate();
        }
        state.layout = Some((layout, hash));
    }

    /// Stores the member, and raises the group epoch if the assignor's input has changed.
    fn update(
        &mut self,
        context: &mut EventContext<'_>,
        sender: &Sender<'_, StreamsProtocol>,
        new: StreamsMember,
    ) {
        let old = &*sender.known.metadata;
        // A static member can restart under another client id or address without a rebalance.
        let has_changed = match new.instance {
            None => *old != new,
            Some(_) => {
                (old.topology_epoch, &old.rack, &old.tags, &old.process)
                    != (new.topology_epoch, &new.rack, &new.tags, &new.process)
            }
        };
        self.store_member(context, sender, new);
        let hash = self.state.layout.as_ref().map(|it| it.1);
        let hash = hash.map_or(0, |it| with_settings(it, &context.settings.streams));
        let (reason, member) = match sender.former {
            None => (RebalanceReason::MemberJoined, Some(sender.id)),
            Some(_) if has_changed => (RebalanceReason::SubscriptionChanged, Some(sender.id)),
            Some(_) if hash != self.epoch.topics_hash => (RebalanceReason::TopicsChanged, None),
            Some(_) => return,
        };
        self.epoch.topics_hash = hash;
        self.next_epoch(context, reason, member);
    }

    /// Ends the initial rebalance delay.
    pub(crate) fn end_delay(&mut self, context: &mut EventContext<'_>, budget: &MemoryBudget) {
        if std::mem::take(&mut self.state.is_delayed) && self.awaits_assignment() {
            self.choose_targets(context, budget);
        }
    }

    /// The most memory that the tasks need which the current assignment lacks.
    fn growth_bytes(&self, standbys: usize) -> usize {
        let (Some(topology), Some((layout, _))) = (&self.state.topology, &self.state.layout) else {
            return 0;
        };
        let copies = self.state.processes.len().min(standbys.saturating_add(1));
        let parts = topology.subtopologies().iter().zip(layout.task_counts());
        let tasks = parts.map(|(part, count)| {
            count.unsigned_abs() as usize
                * if part.changelogs.is_empty() {
                    1
                } else {
                    copies
                }
        });
        let assigned = self.members.values().map(|it| it.target.len()).sum();
        let added = tasks.sum::<usize>().saturating_sub(assigned);
        let keys = added.min(2 * self.members.len() * topology.subtopologies().len());
        // A member holds each task in its target and in its assignment.
        OWNED_BYTES * added
            + 2 * (size_of::<i32>() * added + (KEY_BYTES + SUBTOPOLOGY_ID_BYTES_MAX) * keys)
    }

    fn choose_targets(&mut self, context: &mut EventContext<'_>, budget: &MemoryBudget) {
        let standbys = usize::try_from(context.settings.streams.standbys).unwrap_or(0);
        self.state.lacks_memory = !budget.has_capacity(self.growth_bytes(standbys));
        if self.state.lacks_memory {
            return;
        }
        let threads = self.members.iter().map(|(id, member)| Thread {
            process: &member.metadata.process,
            former: &member.target,
            offsets: self.state.task_offsets.get(id).map_or(&[], |[own, _]| own),
        });
        let threads = Vec::from_iter(threads);
        let targets = match (&self.state.topology, &self.state.layout) {
            (Some(topology), Some((layout, _))) => {
                assign(topology, layout.task_counts(), &threads, standbys)
            }
            _ => vec![Tasks::default(); threads.len()],
        };
        self.store_targets(context, targets);
    }

    /// Reconciles the member, without the tasks that another member of its process still has.
    fn step(
        &mut self,
        context: &mut EventContext<'_>,
        sender: &Sender<'_, StreamsProtocol>,
        request: &Heartbeat,
    ) -> Rc<Current<TaskKey>> {
        let member = self.members.get(sender.id).cloned().unwrap_or_default();
        let in_process = OnceCell::<HashSet<(Text, i32)>>::new();
        self.reconcile(
            context,
            sender,
            &member.target,
            request.owned.as_ref(),
            |group, key, index| {
                let taken = in_process.get_or_init(|| {
                    let ids = group
                        .state
                        .processes
                        .get(&member.metadata.process)
                        .into_iter()
                        .flatten();
                    let others = ids
                        .filter(|it| *it != sender.id)
                        .filter_map(|it| group.members.get(it));
                    let held = others.flat_map(|it| it.current.held());
                    held.map(|(key, index)| (key.subtopology, index)).collect()
                });
                !taken.contains(&(key.subtopology.clone(), index))
            },
        )
    }

    fn statuses(&self, settings: &StreamsSettings, id: &Text) -> Vec<Status> {
        let (state, mut all) = (&self.state, Vec::new());
        let mut add = |code, detail| all.push(Status { code, detail });
        let member = self.members.get(id).map(|it| &it.metadata);
        if let Some((member, topology)) = member.zip(state.topology.as_ref())
            && member.topology_epoch < topology.epoch
        {
            let (own, newest) = (member.topology_epoch, topology.epoch);
            add(
                StatusCode::StaleTopology,
                format!("This member has topology epoch {own}, and the group {newest}."),
            );
        }
        if self.awaits_assignment() {
            let setting = match (state.is_delayed, state.lacks_memory) {
                (true, _) => "streams.initial.rebalance.delay.ms",
                (_, true) => {
                    "free memory in the coordinator. Delete unused groups, or give the broker more memory"
                }
                _ => "streams.assignment.interval.ms",
            };
            add(
                StatusCode::AssignmentDelayed,
                format!("The next assignment waits for {setting}."),
            );
        }
        if let Some((Layout::NotReady { status, .. }, _)) = &state.layout {
            add(status.code, status.detail.clone());
        }
        if let Some(id) = &state.shutdown_by {
            add(
                StatusCode::ShutdownApplication,
                format!("Member {id} has failed, and asks the whole application to shut down."),
            );
        }
        let is_missing =
            |tag: &&String| member.is_some_and(|it| it.tags.iter().all(|it| *it.0 != **tag));
        let missing = first_names(settings.required_tags.iter().filter(is_missing));
        if !missing.is_empty() {
            add(
                StatusCode::MissingClientTags,
                format!(
                    "The group requires these client tags, so set client.tag.NAME for them: {missing}"
                ),
            );
        }
        all
    }
}

fn layout_of(topology: &Topology, topics: &dyn Topics) -> Result<Layout, String> {
    Layout::of(topology, &|name| {
        topics.find(name).map(|it| it.partition_count)
    })
}

fn with_settings(mut hash: InputHash, settings: &StreamsSettings) -> i64 {
    hash.add(&settings.standbys.to_be_bytes());
    (settings.required_tags.iter()).for_each(|it| hash.add(it.as_bytes()));
    hash.value()
}

impl Heartbeat {
    /// Returns the member's metadata after this request.
    fn applied_to(&self, known: &StreamsMember) -> StreamsMember {
        let known_endpoint = known.endpoint.as_ref().filter(|_| !self.membership.joins());
        StreamsMember {
            instance: (self
                .membership
                .instance
                .as_ref()
                .or(known.instance.as_ref()))
            .cloned(),
            rack: self.rack.as_ref().or(known.rack.as_ref()).cloned(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self
                .rebalance_timeout_ms
                .unwrap_or(known.rebalance_timeout_ms),
            topology_epoch: self
                .topology
                .as_ref()
                .map_or(known.topology_epoch, |it| it.epoch),
            process: self.process.as_ref().unwrap_or(&known.process).clone(),
            endpoint: self.endpoint.as_ref().or(known_endpoint).cloned(),
            tags: self.tags.as_ref().unwrap_or(&known.tags).clone(),
        }
    }
}
