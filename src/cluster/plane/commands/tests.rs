use super::*;
use crate::controller::{NewTopic, NewTopicResult};
use crate::store::BATCH_BYTES_MAX;
use crate::{BrokerImage, Defaults, MetadataRecord};
use ringmain_base::TopicId;

type Pending = flume::Receiver<Result<Vec<NewTopicResult>, ControllerError>>;

fn image() -> MetadataImage {
    let broker = BrokerImage {
        id: NodeId(1),
        host: "127.0.0.1".to_owned(),
        port: 9092,
        rack: None,
        fenced: false,
    };
    MetadataImage::empty("AAECAwQFBgcICQoLDA0ODw")
        .with(&[MetadataRecord::BrokerRegistered(broker)])
        .unwrap()
}

fn create(commands: &mut Commands, topic: NewTopic, validate_only: bool) -> Pending {
    let (reply, answer) = flume::bounded(1);
    commands.push(Request::CreateTopics {
        topics: vec![topic],
        validate_only,
        reply,
    });
    answer
}

/// Decides one batch on [`image`], and returns its entries.
fn propose(commands: &mut Commands, outcome: Outcome) -> Vec<MetadataEntry> {
    let mut context = ControllerContext::permissive(Defaults::default(), TopicId::random);
    let entries = commands.decide(&image(), Vec::new(), SharedReports::default(), &mut context);
    let entries = entries.unwrap().to_vec();
    commands.handle_outcome(outcome);
    entries
}

/// Applies and publishes one batch, and returns the number of its entries.
fn commit(commands: &mut Commands) -> usize {
    let entries = propose(commands, Outcome::Applied);
    commands.answer(&image().with_entries(&entries).unwrap());
    entries.len()
}

fn error_of(answer: &Pending) -> Option<ControllerErrorKind> {
    match answer.try_recv().unwrap() {
        Ok(results) => results[0].result.as_ref().err().map(|it| it.kind),
        Err(error) => Some(error.kind),
    }
}

#[test]
fn a_reply_comes_after_the_commit_and_the_publication() {
    let mut commands = Commands::default();
    let answer = create(&mut commands, NewTopic::with_defaults("t"), false);
    let entries = propose(&mut commands, Outcome::Applied);
    commands.answer(&image());
    assert!(answer.is_empty());
    commands.answer(&image().with_entries(&entries).unwrap());
    assert_eq!(error_of(&answer), None);
}

#[test]
fn commands_that_wait_together_share_a_batch_and_see_each_other() {
    let mut commands = Commands::default();
    let answers =
        ["t", "t", "u"].map(|name| create(&mut commands, NewTopic::with_defaults(name), false));
    assert_eq!(commit(&mut commands), 2);
    assert_eq!(
        answers.each_ref().map(error_of),
        [None, Some(ControllerErrorKind::TopicAlreadyExists), None]
    );
}

#[test]
fn what_changes_nothing_proposes_no_entry() {
    let mut commands = Commands::default();
    let answer = create(&mut commands, NewTopic::with_defaults("t"), true);
    assert_eq!(commit(&mut commands), 0);
    assert_eq!(error_of(&answer), None);
}

#[test]
fn a_refused_batch_is_an_error_to_all_its_clients_and_no_change() {
    let mut commands = Commands::default();
    let answers = [(); 2].map(|()| create(&mut commands, NewTopic::with_defaults("t"), false));
    propose(&mut commands, Outcome::Refused("the disk is full".into()));
    for answer in answers {
        let error = answer.try_recv().unwrap().unwrap_err();
        assert_eq!(error.kind, ControllerErrorKind::StorageError);
        assert!(error.message.contains("is full"), "{error}");
    }
    let again = create(&mut commands, NewTopic::with_defaults("t"), false);
    assert_eq!(commit(&mut commands), 1);
    assert_eq!(error_of(&again), None);
}

#[test]
#[ignore = "gate"]
fn a_change_too_large_for_one_batch_is_refused_alone() {
    let huge = NewTopic {
        configs: vec![("k".to_owned(), Some("v".repeat(BATCH_BYTES_MAX)))],
        ..NewTopic::with_defaults("huge")
    };
    let mut commands = Commands::default();
    let answers =
        [huge, NewTopic::with_defaults("small")].map(|it| create(&mut commands, it, false));
    assert_eq!(commit(&mut commands), 1);
    assert_eq!(
        answers.each_ref().map(error_of),
        [Some(ControllerErrorKind::PolicyViolation), None]
    );
}
