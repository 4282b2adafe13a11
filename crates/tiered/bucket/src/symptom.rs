//! Recognizes the failures that `object_store` reports only as text.
//!
//! The library keeps the HTTP status and the store's error code in private types, so its messages are the
//! only way to learn them. No other code of this crate decides by the text of an error.

/// A condition that the text of an error reveals. One error can show several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// The system has no CA certificates.
    NoCertificates,
    /// The whole bucket is missing. The status is 404, just as for a missing object.
    NoBucket,
    /// The store or the file system lacks a feature of the request.
    Unsupported,
    /// The requested range lies beyond the end of the object.
    InvalidRange,
    /// The store has received bytes that do not match their digest.
    WrongDigest,
    /// The store's response complains about a checksum, perhaps because it does not support the algorithm.
    ChecksumRefused,
    /// The store has refused the credentials. The library has no typed error for a refused listing.
    AccessDenied,
    /// The store is a local directory.
    LocalDirectory,
}

/// Returns all symptoms that the text of an error shows.
pub(crate) fn symptoms(text: &str) -> Vec<Symptom> {
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    // Look only at the response, because the text before it includes the object's name, which may contain any
    // word.
    let response = text.split_once("status code: ").map_or("", |(_, response)| response);
    // An XML response may repeat the name too, so only its error code counts. Any other response is searched
    // as a whole, because a missing bucket must not be mistaken for a missing object.
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next()).unwrap_or(response);
    let has_code = |codes: &[&str]| codes.iter().any(|known| code.contains(known));
    let checks = [
        (Symptom::NoCertificates, has_any(&["No CA certificates"])),
        (Symptom::NoBucket, has_code(&["NoSuchBucket", "ContainerNotFound"])),
        (
            Symptom::Unsupported,
            has_any(&["501 Not Implemented", "Operation not supported", "Operation not permitted"]),
        ),
        (Symptom::InvalidRange, has_any(&["416 Range Not Satisfiable", "Requested range was invalid"])),
        (Symptom::WrongDigest, has_code(&["BadDigest", "Md5Mismatch"])),
        (Symptom::ChecksumRefused, shorten_xml_response(response).to_lowercase().contains("checksum")),
        (Symptom::AccessDenied, response.starts_with("401") || response.starts_with("403")),
        (Symptom::LocalDirectory, has_any(&["LocalFileSystem error"])),
    ];
    checks.into_iter().filter_map(|(symptom, is_shown)| is_shown.then_some(symptom)).collect()
}

/// Reduces an XML error response to its code and message, because the other elements can echo the request,
/// including its token.
pub(crate) fn shorten_xml_response(text: &str) -> String {
    let Some((before, document)) = text.split_once('<') else { return text.to_owned() };
    let element = |tag: &str| document.split_once(tag).and_then(|(_, rest)| rest.split('<').next());
    let parts: Vec<&str> = [element("<Code>"), element("<Message>")].into_iter().flatten().collect();
    format!("{before}{}", parts.join(": "))
}
