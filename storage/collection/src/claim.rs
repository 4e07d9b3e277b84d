//! The claim that reserves a layer's directory for one job.

use holdfast_types::{ClusterId, Digest, Fault, JobId, LayerPath};

/// The job that writes a layer. The claim is a short text, stored once before any other object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The job's cluster.
    pub cluster: ClusterId,
    /// The job.
    pub job: JobId,
}

/// The first line of a claim.
const HEAD: &str = "holdfast-claim 1";

impl Claim {
    /// Encodes the claim for storage. The last line is the digest of the preceding lines.
    #[must_use]
    pub fn encode(&self) -> String {
        let text = format!("{HEAD}\ncluster {}\njob {}\n", self.cluster, self.job);
        let digest = Digest::of(text.as_bytes());
        format!("{text}digest {digest}\n")
    }

    /// Decodes a stored claim.
    ///
    /// # Errors
    /// `Corrupted` if the bytes are not a valid claim.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let parse = || {
            let mut lines = std::str::from_utf8(bytes).ok()?.lines();
            (lines.next()? == HEAD).then_some(())?;
            let claim = Self {
                cluster: lines.next()?.strip_prefix("cluster ")?.parse().ok()?,
                job: lines.next()?.strip_prefix("job ")?.parse().ok()?,
            };
            (claim.encode().as_bytes() == bytes).then_some(claim)
        };
        parse().ok_or_else(|| Fault::corrupted("a layer's claim is damaged"))
    }

    /// Builds the error for a layer that another job has claimed.
    pub(crate) fn taken_error(&self, path: &LayerPath) -> Fault {
        Fault::precondition(format!(
            "layer {path} is claimed by job {} of cluster {} (object {path}/{})",
            self.job,
            self.cluster,
            crate::layout::CLAIM
        ))
        .hint("two backups cannot share a directory: start the backup again with a later time")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_read_back_and_nothing_else_is() {
        let claim = Claim {
            cluster: ClusterId([9; 16]),
            job: JobId(77),
        };
        let bytes = claim.encode();
        assert_eq!(Claim::decode(bytes.as_bytes()).expect("legal"), claim);
        for damaged in [
            "",
            "holdfast-claim 2\n",
            &bytes[..bytes.len() - 1],
            &format!("{bytes}x"),
        ] {
            assert!(Claim::decode(damaged.as_bytes()).is_err(), "{damaged}");
        }
    }
}
