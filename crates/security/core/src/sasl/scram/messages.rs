//! Parses and writes SCRAM messages. As in Kafka, they must be ASCII, and channel binding is not supported.

use base64::{Engine as _, prelude::BASE64_STANDARD};

/// First message of a client: `n,a=AUTHORIZATION,n=USER,r=NONCE,EXTENSIONS`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientFirst<'a> {
    /// The authorization id, still escaped. Empty if the message has none.
    pub(crate) authorization_id: &'a str,
    pub(crate) username: String,
    pub(crate) nonce: &'a str,
    /// True if the user name is the id of a delegation token (KIP-48).
    pub(crate) is_token: bool,
    /// The message without its GS2 header. The proof is computed over it.
    pub(crate) bare: &'a str,
}

/// First message of a server: `r=NONCE,s=SALT,i=ITERATIONS`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ServerFirst<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: i32,
}

/// Last message of a client: `c=CHANNEL,r=NONCE,EXTENSIONS,p=PROOF`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientFinal<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) proof: Vec<u8>,
    /// The message without the proof field. The proof is computed over it.
    pub(crate) without_proof: &'a str,
}

impl<'a> ClientFirst<'a> {
    /// Parses the message. Returns `None` if it is malformed.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let text = ascii(message)?.strip_prefix("n,")?;
        let (authorization, bare) = text.split_once(',')?;
        let authorization_id = match authorization {
            "" => "",
            named => named.strip_prefix("a=").filter(|id| unescape(id).is_some())?,
        };
        let mut fields = bare.split(',');
        let mut field = fields.next()?;
        if field.strip_prefix("m=").is_some_and(|value| !value.is_empty()) {
            field = fields.next()?;
        }
        let username = unescape(field.strip_prefix("n=")?)?;
        let nonce = printable(fields.next()?.strip_prefix("r=")?)?;
        let mut is_token = false;
        for extension in fields {
            let (name, value) = extension_of(extension)?;
            is_token |= name == "tokenauth" && value.eq_ignore_ascii_case("true");
        }
        Some(Self { authorization_id, username, nonce, is_token, bare })
    }

    /// Returns the first message for a user: the header `n,,`, followed by the bare message.
    pub(crate) fn write(username: &str, nonce: &str) -> String {
        format!("n,,n={},r={nonce}", username.replace('=', "=3D").replace(',', "=2C"))
    }
}

impl<'a> ServerFirst<'a> {
    /// Parses the message. Returns `None` if it is malformed.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let mut fields = ascii(message)?.split(',');
        let nonce = printable(fields.next()?.strip_prefix("r=")?)?;
        let salt = BASE64_STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
        let iterations = fields.next()?.strip_prefix("i=")?.parse().ok().filter(|i| *i > 0)?;
        Some(Self { nonce, salt, iterations })
    }

    pub(crate) fn write(nonce: &str, salt: &[u8], iterations: i32) -> String {
        format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt))
    }
}

impl<'a> ClientFinal<'a> {
    /// Parses the message. Returns `None` if it is malformed.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = ascii(message)?.rsplit_once(",p=")?;
        let mut fields = without_proof.split(',');
        BASE64_STANDARD.decode(fields.next()?.strip_prefix("c=")?).ok()?;
        let nonce = printable(fields.next()?.strip_prefix("r=")?)?;
        if !fields.all(|extension| extension_of(extension).is_some()) {
            return None;
        }
        Some(Self { nonce, proof: BASE64_STANDARD.decode(proof).ok()?, without_proof })
    }

    /// Returns the message without its proof. `biws` is the header `n,,` in base64.
    pub(crate) fn write_without_proof(nonce: &str) -> String {
        format!("c=biws,r={nonce}")
    }
}

fn ascii(message: &[u8]) -> Option<&str> {
    message.iter().all(|byte| (1..=0x7f).contains(byte)).then(|| str::from_utf8(message).ok())?
}

fn printable(text: &str) -> Option<&str> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then_some(text)
}

fn extension_of(text: &str) -> Option<(&str, &str)> {
    let (name, value) = text.split_once('=')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    (is_name && !value.is_empty()).then_some((name, value))
}

/// Replaces `=2C` with a comma and `=3D` with an equals sign. Returns `None` if the name is empty or contains
/// any other equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return None,
        };
        text.push(sign);
        text.push_str(rest);
    }
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_first_messages_of_clients() {
        let first = |text: &'static str| ClientFirst::parse(text.as_bytes());
        let simple = first("n,,n=user,r=abc").expect("valid");
        assert_eq!((&*simple.username, simple.nonce, simple.bare), ("user", "abc", "n=user,r=abc"));
        let full = first("n,a=x=2C=3D,m=later,n=a=3Db=2Cc,r=abc,tokenauth=true").expect("valid");
        assert_eq!((&*full.username, full.authorization_id, full.is_token), ("a=b,c", "x=2C=3D", true));
        for text in [
            "",
            "n",
            "n,",
            "n,,",
            "y,,n=u,r=a",
            "p=tls-unique,,n=u,r=a",
            "n,,n=,r=a",
            "n,,n=u,r=",
            "n,,n=u",
            "n,,n=u=2D,r=a",
            "n,u,n=u,r=a",
            "n,a=,n=u,r=a",
            "n,,n=u,r=a b",
            "n,,n=u,r=a,",
            "n,,n=u,r=a,1=b",
            "n,,n=\u{e4},r=a",
        ] {
            assert_eq!(first(text), None, "{text}");
        }
    }

    #[test]
    fn refuses_malformed_answers() {
        for text in ["r=a,s=,i=0", "r=a,s=$,i=1", "r=a,i=1,s=", "r=a,s=", "r=a,s=,i=-1", "e=other-error"] {
            assert_eq!(ServerFirst::parse(text.as_bytes()), None, "{text}");
        }
        for text in ["c=biws,r=a", "c=biws,p=", "c=b,r=a,p=", "c=biws,r=a,p=$", "c=biws,r=a,1,p=", "r=a,p="] {
            assert_eq!(ClientFinal::parse(text.as_bytes()), None, "{text}");
        }
    }
}
