//! Groups for the key exchange.
use aws_lc_rs::agreement::{ECDH_P521, PrivateKey, PublicKey, UnparsedPublicKey, agree};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1MLKEM768, SECP384R1MLKEM1024};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// Groups that Go supports and `rustls` does not by default. They are used only if the other side has no other.
///
/// Source: Go 1.26 crypto/tls/defaults.go `defaultCurvePreferences`.
pub(crate) fn further_groups() -> [&'static dyn SupportedKxGroup; 3] {
    [SECP256R1MLKEM768, SECP384R1MLKEM1024, &P521]
}

/// Ephemeral ECDH on P-521.
#[derive(Debug)]
struct P521;

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private =
            PrivateKey::generate(&ECDH_P521).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = private.compute_public_key();
        let public = public.map_err(|_| Error::FailedToGetRandomBytes)?;
        Ok(Box::new(P521Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521Exchange {
    private: PrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for P521Exchange {
    /// Computes the shared secret from the other side's public key `point`.
    fn complete(self: Box<Self>, point: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = || Error::from(PeerMisbehaved::InvalidKeyShare);
        // TLS allows only uncompressed points. `agree` accepts other forms too, and checks that the point is on the curve.
        if !point.starts_with(&[4]) {
            return Err(invalid());
        }
        let point = UnparsedPublicKey::new(&ECDH_P521, point);
        agree(&self.private, point, invalid(), |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_that_are_compressed_or_off_the_curve_are_rejected() {
        let good = P521.start().unwrap().pub_key().to_vec();
        let mut off_curve = good.clone();
        let compressed = [&[2], &good[1..67]].concat();
        off_curve[100] ^= 1;
        let complete = |point: &[u8]| P521.start().unwrap().complete(point);
        assert_eq!(complete(&good).unwrap().secret_bytes().len(), 66);
        for point in [&off_curve[..], &compressed, &[4], &[]] {
            assert!(complete(point).is_err());
        }
    }
}
