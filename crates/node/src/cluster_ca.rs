//! The cluster's own CA. Every host derives its key from the cluster secret, and issues its own certificates. [pure]
//!
//! Nothing is stored, distributed or renewed: the certificates do not expire, and a new secret makes a new CA.

use p256::pkcs8::EncodePrivateKey;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use ring::digest;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use crate::config::ca_seeds::CaSeeds;

/// A certificate that could not be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the cluster's CA is derived from the cluster secret, which is not available")]
    NoSecret,
    /// One secret in 2^32.
    #[error("no CA key can be derived from this cluster secret; use another secret")]
    Key,
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// One root for each secret. The first issues, and each signs the one before it, so two hosts trust each other
/// as long as they share one secret.
pub struct ClusterCa {
    issuer: Issuer<'static, KeyPair>,
    roots: Vec<Certificate>,
    cross_signed: Vec<Certificate>,
}

/// A certificate chain and its key.
pub struct Issued {
    chain: Vec<Certificate>,
    key: KeyPair,
}

impl ClusterCa {
    pub fn derive(seeds: &CaSeeds) -> Result<ClusterCa, Error> {
        let (mut roots, mut cross_signed) = (Vec::new(), Vec::new());
        let mut issuer = None;
        for seed in seeds.0.iter().rev() {
            let key = p256::SecretKey::from_slice(seed).map_err(|_| Error::Key)?;
            let key = KeyPair::try_from(key.to_pkcs8_der().map_err(|_| Error::Key)?.as_bytes())?;
            roots.insert(0, root(&key).self_signed(&key)?);
            if let Some(next) = &issuer {
                cross_signed.insert(0, root(&key).signed_by(&key, next)?);
            }
            issuer = Some(Issuer::new(root(&key), key));
        }
        Ok(ClusterCa { issuer: issuer.ok_or(Error::NoSecret)?, roots, cross_signed })
    }

    /// The root certificates that a client must trust.
    pub fn roots(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.roots.iter().map(Certificate::der)
    }

    pub fn roots_pem(&self) -> String {
        self.roots.iter().map(Certificate::pem).collect()
    }

    /// For server and client authentication, under these host names or IP addresses.
    pub fn issue(&self, names: impl Into<Vec<String>>) -> Result<Issued, Error> {
        let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(names)?);
        params.distinguished_name = organization("Plimsoll");
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let mut chain = vec![params.signed_by(&key, &self.issuer)?];
        chain.extend(self.cross_signed.iter().cloned());
        Ok(Issued { chain, key })
    }
}

impl Issued {
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.iter().map(|certificate| certificate.der().clone()).collect()
    }

    pub fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.serialize_der().into())
    }

    pub fn chain_pem(&self) -> String {
        self.chain.iter().map(Certificate::pem).collect()
    }

    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }
}

fn root(key: &KeyPair) -> CertificateParams {
    // OpenSSL tells roots apart by name.
    let hash = digest::digest(&digest::SHA256, key.der_bytes());
    let id = hash.as_ref()[..4].iter().fold(0, |id, byte| id << 8 | u32::from(*byte));
    let mut params = CertificateParams::default();
    params.distinguished_name = organization(&format!("Plimsoll CA {id:08x}"));
    // Each host's copy has another signature, and Firefox refuses two certificates with one serial number.
    params.serial_number = Some(SerialNumber::from(rand::random::<u64>() | 1));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.use_authority_key_identifier_extension = true;
    params
}

/// Without a common name, which etcd refuses in a client's certificate.
fn organization(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, name);
    subject
}
