//! Turns object store errors into short messages that suggest a remedy and contain no secrets.

use std::{error::Error, io, time::Duration};

use crate::{
    symptom::{Symptom, shorten_xml_response, symptoms},
    transport::Stalled,
};

/// Maximum number of characters in the description of a cause. Longer ones are truncated.
const MAX_CAUSE_CHARS: usize = 400;

const CHECK_CORRUPTION: &str = "Check the network and the store for corruption";
const CHECK_DIRECTORY: &str = "Check the directory, its permissions and its free space";

/// A failed request. Its message names the object and the remedy, and contains no secrets.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BucketError {
    /// The store responded that the object does not exist. The text is the request, such as `read
    /// s3://bucket/name`.
    #[error("cannot {0}: the object does not exist")]
    Missing(String),
    /// The object is shorter or longer than the caller expects.
    #[error("{0}")]
    WrongSize(String),
    /// The request has failed for another reason, so nothing is known about the object.
    #[error("{0}")]
    Failed(String),
    /// The object exists, but the caller must neither use nor replace it.
    #[error("{0}")]
    Unusable(String),
}

impl From<BucketError> for String {
    fn from(error: BucketError) -> Self {
        error.to_string()
    }
}

/// The underlying reason for a failure. Unlike that of a [`BucketError`], its message may contain secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(object_store::Error),
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("the name has an empty part, a part `.` or `..`, or a control character")]
    InvalidName,
    #[error("the store's directory does not exist")]
    NoRoot,
    #[error("expected {expected} bytes, but found {found}")]
    Size { expected: u64, found: u64 },
    #[error("it has {found} bytes, but at most {max} are possible")]
    TooLarge { max: u64, found: u64 },
    #[error("the store has corrupted the data")]
    Corrupted,
    #[error("the object exists, or another request is writing it")]
    Exists,
    #[error("this cluster may only read the bucket")]
    ReadOnly,
    #[error("{0}")]
    Unexpected(String),
    #[error("{0}")]
    Settings(String),
}

impl From<object_store::Error> for Cause {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{AlreadyExists, Precondition};
        let mut sources = std::iter::successors(error.source(), |error| (*error).source());
        if let Some(Stalled(time)) = sources.find_map(|error| error.downcast_ref()) {
            return Self::Timeout(*time);
        }
        if matches!(error, AlreadyExists { .. } | Precondition { .. }) {
            Self::Exists
        } else {
            Self::Store(error)
        }
    }
}

impl Cause {
    /// True if the store does not support a feature that the request needs. For example, a conditional write
    /// to a directory needs hard links.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, Self::Store(object_store::Error::NotImplemented { .. }))
            || symptoms(&self.to_string()).contains(&Symptom::Unsupported)
    }

    /// Fails unless two sizes in bytes are equal.
    pub(crate) fn check_size(expected: u64, found: u64) -> Result<(), Self> {
        if expected == found { Ok(()) } else { Err(Self::Size { expected, found }) }
    }

    /// Returns advice for the operator. Symptoms are checked first, because they are more specific than the
    /// kind of cause.
    fn remedy(&self, symptoms: &[Symptom]) -> &'static str {
        let has = |symptom| symptoms.contains(&symptom);
        match self {
            _ if has(Symptom::NoCertificates) => "Install the system's CA certificates, or set SSL_CERT_FILE",
            _ if has(Symptom::NoBucket) => "Create the bucket, or correct ottla.remote.storage.url",
            Self::Store(object_store::Error::InvalidPath { .. }) => "Rename or delete that object",
            Self::Store(_) if has(Symptom::WrongDigest) => CHECK_CORRUPTION,
            Self::Store(_) if has(Symptom::ChecksumRefused) => {
                "If the store lacks CRC64NVME, add checksum_algorithm=none to ottla.remote.storage.options"
            }
            Self::Store(_) if has(Symptom::AccessDenied) => "Check the credentials and their permissions",
            Self::Store(_) if has(Symptom::LocalDirectory) => CHECK_DIRECTORY,
            Self::Store(_) | Self::Unexpected(_) => {
                "Check the store, its endpoint and region, and the credentials"
            }
            Self::Corrupted => CHECK_CORRUPTION,
            Self::Exists => "Try again",
            Self::ReadOnly => "Restore the cluster without --test if it must write",
            Self::Io(_) => CHECK_DIRECTORY,
            Self::NoRoot => "Mount its file system, or create it with mkdir if the store is new",
            Self::Timeout(_) => "Check the store and the network, or raise ottla.remote.request.timeout.ms",
            Self::InvalidName => "Correct the prefix in ottla.remote.storage.url",
            Self::Size { .. } | Self::TooLarge { .. } => "Check the store for corruption",
            Self::Settings(_) => "Correct ottla.remote.storage.options or the environment",
        }
    }
}

