//! Reads private keys and certificates from key stores: PEM, PKCS12, JKS and JCEKS.

use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_types::{KeyStoreConfig, TlsConfig};
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12Archive, Pkcs12ImportPolicy};
use pkcs8::PrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use self::{
    encrypted::DecryptError,
    jks::{JavaStore, KeyEntry},
};
use crate::{ReadFile, SettingsError};

mod bags;
mod encrypted;
mod jks;
mod key_password;

/// The default trust store of Debian and other distributions. Java ships its own list instead.
const SYSTEM_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

type Result<T> = std::result::Result<T, SettingsError>;

/// A private key of this node, with its certificates.
pub(crate) struct Identity {
    pub(crate) key: PrivateKeyDer<'static>,
    /// This node's certificate, followed by those that signed it.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The setting or file that the certificate came from, for error messages.
    pub(crate) source: String,
}

/// The contents of a store file, by detected format. Java's tools may write PKCS12 even for the type JKS.
enum Contents {
    Pem(String),
    Pkcs12(Vec<u8>),
    Java(Vec<u8>),
}

/// Reads this node's keys and their certificates. Empty if none are configured.
pub(crate) fn identities(config: &TlsConfig, files: ReadFile<'_>) -> Result<Vec<Identity>> {
    let store = &config.key_store;
    let key = config.key.as_deref();
    let chain = store.certificates.as_deref();
    let Some(path) = &store.location else {
        return match (key, chain) {
            (Some(key), Some(chain)) => {
                require_pem(store, "SSL private key and certificate chain", "ssl.keystore.type")?;
                let source = "ssl.keystore.key";
                let key = pem_key(key, config.key_password.as_deref(), source)?;
                let chain = pem_certificates(chain, "ssl.keystore.certificate.chain")?;
                Ok(vec![Identity { key, chain, source: source.into() }])
            }
            (Some(_), None) => error(
                "SSL private key is specified, but certificate chain is not specified. Set ssl.keystore.certificate.chain",
            ),
            (None, Some(_)) => error(
                "SSL certificate chain is specified, but private key is not specified. Set ssl.keystore.key",
            ),
            (None, None) if store.password.is_some() => error(
                "SSL key store is not specified, but key store password is specified. Set ssl.keystore.location",
            ),
            (None, None) => Ok(Vec::new()),
        };
    };
    if key.is_some() || chain.is_some() {
        return error(
            "Both SSL key store location and separate private key are specified. Remove one of them",
        );
    }
    let source = format!("SSL keystore {path}");
    let identity = |key, chain| Identity { key, chain, source: source.clone() };
    let mut identities = match read(path, store, "keystore", files)? {
        Contents::Pem(text) => {
            if store.password.is_some() {
                return error(
                    "SSL key store password cannot be specified with PEM format, only key password may be specified. \
                     Rename ssl.keystore.password to ssl.key.password",
                );
            }
            let key = pem_key(&text, config.key_password.as_deref(), &source)?;
            vec![identity(key, pem_certificates(&text, &source)?)]
        }
        Contents::Pkcs12(bytes) => {
            let password = password(store, "keystore")?;
            let open = |bytes: &[u8]| Pkcs12Archive::from_pkcs12(bytes, password);
            let archive = pkcs12(&bytes, open, config, &source, "keystore")?;
            let read = |(key, chain): (_, Vec<_>)| Ok(identity(pkcs8_key(key, &source)?, chain));
            bags::chains(&archive).into_iter().map(read).collect::<Result<_>>()?
        }
        Contents::Java(bytes) => {
            let password = config.key_password.as_deref().unwrap_or(password(store, "keystore")?);
            let keys = java(&bytes, &source)?;
            let read = |entry: KeyEntry| {
                let key =
                    entry.decrypt(password).ok_or_else(|| wrong_password(&source, "ssl.key.password"))?;
                Ok(identity(pkcs8_key(&key, &source)?, entry.chain))
            };
            keys.keys.into_iter().map(read).collect::<Result<_>>()?
        }
    };
    if identities.is_empty() {
        return error(&format!("{source} has no private key"));
    }
    identities.retain(|one| !one.chain.is_empty());
    if identities.is_empty() {
        return error(&format!("{source} has no certificate for its private key"));
    }
    Ok(identities)
}

