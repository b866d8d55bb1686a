//! Certificates in memory. Their keys are ECDSA with P-256.
#![expect(
    clippy::missing_panics_doc,
    reason = "only invalid parameters fail, which are a bug in the test"
)]

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams, date_time_ymd,
};

/// A certificate with its key, which can issue others.
pub type Issued = CertifiedIssuer<'static, KeyPair>;

/// Creates a key.
pub fn key_pair() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("the algorithm is built in")
}

/// Returns the parameters of a certificate for `localhost`, `127.0.0.1`, and this common name.
pub fn leaf(name: &str) -> CertificateParams {
    let hosts = ["localhost".into(), "127.0.0.1".into()];
    let mut params = CertificateParams::new(hosts).expect("the hosts are valid");
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Returns the parameters of [`leaf`] for a certificate that may issue others.
pub fn authority(name: &str) -> CertificateParams {
    let mut params = leaf(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Creates a certificate that is signed with its own new key.
pub fn self_signed(params: CertificateParams) -> Issued {
    CertifiedIssuer::self_signed(params, key_pair()).expect("the parameters are valid")
}

/// Creates a certificate for a new key.
pub fn issue(params: CertificateParams, issuer: &Issued) -> Issued {
    CertifiedIssuer::signed_by(params, key_pair(), issuer).expect("the parameters are valid")
}

/// Returns a list of revoked serial numbers. The list has expired, which does not matter.
pub fn revoke(issuer: &Issued, serials: &[u64]) -> CertificateRevocationList {
    let revoked = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2020, 2, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).expect("the issuer may sign lists")
}
