//! Selects the certificate digest for SCRAM channel binding (RFC 5929, `tls-server-end-point`).

/// The hash algorithm for a certificate's channel binding digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndPointHash {
    /// SHA-256, which also replaces MD5 and SHA-1.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

impl EndPointHash {
    /// Returns the hash of a DER certificate's signature algorithm. Returns `None` for an invalid
    /// certificate, or an algorithm without a defined hash such as Ed25519.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        hash(signature_algorithm(certificate)?)
    }
}

/// The DER tag of a sequence. The next constant is that of an object identifier.
const SEQUENCE: u8 = 0x30;
const IDENTIFIER: u8 = 0x06;

/// Returns the object identifier in `Certificate.signatureAlgorithm`, the second element of the
/// outer sequence. Also returns its parameters, where RSASSA-PSS names its hash.
fn signature_algorithm(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (body, _) = element(certificate, SEQUENCE)?;
    let (_, after_content) = element(body, SEQUENCE)?;
    let (algorithm, _) = element(after_content, SEQUENCE)?;
    element(algorithm, IDENTIFIER)
}

/// Returns the content of the first element, which must have `tag`, and the remaining input.
fn element(input: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (first, rest) = input.split_first()?;
    if *first != tag {
        return None;
    }
    let (length, rest) = rest.split_first()?;
    let (length, rest) = match length {
        0..=0x7F => (usize::from(*length), rest),
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(length & 0x7F))?;
            let length = bytes
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            (length, rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

fn hash((identifier, parameters): (&[u8], &[u8])) -> Option<EndPointHash> {
    /// `1.2.840.113549.1.1`: PKCS #1.
    const RSA: [u8; 8] = [0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 0x01, 0x01];
    /// `1.2.840.10045.4`: ECDSA.
    const ECDSA: [u8; 6] = [0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x04];
    /// `2.16.840.1.101.3.4.2`: the SHA-2 family.
    const SHA2: [u8; 8] = [0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
    if let Some(rest) = identifier.strip_prefix(&RSA) {
        return match rest {
            // md5, sha1, sha256 with RSA.
            [4 | 5 | 11] => Some(EndPointHash::Sha256),
            [12] => Some(EndPointHash::Sha384),
            [13] => Some(EndPointHash::Sha512),
            [10] => {
                let place = parameters
                    .windows(SHA2.len())
                    .position(|window| window == SHA2)?;
                match parameters.get(place + SHA2.len())? {
                    1 => Some(EndPointHash::Sha256),
                    2 => Some(EndPointHash::Sha384),
                    3 => Some(EndPointHash::Sha512),
                    _ => None,
                }
            }
            _ => None,
        };
    }
    match identifier.strip_prefix(&ECDSA)? {
        // SHA-1 is 1, and the SHA-2 family is under 3.
        [1] | [3, 2] => Some(EndPointHash::Sha256),
        [3, 3] => Some(EndPointHash::Sha384),
        [3, 4] => Some(EndPointHash::Sha512),
        _ => None,
    }
}