impl BucketError {
    /// Describes the failure of an action, such as `read s3://bucket/name`.
    pub(crate) fn new(action: &str, cause: &Cause, secrets: &[String]) -> Self {
        let text = describe(cause, secrets);
        // The description is truncated, so after a long object name it lacks the response.
        let symptoms = symptoms(&with_sources(cause));
        let is_missing = match cause {
            Cause::Io(error) => error.kind() == io::ErrorKind::NotFound,
            Cause::Store(object_store::Error::NotFound { .. }) => !symptoms.contains(&Symptom::NoBucket),
            _ => false,
        };
        if is_missing {
            return Self::Missing(action.to_owned());
        }
        let text = format!("cannot {action}: {}. {}", text.trim_end_matches('.'), cause.remedy(&symptoms));
        match cause {
            Cause::Size { .. } | Cause::TooLarge { .. } => Self::WrongSize(text),
            _ if symptoms.contains(&Symptom::InvalidRange) => Self::WrongSize(text),
            _ => Self::Failed(text),
        }
    }

    /// True if the error is [`Missing`](Self::Missing).
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Missing(_))
    }

    /// True if the error is [`WrongSize`](Self::WrongSize).
    #[must_use]
    pub fn has_wrong_size(&self) -> bool {
        matches!(self, Self::WrongSize(_))
    }
}

/// Returns the full text of an error and its sources. It may contain secrets, and must not be shown.
fn with_sources(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let line = cause.to_string();
        if !text.contains(&line) {
            text = format!("{text}: {line}");
        }
        source = cause.source();
    }
    text
}

/// Formats an error and its sources as one line, with secrets removed.
pub(crate) fn describe(error: &(dyn Error + 'static), secrets: &[String]) -> String {
    let mut text = with_sources(error);
    for secret in secrets {
        text = text.replace(secret, "[hidden]");
    }
    // Drop the parts of the library's message that only repeat the object's name and the retry settings.
    if let Some(at) = text.find("Error performing ") {
        text.replace_range(..at + "Error performing ".len(), "");
    }
    if let Some((before, rest)) = text.split_once(", max_retries: ")
        && let Some((_, after)) = rest.split_once(" - ")
    {
        text = format!("{before} - {after}");
    }
    let text = shorten_xml_response(&text);
    let words: Vec<String> = text.split_whitespace().map(without_url_secrets).collect();
    words.join(" ").chars().take(MAX_CAUSE_CHARS).collect()
}

/// Removes the user, the password and the query from a word that contains a URL.
fn without_url_secrets(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    let rest = rest.split_once('?').map_or(rest, |(before, _)| before);
    format!("{scheme}://{}", rest.rsplit_once('@').map_or(rest, |(_, after)| after))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn not_found(answer: &str) -> BucketError {
        let error = object_store::Error::NotFound { path: "a".to_owned(), source: answer.into() };
        BucketError::new("read a", &Cause::Store(error), &[])
    }

    #[test]
    fn hides_secrets_when_store_repeats_the_request() {
        let error = io::Error::other(
            "Generic S3 error: Error performing GET http://me:word@host/a?sig=1 in 2s, after 5 retries, \
             max_retries: 5, retry_timeout: 60s  - 403 for hunter22: <?xml?><Error><Code>Denied</Code>\n\
             <Message>Bad\nkey</Message><CanonicalRequest>token</CanonicalRequest></Error>",
        );
        assert_eq!(
            describe(&error, &["hunter22".to_owned()]),
            "GET http://host/a in 2s, after 5 retries - 403 for [hidden]: Denied: Bad key"
        );
    }

    #[test]
    fn reports_no_missing_object_when_bucket_is_missing() {
        assert!(not_found("404: <Error><Code>NoSuchKey</Code></Error>").is_missing());
        let error = not_found("404: <Error><Code>NoSuchBucket</Code></Error>");
        assert!(!error.is_missing() && error.to_string().contains("Create the bucket"), "{error}");
    }

    #[test]
    fn ignores_the_name_of_the_object() {
        for name in ["NoSuchBucket", "ContainerNotFound", &"a".repeat(500)] {
            let error = |code: &str| {
                not_found(&format!(
                    "Error performing GET http://h/{name} in 1ms - Server returned non-2xx status code: \
                     404 Not Found: <Error><Code>{code}</Code><Key>{name}</Key></Error>"
                ))
            };
            assert!(error("NoSuchKey").is_missing(), "{name}");
            assert!(error("NoSuchBucket").to_string().contains("Create the bucket"), "{name}");
        }
    }
}
