//! What nodes send to each other's controller listeners. Any message may be lost, late or repeated.

use serde::{Deserialize, Serialize};

use super::loads::LoadMessage;
use crate::controller::registration::{BrokerDefaults, RegistrationReply, RegistrationRequest};
use crate::controller::sessions::Heartbeat;
use crate::quorum;
use crate::reports::{Incarnation, IsrChange};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Message {
    Quorum(quorum::Message),
    /// For the cluster's active controller. Other nodes only record the damage and the log ends that a heartbeat
    /// reports.
    ToController {
        cluster_id: String,
        message: BrokerMessage,
    },
    RegistrationReply {
        to: Incarnation,
        reply: RegistrationReply,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum BrokerMessage {
    Register(Box<RegistrationRequest>),
    Heartbeat(Heartbeat),
    IsrChanges(Vec<IsrChange>),
    /// From a dedicated controller.
    RegisterController(Box<RegistrationRequest>),
    /// To a dedicated controller, before each registration request and heartbeat of a broker.
    Defaults(BrokerDefaults),
    /// Only once all nodes support the metadata level of automatic moves. Earlier releases cannot read it.
    Load(Box<LoadMessage>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::Overrides;
    use crate::reports::ClockReading;

    /// An empty report from a full disk.
    const REPORT: &[u8] = &[0, 0, 1, 0, 0, 0];

    fn file_in(message: &mut Message) -> &mut Option<Overrides> {
        let Message::ToController { message, .. } = message else {
            panic!("{message:?}");
        };
        match message {
            BrokerMessage::Register(it) | BrokerMessage::RegisterController(it) => &mut it.file,
            BrokerMessage::Heartbeat(it) => &mut it.file,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_message_of_the_quorum_is_that_of_release_0_5_0_and_then_the_clock() {
        // The sender, an echo, and no position.
        let released = [0, 7, 4, 1, b'h', 80, 1, 1, 1, b'c', 3, 0];
        let Ok(Message::Quorum(mut message)) = postcard::from_bytes(&released) else {
            panic!("not a message of the quorum");
        };
        let clock = Some(ClockReading {
            own_ms: 5,
            cluster_ms: Some(3),
        });
        assert_eq!(std::mem::replace(&mut message.clock, clock), None);
        let bytes = postcard::to_stdvec(&Message::Quorum(message)).unwrap();
        assert_eq!(bytes, [&released[..], &[1, 10, 1, 6]].concat());
        let read: Message = postcard::from_bytes(&bytes).unwrap();
        assert!(matches!(read, Message::Quorum(it) if it.clock == clock));
    }

    /// Release 0.4.0 ignores the bytes after a message.
    #[test]
    fn registrations_and_heartbeats_are_those_of_release_0_4_0_and_then_the_file() {
        // The node and its incarnation, the identity, and the fields from `controller` to `probed`.
        let identity = [1, b'd', 1, 10, 0, 1, b'h', 80, 0, 1, b'h', 81];
        let request = [&[4, 9][..], &identity, &[0, 1, 3, 1, 10, 0], REPORT].concat();
        let heartbeat = [&[4, 10, 7, 12, 0][..], REPORT].concat();
        for (kind, body) in [(0, &request), (1, &heartbeat), (3, &request)] {
            let released = [&[1, 1, b'c', kind][..], &body[..]].concat();
            let mut message: Message = postcard::from_bytes(&released).unwrap();
            let file = Some(Overrides::from([("k".to_owned(), "v".to_owned())]));
            assert_eq!(std::mem::replace(file_in(&mut message), file.clone()), None);
            let bytes = postcard::to_stdvec(&message).unwrap();
            assert_eq!(bytes, [&released[..], &[1, 1, 1, b'k', 1, b'v']].concat());
            let mut read: Message = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(*file_in(&mut read), file);
        }
    }
}
