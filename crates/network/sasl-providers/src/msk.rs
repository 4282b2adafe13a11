//! Tokens for IAM access control of Amazon MSK.
//!
//! A token is a URL for the action `kafka-cluster:Connect`, presigned with AWS Signature Version 4, in
//! base64url. The signer of object_store cannot produce it, because it presigns only for S3.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use futures::future::BoxFuture;
use ottla_config::AwsIdentity;
use ottla_types::Clock;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{
    digest::{SHA256, digest},
    hmac::{self, HMAC_SHA256, Key},
};
use time::{Duration, OffsetDateTime};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The characters that a signed query encodes.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Signs tokens with the AWS credentials of this process.
pub struct MskSigner {
    /// Returns the current credentials. It is an argument because their providers belong to object storage.
    pub identity: fn() -> BoxFuture<'static, Result<AwsIdentity, String>>,
    /// The domains whose hosts may receive a token, or `None` for all. A token is valid for every cluster of
    /// its region, so a host that has received one can act as this process.
    pub allowed_domains: Option<Vec<String>>,
}

impl MskSigner {
    /// Returns a new token for the broker at `host`.
    pub(crate) async fn token(&self, host: &str, clock: &dyn Clock) -> Result<String, String> {
        if self.allowed_domains.as_ref().is_some_and(|domains| !domains.iter().any(|it| is_within(host, it)))
        {
            return Err(format!(
                "this broker may not send its AWS credentials to {host}. Add the source's domain to \
                 ottla.mirror.allowed.iam.domains in the configuration file of each broker"
            ));
        }
        let identity = (self.identity)().await?;
        let region = region_of(host).or(identity.region.as_deref());
        let region = region.ok_or_else(|| format!("{host} names no AWS region. Set AWS_REGION"))?;
        let url = presigned_url(&identity, region, clock.wall().0.unsigned_abs() / 1000);
        Ok(BASE64_URL_SAFE_NO_PAD.encode(url))
    }
}

/// An empty domain, as from a stray comma in the list, must not allow every host name that ends with a dot.
fn is_within(host: &str, domain: &str) -> bool {
    !domain.is_empty() && host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Returns the region in a name like `b-1.demo.abc123.c2.kafka.eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    Some(host.rsplit_once(".amazonaws.com")?.0.rsplit_once('.')?.1)
}

/// Returns the URL that is valid for 15 minutes from the Unix time `seconds`.
fn presigned_url(identity: &AwsIdentity, region: &str, seconds: u64) -> String {
    let time = OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::seconds(seconds.cast_signed()));
    let (hour, minute, second) = time.to_hms();
    let time = format!("{}T{hour:02}{minute:02}{second:02}Z", time.date()).replace('-', "");
    let host = format!("kafka.{region}.amazonaws.com");
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", &time[..8]);
    let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let credential = encode(&format!("{}/{scope}", identity.key_id));
    let session =
        identity.session_token.as_ref().map(|it| format!("&X-Amz-Security-Token={}", encode(&it.0)));
    // The parameters must be sorted by name.
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}\
         &X-Amz-Date={time}&X-Amz-Expires=900{}&X-Amz-SignedHeaders=host",
        session.unwrap_or_default()
    );
    let hash = |text: &str| hex(digest(&SHA256, text.as_bytes()).as_ref());
    let request = hash(&format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hash("")));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&Key::new(HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{}", identity.secret_key.0).into_bytes(), sign);
    let signature = hex(&sign(key, &format!("{ALGORITHM}\n{time}\n{scope}\n{request}")));
    format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=ottla")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

#[cfg(test)]
mod tests {
    use ottla_config::Secret;

    use super::*;

    /// The expected URLs are decoded tokens of aws-msk-iam-sasl-signer-python 1.0.2, without the unsigned
    /// `User-Agent`. They came from `__construct_auth_token("eu-west-1", Credentials(...))`, with
    /// `botocore.auth.get_current_datetime` fixed at 2026-01-02 03:04:05.
    #[test]
    fn signs_like_the_signer_of_aws() {
        let common = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
            &X-Amz-Algorithm=AWS4-HMAC-SHA256\
            &X-Amz-Credential=AKIDEXAMPLE%2F20260102%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
            &X-Amz-Date=20260102T030405Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host";
        let permanent = "&X-Amz-Signature=14ca62b4e9c3ba877498ee6e5e6d716d5d03ed66fa53ee7285661a48f8ce9511";
        let temporary = "&X-Amz-Security-Token=a%2Bb%2Fc%3D~%20d\
            &X-Amz-Signature=fc41b7a961bbec02e4dc28b20b099cbccead5e4cac95025fc7989aa4ef4ded87";
        // The order of the parameters has no meaning.
        let parts = |url: &str| url.split('&').map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
        for (session, end) in [(None, permanent), (Some("a+b/c=~ d"), temporary)] {
            let identity = AwsIdentity {
                key_id: "AKIDEXAMPLE".into(),
                secret_key: Secret("secret/key+1".into()),
                session_token: session.map(|token| Secret(token.into())),
                region: None,
            };
            let url = presigned_url(&identity, "eu-west-1", 1_767_323_045);
            assert_eq!(parts(&url), parts(&format!("{common}{end}&User-Agent=ottla")));
        }
    }

    #[test]
    fn finds_the_region_when_the_host_has_one() {
        let hosts = [
            "b-1.demo.abc123.c2.kafka.eu-west-1.amazonaws.com",
            "boot-abc123.c1.kafka-serverless.us-east-2.amazonaws.com",
            "b-1.demo.abc123.c2.kafka.cn-north-1.amazonaws.com.cn",
            "kafka.example.com",
        ];
        assert_eq!(hosts.map(region_of), [Some("eu-west-1"), Some("us-east-2"), Some("cn-north-1"), None]);
    }

    #[test]
    fn allows_a_host_only_when_whole_labels_match() {
        let hosts = ["demo.example", "b-1.demo.example", "mydemo.example", "demo.example.evil"];
        assert_eq!(hosts.map(|host| is_within(host, "demo.example")), [true, true, false, false]);
        assert!(!is_within("evil.example.", ""));
    }
}
