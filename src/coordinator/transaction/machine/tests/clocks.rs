//! Timeouts when coordinators' clocks differ, or a clock is set back. The transaction timeout is 10 s.

use super::*;

const DAY_MS: i64 = 86_400_000;

impl Scene {
    /// Advances time, and sends a tick.
    fn wait(&mut self, ms: i64) {
        self.now.0 += ms;
        self.machine.age += Duration::from_millis(ms as u64);
        self.handle(Event::Tick { earliest: self.now });
    }

    /// Returns the timers that the next coordinator sets.
    fn fail_over(&mut self) -> Vec<(Text, Option<u64>)> {
        self.machine = self.replayed(&self.budget);
        let timers = self.handle(Event::Loaded).timers;
        for record in self
            .machine
            .correct_start_times(self.now, Duration::ZERO)
            .records
        {
            self.machine.replay(&record);
            self.log.push(record);
        }
        timers
    }
}

#[test]
fn a_transaction_from_a_clock_that_was_ahead_has_its_timeout_once() {
    let mut scene = Scene::new();
    scene.now.0 += DAY_MS;
    scene.begun();
    scene.now.0 -= DAY_MS;
    for left_ms in [10_000, 6000, 2000] {
        assert_eq!(scene.fail_over(), [(Text::from(ID), Some(left_ms))]);
        scene.now.0 += 4000;
    }
    assert_eq!(scene.state(), "Ongoing");
    scene.handle(Event::Timeout(ID.into()));
    assert_eq!(scene.mark_all(), [(session(1, 1), Abort)]);
}

#[test]
fn the_timer_of_a_loaded_transaction_ends_with_it() {
    let mut scene = Scene::new();
    let producer = scene.begun();
    scene.fail_over();
    scene.send(end_1(producer, Commit));
    let marked = scene.handle(Event::Marked {
        transactional_id: ID.into(),
        producer,
        partitions: vec![partition(0), partition(1)],
    });
    assert_eq!(marked.timers, [(Text::from(ID), None)]);
}

#[test]
fn setting_the_clock_back_does_not_prolong_a_transaction() {
    for step_ms in [3000, DAY_MS] {
        let mut scene = Scene::new();
        scene.now.0 += DAY_MS;
        scene.wait(50_000);
        let producer = scene.begun();
        scene.wait(6000);
        scene.now.0 -= step_ms;
        scene.send(add(producer, &[2]));
        scene.wait(4000);
        assert_eq!(scene.state(), "Ongoing", "{step_ms}");
        scene.wait(1);
        assert_eq!(scene.state(), "PrepareAbort", "{step_ms}");
    }
}

#[test]
fn a_clock_that_was_ahead_does_not_keep_an_unused_id() {
    for is_failover in [true, false] {
        let mut scene = Scene::new();
        scene.now.0 += DAY_MS;
        scene.wait(50_000);
        scene.send(init(None, 1));
        scene.now.0 -= DAY_MS;
        if is_failover {
            scene.fail_over();
        }
        scene.wait(EXPIRATION_MS - 1);
        assert_eq!(scene.state(), "Empty");
        scene.wait(1);
        assert_eq!(scene.state(), "none");
    }
}

#[test]
fn the_age_of_an_event_applies_to_the_records_replayed_after_it() {
    let mut scene = Scene::new();
    let age = Duration::from_secs(7);
    scene.machine.decide(
        scene.now,
        age,
        Event::Tick {
            earliest: scene.now,
        },
    );
    scene.begun();
    assert_eq!(scene.machine.ids[ID].changed_at_age, age);
}

#[test]
fn a_step_forward_ends_neither_a_transaction_nor_an_id() {
    for state in ["Empty", "Ongoing"] {
        let mut scene = Scene::new();
        if state == "Empty" {
            scene.send(init(None, 1));
        } else {
            scene.begun();
        }
        let earliest = scene.now;
        scene.now.0 += 365 * DAY_MS;
        scene.handle(Event::Tick { earliest });
        assert_eq!(scene.state(), state);
    }
}
