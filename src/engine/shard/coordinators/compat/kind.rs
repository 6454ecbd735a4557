//! The released `Kind`, with adapters to and from the live trait.

use std::borrow::Borrow;
use std::hash::Hash;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Coordinators, Groups, Hosted, Transactions, live};
use ringmain_base::{ProducerSession, TimestampMs};
use ringmain_cluster::MetadataImage;
use ringmain_coordinator::share::records::Encoded;
use ringmain_coordinator::{self as group, Text, transaction};
use ringmain_io::runtime::Runtime;
use ringmain_protocol::marker::EndMarker;

/// What sets one kind of coordinators apart from the others.
pub trait Kind: Sized + 'static {
    /// The topic that they live in; its name is Kafka's.
    const TOPIC: &'static str;
    /// The state machine of one partition.
    type Machine;
    type Event;
    type Record;
    /// What a decision gives out when its records are committed.
    type Output;
    type Timer: Clone + Eq + Hash + Ord;

    /// A machine that knows nothing yet but the image that the host has, if any.
    fn new_machine(&self, image: Option<&Arc<MetadataImage>>) -> Self::Machine;
    /// The decision's records are replayed before the next event.
    fn handle(machine: &mut Self::Machine, now: TimestampMs, event: Self::Event) -> Decided<Self>;
    fn replay(machine: &mut Self::Machine, record: &Self::Record);
    /// Key and value.
    fn encode(record: &Self::Record) -> (Bytes, Option<Bytes>);
    /// `None` for a record that is of no interest. `transaction` is whose batch it is in.
    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<Option<Self::Record>, String>;
    /// What is appended for a record that has been replayed. The machine may add what the record has no field for.
    fn encode_replayed(_: &Self::Machine, record: &Self::Record) -> (Bytes, Option<Bytes>) {
        Self::encode(record)
    }
    /// Replays what [`Kind::encode_replayed`] has made.
    fn load(
        machine: &mut Self::Machine,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<(), String> {
        if let Some(record) = Self::decode(key, value, transaction)? {
            Self::replay(machine, &record);
        }
        Ok(())
    }
    /// [`Kind::handle`], and the keys and values of replayed records that [`Kind::Record`] cannot express.
    fn decide(
        machine: &mut Self::Machine,
        now: TimestampMs,
        event: Self::Event,
    ) -> (Decided<Self>, Vec<Encoded>) {
        (
            Self::handle(machine, now, event),
            Self::take_encoded(machine),
        )
    }
    /// Those that [`Kind::handle`] has left out.
    #[deprecated(note = "use `decide`")]
    fn take_encoded(_: &mut Self::Machine) -> Vec<(Bytes, Option<Bytes>)> {
        Vec::new()
    }
    /// Those among the records that stand for `id`: see [`Kind::records_after`].
    fn encoded_of(_: &Self::Machine, _id: &Text) -> Vec<(Bytes, Option<Bytes>)> {
        Vec::new()
    }
    /// Before each event: the monotonic time since the load began.
    fn set_age(_: &mut Self::Machine, _: Duration) {}
    /// Whose transaction the record is a part of.
    fn transaction(_: &Self::Record) -> Option<ProducerSession> {
        None
    }
    /// Applies a marker of the log, as [`Kind::replay`] does records.
    fn end_transaction(_: &mut Self::Machine, _: &EndMarker) {}
    /// The records that stand for what comes after `id`, and its id.
    fn records_after(
        machine: &Self::Machine,
        id: Option<&Text>,
    ) -> Option<(Text, Vec<Self::Record>)>;
    /// How many groups or ids the machine knows.
    fn count(machine: &Self::Machine) -> usize;

    /// All records of the partition were replayed.
    fn loaded(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>);
    /// A timer that a decision set has run out.
    fn timeout(timer: Self::Timer) -> Self::Event;
    /// What a machine that knows something is told regularly.
    fn tick(&self) -> (Duration, Self::Event);
    /// With each of these events: what could not be done before.
    fn catch_up(_: &Coordinators<Self>, _: &Rc<Hosted<Self>>) {}
    /// Whether the output tells of nothing that a crash could undo, and need not wait.
    fn is_fleeting(output: &Self::Output) -> bool;
    fn deliver(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>, output: Self::Output);
    /// The machine has no place here any more: lets go of all who wait for it, and for `outputs`.
    fn abandon(&self, machine: &mut Self::Machine, outputs: Vec<Self::Output>);
    /// Something was handled.
    fn note_usage(host: &Coordinators<Self>);
}

