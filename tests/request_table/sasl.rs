//! SaslHandshake and SaslAuthenticate, with the mechanism PLAIN.

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::support::calls::text;
use super::support::wire::Wire;
use super::table::Table;

/// The password of all users in the authorization table.
pub const PASSWORD: &str = "table-secret";

fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

fn credentials(user: &str, password: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into())
}

pub fn log_in(wire: &mut Wire, user: &str) {
    assert_eq!(wire.call(1, &handshake("PLAIN")).error_code, 0);
    let response = wire.call(2, &credentials(user, PASSWORD));
    assert_eq!(response.error_code, 0, "{user} logs in");
}

pub fn ask_without_sasl(table: &mut Table) {
    table.ask("on a listener without SASL", .., |_, _| handshake("PLAIN"));
    table.ask("on a listener without SASL", .., |_, _| {
        credentials("admin", PASSWORD)
    });
}

/// Leaves the table without a usable connection.
pub fn ask(table: &mut Table) {
    table.ask("after the log-in", .., |_, _| {
        credentials("admin", PASSWORD)
    });
    for mechanism in ["PLAIN", "SCRAM-SHA-256", ""] {
        table.ask(&format!("the mechanism '{mechanism}'"), .., |table, _| {
            table.wire = table.broker().wire();
            handshake(mechanism)
        });
    }
    for (row, user, password) in [
        ("the right password", "admin", PASSWORD),
        ("a wrong password", "admin", "wrong"),
        ("an unknown user", "stranger", PASSWORD),
    ] {
        table.ask(row, .., |table, _| {
            table.wire = table.broker().wire();
            assert_eq!(table.wire.call(1, &handshake("PLAIN")).error_code, 0);
            credentials(user, password)
        });
    }
}