/// Reads the trusted certificates, falling back to the system's if no trust store is configured.
pub(crate) fn trusted(config: &TlsConfig, files: ReadFile<'_>) -> Result<Vec<CertificateDer<'static>>> {
    let store = &config.trust_store;
    if let Some(text) = &store.certificates {
        if store.location.is_some() {
            return error(
                "Both SSL trust store location and separate trust certificates are specified. Remove one of them",
            );
        }
        require_pem(store, "SSL trust store certs", "ssl.truststore.type")?;
        return pem_certificates(text, "ssl.truststore.certificates");
    }
    let Some(path) = &store.location else {
        if store.password.is_some() {
            return error(
                "SSL trust store is not specified, but trust store password is specified. Set ssl.truststore.location",
            );
        }
        let system = files(SYSTEM_CERTIFICATES).unwrap_or_default();
        return Ok(
            pem_certificates(&String::from_utf8_lossy(&system), SYSTEM_CERTIFICATES).unwrap_or_default()
        );
    };
    let source = format!("SSL truststore {path}");
    let certificates: Vec<CertificateDer<'static>> = match read(path, store, "truststore", files)? {
        Contents::Pem(text) => {
            if store.password.is_some() {
                return error(
                    "SSL trust store password cannot be specified for PEM format. Remove ssl.truststore.password",
                );
            }
            pem_certificates(&text, &source)?
        }
        Contents::Pkcs12(bytes) => {
            let password = store.password.as_deref().unwrap_or_default();
            let open = |bytes: &[u8]| KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed);
            let keys = pkcs12(&bytes, open, config, &source, "truststore")?;
            let certificate = |entry: &KeyStoreEntry| match entry {
                KeyStoreEntry::Certificate(one) => Some(one.as_der().to_vec()),
                // As in Java, the certificate of a private key is trusted, too.
                KeyStoreEntry::PrivateKeyChain(keys) => keys.certs().first().map(|one| one.as_der().to_vec()),
                KeyStoreEntry::Secret(_) => None,
            };
            keys.entries().filter_map(|(_, entry)| certificate(entry)).map(CertificateDer::from).collect()
        }
        Contents::Java(bytes) => {
            let store = java(&bytes, &source)?;
            let own = store.keys.into_iter().filter_map(|entry| entry.chain.into_iter().next());
            store.trusted.into_iter().chain(own).collect()
        }
    };
    if certificates.is_empty() {
        return error(&format!("{source} has no trusted certificate. Import one with keytool -importcert"));
    }
    Ok(certificates)
}

fn error<T>(problem: &str) -> Result<T> {
    Err(SettingsError(problem.into()))
}

fn malformed(source: &str) -> SettingsError {
    SettingsError(format!("{source} is corrupt, or it is not a key store"))
}

fn wrong_password(source: &str, key: &str) -> SettingsError {
    SettingsError(format!("{source} cannot be decrypted: the password is wrong. Correct {key}"))
}

fn require_pem(store: &KeyStoreConfig, what: &str, key: &str) -> Result<()> {
    if store.format == "PEM" {
        return Ok(());
    }
    error(&format!(
        "{what} can be specified only for PEM, but key store type is {}. Set {key}=PEM",
        store.format
    ))
}

/// Reads a file and detects its format. `name` is `keystore` or `truststore`.
fn read(path: &str, store: &KeyStoreConfig, name: &str, files: ReadFile<'_>) -> Result<Contents> {
    let bytes = files(path).map_err(|why| {
        SettingsError(format!(
            "Failed to load SSL {name} {path} of type {}: {why}. Correct ssl.{name}.location, or the permissions of the file",
            store.format
        ))
    })?;
    if store.format == "PEM" {
        let text = String::from_utf8(bytes);
        return text.map(Contents::Pem).map_err(|_| malformed(&format!("SSL {name} {path}")));
    }
    if bytes.starts_with(b"-----BEGIN") {
        return error(&format!("SSL {name} {path} is a PEM file. Set ssl.{name}.type=PEM"));
    }
    let is_java = bytes.starts_with(&jks::MAGIC) || bytes.starts_with(&jks::JCEKS_MAGIC);
    Ok(if is_java { Contents::Java(bytes) } else { Contents::Pkcs12(bytes) })
}

fn password<'a>(store: &'a KeyStoreConfig, name: &str) -> Result<&'a str> {
    store.password.as_deref().ok_or_else(|| {
        SettingsError(format!(
            "SSL key store is specified, but key store password is not specified. Set ssl.{name}.password"
        ))
    })
}

