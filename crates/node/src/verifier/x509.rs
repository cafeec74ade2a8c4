//! What OpenSSL accepts and the web's rules do not. The servers' manuals make such certificates: X.509 version 1,
//! self-signed as its own CA, and with the host only in the common name. [pure]

use std::net::IpAddr;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::der::{Decode, Encode, Reader, SliceReader};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
};
use x509_cert::{Certificate, Version};

use super::algorithms;

/// Bounds the work that a server can cause.
const INTERMEDIATES_MAX: usize = 8;

fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)
}

fn extension<'a, T: Decode<'a> + AssociatedOid>(
    certificate: &'a Certificate,
) -> Result<Option<T>, CertificateError> {
    let found = certificate.tbs_certificate().get_extension::<T>();
    Ok(found.map_err(|_| CertificateError::BadEncoding)?.map(|(_, value)| value))
}

fn is_version_1(certificate: &Certificate) -> bool {
    certificate.tbs_certificate().version() == Version::V1
}

/// Whether webpki refuses it as a server's certificate for its form alone.
pub(super) fn is_version_1_or_ca(der: &[u8]) -> bool {
    parse(der).is_ok_and(|certificate| {
        is_version_1(&certificate)
            || matches!(extension(&certificate), Ok(Some(BasicConstraints { ca: true, .. })))
    })
}

/// Succeeds if `leaf` is one of the `roots`, or is signed by one, directly or through `intermediates`.
pub(super) fn verify_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut current: &[u8] = leaf;
    for below in 0..=INTERMEDIATES_MAX {
        let certificate = parse(current)?;
        check_alone(&certificate, now)?;
        if roots.iter().any(|root| **root == *current) {
            return Ok(());
        }
        let candidates = roots.iter().map(|root| (&**root, true));
        let sent = intermediates.iter().take(INTERMEDIATES_MAX).map(|one| (&**one, false));
        let issuer = candidates.chain(sent).find(|(der, is_root)| {
            parse(der).is_ok_and(|issuer| {
                issuer.tbs_certificate().subject() == certificate.tbs_certificate().issuer()
                    && check_alone(&issuer, now).is_ok()
                    && may_sign(&issuer, *is_root, below)
                    && has_signed(&issuer, current, &certificate).unwrap_or(false)
            })
        });
        current = issuer.ok_or(CertificateError::UnknownIssuer)?.0;
    }
    Err(CertificateError::UnknownIssuer)
}

/// Name constraints are not evaluated here, so a chain that has them is refused.
fn check_alone(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let (content, now) = (certificate.tbs_certificate(), now.as_secs());
    let known = [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID, SubjectAltName::OID];
    let mut extensions = content.extensions().into_iter().flatten();
    if now < content.validity().not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet)
    } else if now > content.validity().not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired)
    } else if extensions.any(|one| {
        one.extn_id == NameConstraints::OID || one.critical && !known.contains(&one.extn_id)
    }) {
        Err(CertificateError::UnhandledCriticalExtension)
    } else if extension::<ExtendedKeyUsage>(certificate)?
        .is_some_and(|usages| !usages.0.contains(&ID_KP_SERVER_AUTH))
    {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}

/// `below` is the number of CAs between it and the server's certificate.
fn may_sign(issuer: &Certificate, is_root: bool, below: usize) -> bool {
    let is_ca = match extension(issuer) {
        Ok(Some(BasicConstraints { ca, path_len_constraint })) => {
            ca && path_len_constraint.is_none_or(|most| below <= most.into())
        }
        _ => is_root && is_version_1(issuer),
    };
    is_ca
        && extension::<KeyUsage>(issuer)
            .is_ok_and(|usage| usage.is_none_or(|it| it.key_cert_sign()))
}

fn has_signed(issuer: &Certificate, der: &[u8], certificate: &Certificate) -> Option<bool> {
    // The bytes as they were signed. Encoding them again could give others.
    let signed = SliceReader::new(AnyRef::from_der(der).ok()?.value()).ok()?.tlv_bytes().ok()?;
    let id = content_of(certificate.signature_algorithm())?;
    let named = algorithms().all.iter().filter(|one| *one.signature_alg_id() == *id);
    is_signed_by(issuer, named, signed, certificate.signature().as_bytes()?)
}

fn is_signed_by<'a>(
    signer: &Certificate,
    candidates: impl IntoIterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let key = signer.tbs_certificate().subject_public_key_info();
    let (id, key) = (content_of(&key.algorithm)?, key.subject_public_key.as_bytes()?);
    let mut fitting = candidates.into_iter().filter(|one| *one.public_key_alg_id() == *id);
    Some(fitting.any(|one| one.verify_signature(key, message, signature).is_ok()))
}

/// Its encoding without the tag and the length, as rustls names algorithms.
fn content_of(value: &impl Encode) -> Option<Vec<u8>> {
    Some(AnyRef::from_der(&value.to_der().ok()?).ok()?.value().to_vec())
}

pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let schemes = algorithms().mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let candidates = schemes.flat_map(|(_, all)| *all);
    match is_signed_by(&parse(certificate)?, candidates, message, signed.signature()) {
        Some(true) => Ok(HandshakeSignatureValid::assertion()),
        _ => Err(CertificateError::BadSignature.into()),
    }
}

pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = parse(certificate)?.tbs_certificate().subject_public_key_info().to_der();
    let key = key.map_err(|_| CertificateError::BadEncoding)?;
    verify_tls13_signature_with_raw_key(message, &key.into(), signed, &algorithms())
}

/// libpq's rule: the common name counts if there is no alternative name of the host's kind, DNS or IP.
/// A CA's name constraints were applied only to alternative names of that kind, so with them nothing else counts.
pub(super) fn verify_name<'a>(
    leaf: &[u8],
    mut authorities: impl Iterator<Item = &'a CertificateDer<'a>>,
    name: &ServerName<'_>,
) -> Result<(), CertificateError> {
    let (leaf, host) = (parse(leaf)?, name.to_str());
    let octets = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let (mut has_kind, mut is_named, mut is_named_loosely) = (false, false, false);
    for alternative in extension::<SubjectAltName>(&leaf)?.map(|all| all.0).unwrap_or_default() {
        match (alternative, &octets) {
            (GeneralName::DnsName(one), None) => {
                (has_kind, is_named) = (true, is_named || covers(one.as_str(), &host));
            }
            (GeneralName::IpAddress(one), Some(octets)) => {
                (has_kind, is_named) = (true, is_named || one.as_bytes() == octets);
            }
            (GeneralName::DnsName(one), Some(_)) => is_named_loosely |= one.as_str() == host,
            _ => {}
        }
    }
    if let Ok(Some(common)) = leaf.tbs_certificate().subject().common_name() {
        let common = common.value();
        let fits = if octets.is_some() { common == host } else { covers(&common, &host) };
        is_named_loosely |= fits && !has_kind;
    }
    let is_constrained = |der: &CertificateDer<'_>| {
        parse(der).is_ok_and(|one| !matches!(extension::<NameConstraints>(&one), Ok(None)))
    };
    match is_named || is_named_loosely && !authorities.any(is_constrained) {
        true => Ok(()),
        false => Err(CertificateError::NotValidForName),
    }
}

/// A leading `*.` stands for one label.
fn covers(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, own))) => domain.eq_ignore_ascii_case(own),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}
