//! Transaction markers for `__consumer_offsets` partitions.

use std::rc::Rc;

use super::groups::Groups;
use super::{Condition, Coordinators, Hosted, Kind};
use crate::partition::PartitionError;
use crate::replica_manager::hooks::ReplicaEvent;
use ringmain_base::TimestampMs;
use ringmain_io::local::OneshotReceiver;
use ringmain_protocol::marker::{EndMarker, MARKER_BYTES};
use ringmain_storage::log_manager::PartitionKey;

impl Coordinators<Groups> {
    /// Ends a transaction after all earlier decisions: its offsets take effect or are discarded. The returned future
    /// resolves when the marker is committed. Returns `None` if the partition has no coordinator on this core.
    pub fn end_transaction(
        &self,
        key: PartitionKey,
        marker: &EndMarker,
    ) -> Option<impl Future<Output = Result<(), PartitionError>> + use<>> {
        let hosted = self.0.hosted.borrow().get(&key).cloned()?;
        let appended = match hosted.condition.get() {
            Condition::Active => self.append_marker(&hosted, marker),
            Condition::Loading | Condition::Gone => Err(PartitionError::Loading),
        };
        Some(async move {
            // This fails if the log rejected the marker, or another coordinator has taken over.
            appended?.await.map_err(|_| PartitionError::Loading)
        })
    }

    fn append_marker(
        &self,
        hosted: &Rc<Hosted<Groups>>,
        marker: &EndMarker,
    ) -> Result<OneshotReceiver<()>, PartitionError> {
        self.append_outbox(hosted)?;
        let replica = self.0.replicas.get(hosted.key)?;
        let end = replica.place_marker(marker, TimestampMs::now())?;
        let event = ReplicaEvent::MarkerAppended(marker);
        self.0.replicas.observe(hosted.key, event);
        self.note_growth(hosted, MARKER_BYTES);
        let mut machine = hosted.machine.borrow_mut();
        Groups::end_transaction(&mut machine, marker);
        drop(machine);
        hosted.outbox.borrow_mut().end = end;
        Ok(self.expect_commit(hosted))
    }
}