/// What an event leads to.
pub struct Decided<K: Kind> {
    pub records: Vec<K::Record>,
    pub outputs: Vec<K::Output>,
    /// From now on; `None` cancels.
    pub timers: Vec<(K::Timer, Option<Duration>)>,
}

/// Implements the items that both traits have in common by those of `$kind` as `$source`.
macro_rules! forward_common {
    ($kind:ty, $source:path) => {
        const TOPIC: &'static str = <$kind as $source>::TOPIC;

        fn new_machine(&self, image: Option<&Arc<MetadataImage>>) -> Self::Machine {
            <$kind as $source>::new_machine(self.borrow(), image)
        }
        fn replay(machine: &mut Self::Machine, record: &Self::Record) {
            <$kind as $source>::replay(machine, record);
        }
        fn encode_replayed(machine: &Self::Machine, record: &Self::Record) -> Encoded {
            <$kind as $source>::encode_replayed(machine, record)
        }
        fn load(
            machine: &mut Self::Machine,
            key: &[u8],
            value: Option<&[u8]>,
            transaction: Option<ProducerSession>,
        ) -> Result<(), String> {
            <$kind as $source>::load(machine, key, value, transaction)
        }
        fn encoded_of(machine: &Self::Machine, id: &Text) -> Vec<Encoded> {
            <$kind as $source>::encoded_of(machine, id)
        }
        fn transaction(record: &Self::Record) -> Option<ProducerSession> {
            <$kind as $source>::transaction(record)
        }
        fn end_transaction(machine: &mut Self::Machine, marker: &EndMarker) {
            <$kind as $source>::end_transaction(machine, marker);
        }
        fn records_after(
            machine: &Self::Machine,
            id: Option<&Text>,
        ) -> Option<(Text, Vec<Self::Record>)> {
            <$kind as $source>::records_after(machine, id)
        }
        fn count(machine: &Self::Machine) -> usize {
            <$kind as $source>::count(machine)
        }
        fn timeout(timer: Self::Timer) -> Self::Event {
            <$kind as $source>::timeout(timer)
        }
        fn tick(&self) -> (Duration, Self::Event) {
            <$kind as $source>::tick(self.borrow())
        }
        fn is_fleeting(output: &Self::Output) -> bool {
            <$kind as $source>::is_fleeting(output)
        }
        fn abandon(&self, machine: &mut Self::Machine, outputs: Vec<Self::Output>) {
            <$kind as $source>::abandon(self.borrow(), machine, outputs);
        }
    };
}

/// Runs another crate's [`Kind`] on the live coordinators.
pub(super) struct Adapter<K>(pub K);

impl<K> Borrow<K> for Adapter<K> {
    fn borrow(&self) -> &K {
        &self.0
    }
}

impl<K: Kind> live::Kind for Adapter<K> {
    type Machine = K::Machine;
    type Event = K::Event;
    type Record = K::Record;
    type Output = K::Output;
    type Timer = K::Timer;

    forward_common!(K, Kind);

    fn decide(
        machine: &mut K::Machine,
        now: TimestampMs,
        age: Duration,
        event: K::Event,
    ) -> live::Decided<Self> {
        K::set_age(machine, age);
        let (decided, encoded) = K::decide(machine, now, event);
        live::Decided {
            records: decided.records,
            encoded,
            outputs: decided.outputs,
            timers: decided.timers,
        }
    }

