//! SASL authentication, authorization and delegation tokens.
//!
//! Each entry gives the status (`done`, `needless` or `refused`), name, type, default, valid values,
//! importance and update mode of a key, followed by its description. The `keys!` macro in `table.rs` explains
//! the syntax.

use super::keys;

keys! { SASL: Broker;
    done "authorizer.class.name": String = "", NotNull, Low, ReadOnly;
        "Enforces ACLs if it is org.apache.kafka.metadata.authorizer.StandardAuthorizer. Otherwise everyone may do everything."
    done "delegation.token.expiry.check.interval.ms": Long = "3600000", AtLeast(1), Low, ReadOnly;
        "Interval between checks for expired delegation tokens."
    done "delegation.token.expiry.time.ms": Long = "86400000", AtLeast(1), Medium, ReadOnly;
        "Lifetime of a delegation token without renewal."
    done "delegation.token.max.lifetime.ms": Long = "604800000", AtLeast(1), Medium, ReadOnly;
        "Maximum lifetime of a delegation token."
    done "delegation.token.secret.key": Password = null, Any, Medium, ReadOnly;
        "Secret that signs delegation tokens. Without it, delegation tokens are disabled."
    refused "principal.builder.class": Class = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder", Any, Medium, PerBroker;
        "Java class that determines the user of a connection. Only the default is supported."
    needless "sasl.client.callback.handler.class": Class = null, Any, Medium, ReadOnly;
        "Java class for SASL callbacks of the broker's own connections. Ottla uses its own code."
    done "sasl.enabled.mechanisms": List = "GSSAPI", Any, Medium, PerBroker;
        "SASL mechanisms that clients may use."
    done "sasl.jaas.config": Password = null, Any, Medium, PerBroker;
        "Login modules of a listener's mechanism, in JAAS form."
    needless "sasl.kerberos.kinit.cmd": String = "/usr/bin/kinit", Any, Medium, PerBroker;
        "Kafka's program that renews Kerberos tickets. Ottla runs none: the Kerberos library renews tickets from the keytab."
    needless "sasl.kerberos.min.time.before.relogin": Long = "60000", Any, Medium, PerBroker;
        "Kafka's minimum time between two Kerberos logins. Ottla needs none: the Kerberos library renews tickets from the keytab."
    done "sasl.kerberos.principal.to.local.rules": List = "DEFAULT", Any, Medium, PerBroker;
        "Kerberos: rules that turn principals into user names."
    done "sasl.kerberos.service.name": String = null, Any, Medium, PerBroker;
        "Kerberos: service name (the first component) in the principals of other nodes."
    needless "sasl.kerberos.ticket.renew.jitter": Double = "0.05", Any, Medium, PerBroker;
        "Random jitter that Kafka adds to a ticket's renewal time. Ottla does not need it: the Kerberos \
         library renews tickets from the keytab."
    needless "sasl.kerberos.ticket.renew.window.factor": Double = "0.8", Any, Medium, PerBroker;
        "Fraction of a ticket's lifetime after which Kafka renews it. Ottla does not need it: the Kerberos \
         library renews tickets from the keytab."
    done "sasl.login.callback.handler.class": Class = null, Any, Medium, ReadOnly;
        "OAuth: class that obtains the broker's own token. Without one, the broker creates unsigned tokens, \
         which are only suitable for tests."
    needless "sasl.login.class": Class = null, Any, Medium, ReadOnly;
        "Java class that performs the JAAS login. Ottla uses its own code."
    done "sasl.login.connect.timeout.ms": Int = null, Any, Low, ReadOnly;
        "OAuth: timeout for connecting to the token endpoint, including the TLS handshake. 10 seconds unless \
         it is set above 0."
    done "sasl.login.read.timeout.ms": Int = null, Any, Low, ReadOnly;
        "OAuth: timeout of the token endpoint's response. 10 seconds unless it is set above 0."
    done "sasl.login.refresh.buffer.seconds": Short = "300", Any, Medium, PerBroker;
        "OAuth: minimum time between the refresh of the broker's token and its expiry."
    done "sasl.login.refresh.min.period.seconds": Short = "60", Any, Medium, PerBroker;
        "OAuth: minimum time between two refreshes of the broker's token."
    done "sasl.login.refresh.window.factor": Double = "0.8", Any, Medium, PerBroker;
        "OAuth: fraction of a token's lifetime after which the broker refreshes it."
    done "sasl.login.refresh.window.jitter": Double = "0.05", Any, Medium, PerBroker;
        "OAuth: random jitter of the refresh time, as a fraction."
    done "sasl.login.retry.backoff.max.ms": Long = "10000", Any, Low, ReadOnly;
        "OAuth: maximum backoff after a failed token request."
    done "sasl.login.retry.backoff.ms": Long = "100", Any, Low, ReadOnly;
        "OAuth: initial backoff after a failed token request. The backoff doubles after each failure."
    done "sasl.mechanism.controller.protocol": String = "GSSAPI", Any, High, ReadOnly;
        "SASL mechanism of connections to controllers."
    done "sasl.mechanism.inter.broker.protocol": String = "GSSAPI", Any, Medium, PerBroker;
        "SASL mechanism of connections between brokers."
    done "sasl.oauthbearer.allow.unverified.audience": Boolean = "false", Any, Medium, ReadOnly;
        "Accepts tokens without checking their audience."
    done "sasl.oauthbearer.allow.unverified.issuer": Boolean = "false", Any, Medium, ReadOnly;
        "Accepts tokens without checking their issuer."
    needless "sasl.oauthbearer.assertion.algorithm": String = "RS256", OneOfAnyCase(&["ES256", "RS256"]), Medium, ReadOnly;
        "OAuth: algorithm that signs the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.aud": String = null, Any, Medium, ReadOnly;
        "OAuth: audience claim of the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.exp.seconds": Int = "300", Between(0, 86_400), Low, ReadOnly;
        "OAuth: lifetime of the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.iss": String = null, Any, Medium, ReadOnly;
        "OAuth: issuer claim of the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.jti.include": Boolean = "false", Any, Medium, ReadOnly;
        "OAuth: puts a unique id into the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.nbf.seconds": Int = "60", Between(0, 3600), Low, ReadOnly;
        "OAuth: seconds before its creation from which the client assertion is valid. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.claim.sub": String = null, Any, Medium, ReadOnly;
        "OAuth: subject claim of the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.file": String = null, Any, Medium, ReadOnly;
        "OAuth: file that contains a pre-generated client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.private.key.file": String = null, Any, Medium, ReadOnly;
        "OAuth: private key that signs the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.private.key.passphrase": Password = null, Any, Medium, ReadOnly;
        "OAuth: passphrase of the private key that signs the client assertion. Ottla has no client assertions."
    needless "sasl.oauthbearer.assertion.template.file": String = null, Any, Medium, ReadOnly;
        "OAuth: template of the client assertion. Ottla has no client assertions."
    done "sasl.oauthbearer.client.credentials.client.id": String = null, Any, Medium, ReadOnly;
        "OAuth: client id of the client credentials grant."
    done "sasl.oauthbearer.client.credentials.client.secret": Password = null, Any, Medium, ReadOnly;
        "OAuth: client secret of the client credentials grant."
    done "sasl.oauthbearer.clock.skew.seconds": Int = "30", Any, Low, ReadOnly;
        "OAuth: tolerated difference between clocks."
    done "sasl.oauthbearer.expected.audience": List = "", Any, High, ReadOnly;
        "OAuth: audiences a token must be for."
    done "sasl.oauthbearer.expected.issuer": String = null, Any, High, ReadOnly;
        "OAuth: issuer a token must come from."
    done "sasl.oauthbearer.jwks.endpoint.refresh.ms": Long = "3600000", Any, Low, ReadOnly;
        "OAuth: interval at which the signing keys are fetched."
    done "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": Long = "10000", Any, Low, ReadOnly;
        "OAuth: maximum backoff between attempts to fetch the signing keys."
    done "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": Long = "100", Any, Low, ReadOnly;
        "OAuth: initial backoff between attempts to fetch the signing keys."
    done "sasl.oauthbearer.jwks.endpoint.url": String = null, Any, Medium, ReadOnly;
        "OAuth: https or file URL of the signing keys."
    done "sasl.oauthbearer.jwt.retriever.class": Class = "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever", Any, Medium, ReadOnly;
        "OAuth: class that obtains the broker's own token. Kafka's classes for files and client credentials \
         are supported."
    done "sasl.oauthbearer.jwt.validator.class": Class = "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", Any, Medium, ReadOnly;
        "OAuth: class that validates tokens. Only Kafka's own classes are supported."
    done "sasl.oauthbearer.scope": String = null, Any, Medium, ReadOnly;
        "OAuth: scope that the broker requests for its own token."
    done "sasl.oauthbearer.scope.claim.name": String = "scope", Any, Low, ReadOnly;
        "OAuth: claim that holds the scope."
    done "sasl.oauthbearer.sub.claim.name": String = "sub", Any, Low, ReadOnly;
        "OAuth: claim that names the user."
    done "sasl.oauthbearer.token.endpoint.url": String = null, Any, Medium, ReadOnly;
        "OAuth: URL where the broker requests its own tokens."
    done "sasl.server.callback.handler.class": Class = null, Any, Medium, ReadOnly;
        "OAuth: class that validates clients' tokens. Without one, tokens must be unsigned, which is only \
         suitable for tests."
    done "sasl.server.max.receive.size": Int = "524288", Any, Medium, ReadOnly;
        "Maximum request size before a client has authenticated."
    refused "security.providers": String = null, Any, Low, ReadOnly;
        "Java classes that provide security algorithms."
}
