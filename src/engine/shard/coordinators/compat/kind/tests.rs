use super::*;

/// A kind as another crate would write it. Each event becomes a record, and its output is the machine's age.
struct Journal;

#[derive(Default)]
struct Machine {
    records: Vec<u8>,
    age: Duration,
}

impl Kind for Journal {
    const TOPIC: &'static str = "journal";
    type Machine = Machine;
    type Event = u8;
    type Record = u8;
    type Output = Duration;
    type Timer = u8;

    fn new_machine(&self, _: Option<&Arc<MetadataImage>>) -> Machine {
        Machine::default()
    }
    fn set_age(machine: &mut Machine, age: Duration) {
        machine.age = age;
    }
    fn handle(machine: &mut Machine, _: TimestampMs, event: u8) -> Decided<Self> {
        Decided {
            records: vec![event],
            outputs: vec![machine.age],
            timers: vec![(event, None)],
        }
    }
    fn take_encoded(_: &mut Machine) -> Vec<Encoded> {
        vec![(Bytes::from("extra"), None)]
    }
    fn replay(machine: &mut Machine, record: &u8) {
        machine.records.push(*record);
    }
    fn encode(record: &u8) -> Encoded {
        (vec![*record].into(), None)
    }
    fn decode(
        key: &[u8],
        _: Option<&[u8]>,
        _: Option<ProducerSession>,
    ) -> Result<Option<u8>, String> {
        Ok(key.first().copied())
    }
    fn records_after(_: &Machine, _: Option<&Text>) -> Option<(Text, Vec<u8>)> {
        None
    }
    fn count(machine: &Machine) -> usize {
        machine.records.len()
    }
    fn loaded(_: &Coordinators<Self>, _: &Rc<Hosted<Self>>) {}
    fn timeout(timer: u8) -> u8 {
        timer
    }
    fn tick(&self) -> (Duration, u8) {
        (Duration::MAX, 0)
    }
    fn is_fleeting(_: &Duration) -> bool {
        false
    }
    fn deliver(_: &Coordinators<Self>, _: &Rc<Hosted<Self>>, _: Duration) {}
    fn abandon(&self, _: &mut Machine, _: Vec<Duration>) {}
    fn note_usage(_: &Coordinators<Self>) {}
}

#[test]
fn the_live_trait_reaches_the_released_methods_of_an_outside_kind() {
    use live::Kind as _;
    type Live = Adapter<Journal>;

    let (mut machine, age) = (Adapter(Journal).new_machine(None), Duration::from_secs(3));
    let decided = Live::decide(&mut machine, TimestampMs(0), age, 7);
    assert_eq!(decided.records, [7]);
    assert_eq!(decided.encoded, [(Bytes::from("extra"), None)]);
    assert_eq!(decided.outputs, [age]);
    assert_eq!(decided.timers, [(7, None)]);

    let (key, _) = Live::encode_replayed(&machine, &7);
    Live::load(&mut machine, &key, None, None).unwrap();
    Live::load(&mut machine, &[], None, None).unwrap();
    assert_eq!(machine.records, [7]);
}

#[test]
fn a_built_in_kind_keeps_the_age_that_was_set_before_an_event() {
    let settings = Rc::new(transaction::TransactionSettings {
        timeout_ms_max: 1,
        id_expiration_ms: 1,
        expiry_interval_ms: 1,
        patience_ms: 1,
    });
    let budget = group::MemoryBudget::new(1 << 20);
    let mut machine = transaction::TransactionCoordinator::new(settings, budget);
    let age = Duration::from_secs(3);
    Transactions::set_age(&mut machine, age);
    Transactions::handle(&mut machine, TimestampMs(0), transaction::Event::Tick);
    assert_eq!(*machine.age_mut(), age);
}

#[test]
fn a_coordinator_has_one_handle_while_it_is_loaded() {
    use ringmain_base::{PartitionKey, TopicId};

    struct Loaded(i32);
    impl super::super::AnyHosted for Loaded {
        fn key(&self) -> PartitionKey {
            PartitionKey {
                topic_id: TopicId::ZERO,
                partition: self.0,
            }
        }
        fn is_active(&self) -> bool {
            true
        }
    }
    let wrap = Hosted::<Journal>::wrap;
    let (first, second) = (Rc::new(Loaded(0)), Rc::new(Loaded(1)));
    let weak = Rc::downgrade(&wrap(&first));
    assert_eq!(wrap(&second).key().partition, 1);
    let handle = weak.upgrade().unwrap();
    assert!(Rc::ptr_eq(&handle, &wrap(&first)) && handle.is_active());

    drop(first);
    assert!(!handle.is_active());
    drop(handle);
    wrap(&Rc::new(Loaded(2)));
    assert!(weak.upgrade().is_none());
}
