//! A certificate authority for one test, with its files in a temporary directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

pub struct Authority {
    directory: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub fn create() -> Self {
        let mut params = named("Test CA", Vec::new());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let this = Self {
            directory: tempfile::tempdir().unwrap(),
            issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
        };
        fs::write(this.truststore(), this.issuer.pem()).unwrap();
        this
    }

    /// For other files of the test, such as client properties.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A PEM file with the authority's certificate.
    pub fn truststore(&self) -> PathBuf {
        self.directory().join("ca.pem")
    }

    /// Writes `NAME.pem`: a key and a certificate for `CN=NAME`, valid for loopback and for `hosts`.
    pub fn keystore(&self, name: &str, hosts: &[&str]) -> PathBuf {
        let hosts = ["localhost", "127.0.0.1"].iter().chain(hosts);
        let params = named(name, hosts.map(|it| it.to_string()).collect());
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let path = self.directory().join(format!("{name}.pem"));
        fs::write(&path, key.serialize_pem() + &certificate.pem()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// A client that trusts this authority, and shows the certificate in `keystore`.
    #[allow(deprecated, reason = "the broker uses ring too")]
    pub fn client(
        &self,
        version: &'static SupportedProtocolVersion,
        keystore: Option<&Path>,
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder =
            ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots);
        Arc::new(match keystore {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let chain = vec![CertificateDer::from_pem_file(path).unwrap()];
                let key = PrivateKeyDer::from_pem_file(path).unwrap();
                builder.with_client_auth_cert(chain, key).unwrap()
            }
        })
    }
}

fn named(name: &str, hosts: Vec<String>) -> CertificateParams {
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}
