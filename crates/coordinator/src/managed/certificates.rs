//! Mutual TLS for the managed etcd. Each host derives the same CA from the cluster secret, and issues its own certificate.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};

/// What precedes the 32-byte seed in an Ed25519 private key (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// PEM texts.
pub(super) struct Certificates {
    /// One CA for each secret.
    pub authorities: String,
    /// The host's certificate, and its issuer's.
    pub chain: String,
    pub key: String,
}

/// The certificate names `host` and 127.0.0.1, and does not expire. The CA of each of `seeds` signs its issuer, so
/// two hosts trust each other as long as they share one secret.
pub(super) fn issue(seeds: &[Vec<u8>], host: &str) -> Result<Certificates, rcgen::Error> {
    let (key, issuer_key) = (KeyPair::generate()?, KeyPair::generate()?);
    let issuer = authority("Plimsoll etcd issuer");
    let mut node = CertificateParams::new([host, "127.0.0.1"].map(str::to_owned))?;
    node.distinguished_name = organization("Plimsoll etcd");
    node.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let mut chain = node.signed_by(&key, &Issuer::from_params(&issuer, &issuer_key))?.pem();
    let mut authorities = String::new();
    for seed in seeds {
        let root_key = KeyPair::try_from([&PKCS8_PREFIX[..], seed].concat().as_slice())?;
        let root = authority("Plimsoll etcd CA");
        authorities += &root.self_signed(&root_key)?.pem();
        chain += &issuer.signed_by(&issuer_key, &Issuer::new(root, root_key))?.pem();
    }
    Ok(Certificates { authorities, chain, key: key.serialize_pem() })
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = organization(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn organization(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, name);
    subject
}
