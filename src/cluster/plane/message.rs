//! What nodes send to each other's controller listeners. Any message may be lost, late or repeated.

use serde::{Deserialize, Serialize};

use crate::controller::registration::{BrokerDefaults, RegistrationReply, RegistrationRequest};
use crate::controller::sessions::Heartbeat;
use crate::quorum;
use crate::reports::{Incarnation, IsrChange};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Message {
    Quorum(quorum::Message),
    /// For the active controller of that cluster. Its other nodes only note the damage and the log ends that a heartbeat reports.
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
    /// From a dedicated controller, and only to a node of peer protocol 3.
    RegisterController(Box<RegistrationRequest>),
    /// To a dedicated controller, before each registration request and heartbeat of a broker.
    Defaults(BrokerDefaults),
}