    fn loaded<R: Runtime>(host: &live::Coordinators<Self, R>, hosted: &Rc<live::Hosted<Self>>) {
        K::loaded(&Coordinators::wrap(host), &Hosted::wrap(hosted));
    }

    fn catch_up<R: Runtime>(host: &live::Coordinators<Self, R>, hosted: &Rc<live::Hosted<Self>>) {
        K::catch_up(&Coordinators::wrap(host), &Hosted::wrap(hosted));
    }

    fn deliver<R: Runtime>(
        host: &live::Coordinators<Self, R>,
        hosted: &Rc<live::Hosted<Self>>,
        output: K::Output,
    ) {
        K::deliver(&Coordinators::wrap(host), &Hosted::wrap(hosted), output);
    }

    fn note_usage<R: Runtime>(host: &live::Coordinators<Self, R>) {
        K::note_usage(&Coordinators::wrap(host));
    }
}

/// The part of [`Kind`] that is the same for both built-in kinds.
macro_rules! forward_to_live {
    () => {
        forward_common!(Self, live::Kind);

        fn set_age(machine: &mut Self::Machine, age: Duration) {
            *machine.age_mut() = age;
        }
        fn decide(
            machine: &mut Self::Machine,
            now: TimestampMs,
            event: Self::Event,
        ) -> (Decided<Self>, Vec<Encoded>) {
            let age = *machine.age_mut();
            let live = <Self as live::Kind>::decide(machine, now, age, event);
            let decided = Decided {
                records: live.records,
                outputs: live.outputs,
                timers: live.timers,
            };
            (decided, live.encoded)
        }
        fn encode(record: &Self::Record) -> Encoded {
            record.encode()
        }
        fn loaded(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>) {
            if let Some(hosted) = hosted.live() {
                <Self as live::Kind>::loaded(host.live(), &hosted);
            }
        }
        fn catch_up(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>) {
            if let Some(hosted) = hosted.live() {
                <Self as live::Kind>::catch_up(host.live(), &hosted);
            }
        }
        fn deliver(host: &Coordinators<Self>, hosted: &Rc<Hosted<Self>>, output: Self::Output) {
            if let Some(hosted) = hosted.live() {
                <Self as live::Kind>::deliver(host.live(), &hosted, output);
            }
        }
        fn note_usage(host: &Coordinators<Self>) {
            <Self as live::Kind>::note_usage(host.live());
        }
    };
}

impl Kind for Groups {
    type Machine = group::GroupCoordinator;
    type Event = group::Event;
    type Record = group::Record;
    type Output = (group::Caller, group::Reply);
    type Timer = group::Timer;

    forward_to_live!();

    fn handle(machine: &mut Self::Machine, now: TimestampMs, event: Self::Event) -> Decided<Self> {
        let live = live::groups::decided(machine.handle(now, event));
        Decided {
            records: live.records,
            outputs: live.outputs,
            timers: live.timers,
        }
    }

    fn take_encoded(machine: &mut Self::Machine) -> Vec<Encoded> {
        machine.take_unreturned()
    }

    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerSession>,
    ) -> Result<Option<Self::Record>, String> {
        group::Record::decode(key, value, transaction).map_err(|error| error.to_string())
    }
}

impl Kind for Transactions {
    type Machine = transaction::TransactionCoordinator;
    type Event = transaction::Event;
    type Record = transaction::Record;
    type Output = transaction::messages::Output;
    /// A transactional id.
    type Timer = Text;

    forward_to_live!();

    fn handle(machine: &mut Self::Machine, now: TimestampMs, event: Self::Event) -> Decided<Self> {
        <Self as Kind>::decide(machine, now, event).0
    }

    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        _: Option<ProducerSession>,
    ) -> Result<Option<Self::Record>, String> {
        transaction::Record::decode(key, value).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests;
