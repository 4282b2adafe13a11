//! TLS.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { SSL: Broker;
    done "ssl.allow.dn.changes": Boolean = "false", Any, Low, ReadOnly;
        "Allows a reloaded certificate to have a different distinguished name."
    done "ssl.allow.san.changes": Boolean = "false", Any, Low, ReadOnly;
        "Allows a reloaded certificate to have different subject alternative names."
    done "ssl.cipher.suites": List = "", Any, Medium, PerBroker;
        "TLS cipher suites that may be used."
    done "ssl.client.auth": String = "none", OneOf(&["required", "requested", "none"]), Medium, PerBroker;
        "Client certificates: none, requested or required."
    done "ssl.enabled.protocols": List = "TLSv1.2,TLSv1.3", Any, Medium, PerBroker;
        "TLS versions that may be used."
    done "ssl.endpoint.identification.algorithm": String = "https", Any, Low, PerBroker;
        "Checks host names of outbound TLS connections; empty turns it off."
    refused "ssl.engine.factory.class": Class = null, Any, Low, PerBroker;
        "Java class that creates TLS engines."
    done "ssl.key.password": Password = null, Any, Medium, PerBroker;
        "Password of the private key."
    needless "ssl.keymanager.algorithm": String = "SunX509", Any, Medium, PerBroker;
        "Name of a Java key manager. Ottla has its own."
    done "ssl.keystore.certificate.chain": Password = null, Any, Medium, PerBroker;
        "Certificate chain as PEM text."
    done "ssl.keystore.key": Password = null, Any, Medium, PerBroker;
        "Private key as PEM text."
    done "ssl.keystore.location": String = null, Any, Medium, PerBroker;
        "Key store file with the broker's private key and certificate."
    done "ssl.keystore.password": Password = null, Any, Medium, PerBroker;
        "Password of the key store file."
    done "ssl.keystore.type": String = "JKS", Any, Medium, PerBroker;
        "Format of the key store: JKS, JCEKS, PKCS12 or PEM."
    done "ssl.principal.mapping.rules": String = "DEFAULT", Any, Low, ReadOnly;
        "Rules that turn certificate names into user names."
    done "ssl.protocol": String = "TLSv1.3", Any, Medium, PerBroker;
        "Name of the Java TLS context. The allowed versions are set by ssl.enabled.protocols."
    needless "ssl.provider": String = null, Any, Medium, PerBroker;
        "Name of a Java security provider for TLS. Ottla has its own."
    needless "ssl.secure.random.implementation": String = null, Any, Low, PerBroker;
        "Name of a Java random number generator for TLS. Ottla has its own."
    needless "ssl.trustmanager.algorithm": String = "PKIX", Any, Medium, PerBroker;
        "Name of a Java trust manager. Ottla has its own."
    done "ssl.truststore.certificates": Password = null, Any, Medium, PerBroker;
        "Trusted certificates as PEM text."
    done "ssl.truststore.location": String = null, Any, Medium, PerBroker;
        "Trust store file with the trusted certificates."
    done "ssl.truststore.password": Password = null, Any, Medium, PerBroker;
        "Password of the trust store file."
    done "ssl.truststore.type": String = "JKS", Any, Medium, PerBroker;
        "Format of the trust store: JKS, JCEKS, PKCS12 or PEM."
}
