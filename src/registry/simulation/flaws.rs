//! A scripted scenario for each planted flaw.

use super::*;

type Checked = Result<(), String>;

fn registration(subject: &str, size: u32) -> Request {
    let schema = json!({"type": "fixed", "name": "F", "size": size}).to_string();
    let body = json!({"schema": schema}).to_string();
    Request::new("POST", &format!("/subjects/{subject}/versions"), &body)
}

impl World {
    /// Node 0 makes the change, and serves its result.
    fn change(&mut self, request: &Request) -> Checked {
        self.catch_up(0);
        assert!(self.decide(0, request));
        self.deliver(0);
        self.catch_up(0);
        self.check_ids(0)
    }

    /// Deletes the subject `s0` permanently. Another change follows, because compaction leaves the last batch alone.
    fn delete_first_subject(&mut self) -> Checked {
        self.change(&Request::new("DELETE", "/subjects/s0", ""))?;
        self.change(&Request::new("DELETE", "/subjects/s0?permanent=true", ""))?;
        self.change(&Request::new("PUT", "/config/s2", r#"{"normalize":true}"#))
    }
}

#[track_caller]
fn assert_caught(flaw: Flaw, violation: &str, scenario: fn(&mut World) -> Checked) {
    assert_eq!(scenario(&mut World::new(0, None, 0.0)), Ok(()));
    let flawed = scenario(&mut World::new(0, Some(flaw), 0.0));
    let message = flawed.expect_err("the flaw goes unnoticed");
    assert!(message.contains(violation), "{message}");
}

#[test]
fn a_late_append_does_not_reuse_an_id() {
    assert_caught(Flaw::UnconditionalAppend, "id 1 of `` was", |world| {
        assert!(world.decide(1, &registration("s1", 2)));
        world.change(&registration("s0", 1))?;
        world.delete_first_subject()?;
        world.deliver(1);
        world.check_end()
    });
}

#[test]
fn a_deleted_id_is_not_reused_after_a_compaction_and_a_restart() {
    assert_caught(Flaw::NoRetiredIds, "id 1 of `` was", |world| {
        world.change(&registration("s0", 1))?;
        world.delete_first_subject()?;
        world.compact();
        world.nodes[0] = restarted();
        world.change(&registration("s1", 2))
    });
}

#[test]
fn a_deletion_also_removes_a_key_that_another_registry_has_spelled() {
    assert_caught(Flaw::OneSpelling, "node 0 has", |world| {
        let (state, request) = (&world.reference.state, registration("s0", 1));
        let outcome = api::respond(state, &request, &Unrestricted, &Unlimited);
        let records = outcome.into_iter().flat_map(|it| it.records);
        for mut record in records.filter(|it| !is_retired(it)) {
            record.author = Author::Other;
            respell(&mut record);
            world.append(vec![record]);
        }
        world.repair();
        world.delete_first_subject()?;
        world.check_end()
    });
}

#[test]
fn a_node_that_has_missed_a_tombstone_loads_the_log_again() {
    assert_caught(Flaw::NoReloadAfterGap, "node 2 has", |world| {
        world.change(&registration("s0", 1))?;
        world.catch_up(2);
        world.delete_first_subject()?;
        world.check_end()
    });
}
