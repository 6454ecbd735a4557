//! Whether the usage extensions of a certificate allow TLS. OpenSSL's own check differs from Java's: it refuses
//! anyExtendedKeyUsage, and accepts keys that may not sign. Each result completes a sentence about the certificate.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

use super::identity::Role;

/// Microsoft's and Netscape's Server Gated Cryptography, which Java takes for serverAuth.
const SERVER_GATED: [&str; 2] = ["1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1"];

pub(super) fn of_leaf(certificate: &X509Certificate<'_>, role: Role) -> Option<&'static str> {
    // Every supported key exchange is signed.
    let may_sign = certificate
        .key_usage()
        .is_ok_and(|it| it.is_none_or(|it| it.value.digital_signature()));
    if !may_sign {
        return Some("lacks the key usage digitalSignature");
    }
    let netscape =
        certificate
            .extensions()
            .iter()
            .find_map(|it| match (it.parsed_extension(), role) {
                (ParsedExtension::NSCertType(kind), Role::Server) if !kind.ssl_server() => {
                    Some("lacks the Netscape certificate type `server`")
                }
                (ParsedExtension::NSCertType(kind), Role::Client) if !kind.ssl_client() => {
                    Some("lacks the Netscape certificate type `client`")
                }
                _ => None,
            });
    of_issuer(certificate, role).or(netscape)
}

/// Unlike in Java, the extended key usage of an intermediate authority limits what it issues.
pub(super) fn of_issuer(certificate: &X509Certificate<'_>, role: Role) -> Option<&'static str> {
    let usage = match certificate.extended_key_usage() {
        Ok(usage) => usage?.value,
        Err(_) => return Some("has a malformed extended key usage"),
    };
    let is_gated = || {
        usage
            .other
            .iter()
            .any(|it| SERVER_GATED.contains(&&*it.to_id_string()))
    };
    match role {
        _ if usage.any => None,
        Role::Server if !usage.server_auth && !is_gated() => {
            Some("lacks the extended key usage serverAuth")
        }
        Role::Client if !usage.client_auth => Some("lacks the extended key usage clientAuth"),
        _ => None,
    }
}