fn java(bytes: &[u8], source: &str) -> Result<JavaStore> {
    let store = JavaStore::read(bytes).ok_or_else(|| malformed(source))?;
    if store.has_secret_key {
        return error(&format!(
            "{source} has the format JCEKS and a secret key, which is not supported. Convert it with \
             keytool -importkeystore -srckeystore old.jceks -srcstoretype JCEKS -destkeystore new.p12 -deststoretype PKCS12"
        ));
    }
    Ok(store)
}

/// Reads a PKCS12 file with `open`, which knows the password of the file.
fn pkcs12<T>(
    bytes: &[u8],
    open: impl Fn(&[u8]) -> p12_keystore::Result<T>,
    config: &TlsConfig,
    source: &str,
    name: &str,
) -> Result<T> {
    use p12_keystore::error::Error::{InvalidPrivateKey, MacError, Pkcs5Error, UnpadError};
    match open(bytes) {
        Ok(store) => Ok(store),
        Err(MacError(_)) => Err(wrong_password(source, &format!("ssl.{name}.password"))),
        // Decryption has failed, so the keys may have their own password. The library decrypts only after it
        // has verified the file's MAC, if there is one.
        Err(Pkcs5Error(_) | UnpadError | InvalidPrivateKey) => {
            let copy = config.key_password.as_deref().and_then(|own| key_password::decrypt_keys(bytes, own));
            let store = copy.and_then(|copy| open(&copy).ok());
            store.ok_or_else(|| wrong_password(source, &format!("ssl.key.password or ssl.{name}.password")))
        }
        Err(why) => error(&format!("{source} cannot be read: {why}")),
    }
}

/// Returns the private key in a PEM text. As in Kafka, its format must be PKCS #8.
fn pem_key(text: &str, password: Option<&str>, source: &str) -> Result<PrivateKeyDer<'static>> {
    if let Some(key) = sections(text, "PRIVATE KEY").next() {
        return pkcs8_key(&key.ok_or_else(|| malformed(source))?, source);
    }
    let Some(key) = sections(text, "ENCRYPTED PRIVATE KEY").next() else {
        return error(&format!(
            "{source} has no private key in the format PKCS #8. Convert the key with openssl pkcs8 -topk8"
        ));
    };
    let Some(password) = password else {
        return error(&format!("{source} has an encrypted private key. Set ssl.key.password"));
    };
    let key = key.ok_or_else(|| malformed(source))?;
    match encrypted::decrypt(&key, password) {
        Ok(key) => pkcs8_key(&key, source),
        Err(DecryptError::Malformed) => Err(malformed(source)),
        Err(DecryptError::WrongPassword) => Err(wrong_password(source, "ssl.key.password")),
        Err(DecryptError::Unsupported(scheme)) => error(&format!(
            "{source} has a private key whose encryption ({scheme}) is not supported. Convert the key with \
             openssl pkcs8 -topk8 -v2 aes-256-cbc -provider default -provider legacy"
        )),
    }
}

fn pkcs8_key(key: &[u8], source: &str) -> Result<PrivateKeyDer<'static>> {
    PrivateKeyInfoRef::try_from(key).map_err(|_| malformed(source))?;
    Ok(PrivatePkcs8KeyDer::from(key.to_vec()).into())
}

pub(crate) fn pem_certificates(text: &str, source: &str) -> Result<Vec<CertificateDer<'static>>> {
    let certificates: Option<Vec<_>> = sections(text, "CERTIFICATE").collect();
    let certificates = certificates.ok_or_else(|| malformed(source))?;
    if certificates.is_empty() {
        return error(&format!("{source} has no certificate in the format PEM"));
    }
    Ok(certificates.into_iter().map(CertificateDer::from).collect())
}

/// Returns the decoded PEM sections with this label, or `None` for a malformed section. As in Kafka, spaces
/// may replace the line breaks, because config values are often written on a single line.
pub(crate) fn sections<'a>(text: &'a str, label: &str) -> impl Iterator<Item = Option<Vec<u8>>> + use<'a> {
    let begin = format!("-----BEGIN {label}-----");
    let end = format!("-----END {label}-----");
    let mut rest = text;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&begin)?;
        let Some((body, after)) = after.split_once(&end) else {
            rest = "";
            return Some(None);
        };
        rest = after;
        // Lines such as `Proc-Type: 4` may precede the data.
        let lines = body.lines().filter(|line| !line.contains(':'));
        let data: String = lines.flat_map(str::chars).filter(|c| !c.is_whitespace()).collect();
        Some(STANDARD.decode(data).ok())
    })
}

#[cfg(test)]
mod tests;
