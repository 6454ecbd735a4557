//! Lost records, and copies of the state.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::archive::{Snapshot, Target};

fn register(machine: &mut Machine, subject: &str, number: usize) -> i64 {
    let schema = json!({"type": "record", "name": "R", "doc": number.to_string(), "fields": []});
    let line = format!("POST /subjects/{subject}/versions");
    let registered = machine.send(&line, json!({"schema": schema.to_string()}));
    registered["id"].as_i64().unwrap()
}

#[test]
fn no_id_is_given_twice_however_often_the_end_of_the_log_is_lost() {
    for seed in 0..50 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (mut machine, mut counted, mut given) = (Machine::default(), 0, HashSet::new());
        for number in 0..30 {
            if random.random_bool(0.2) {
                let mut log = std::mem::take(&mut machine).log;
                log.truncate(random.random_range(0..=log.len()));
                log.into_iter().for_each(|it| drop(machine.append(it.1)));
            }
            for record in machine.state.skips(counted) {
                assert_eq!(machine.append(record), Applied::Done);
            }
            assert_eq!(machine.state.skips(counted), []);
            let subject = ["s", ":.a:s", ":.b:s"][random.random_range(0..3)];
            let id = register(&mut machine, subject, number);
            assert!(given.insert((subject, id)), "seed {seed}: {subject} {id}");
            counted = machine.state.used_ids().max(counted);
        }
    }
}

#[test]
fn a_copy_has_the_same_ids_and_size_whatever_was_deleted() {
    let mut machine = Machine::default();
    for (number, subject) in ["s", "s", ":.a:s", "gone"].into_iter().enumerate() {
        register(&mut machine, subject, number);
    }
    for level in ["NONE", "FULL_TRANSITIVE"] {
        machine.send("PUT /config/s", json!({"compatibility": level}));
    }
    machine.request_without_body("DELETE /subjects/gone");
    machine.request_without_body("DELETE /subjects/gone?permanent=true");
    let state = &machine.state;
    let batch = Snapshot::of(state).next_batch(state).unwrap();
    let mut target = Target::default();
    let missing = target.missing(&batch).unwrap();
    assert_eq!(missing.versions, 3);
    target.read(&missing.batch.unwrap()).unwrap();
    assert_eq!(target.missing(&batch).unwrap().batch, None);
    assert_eq!(
        (target.used_ids(), target.size_bytes()),
        (4, state.size_bytes())
    );
}
