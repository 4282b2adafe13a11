//! The names of the settings of Kafka's clients, and which of them matter for a connection.

use crate::{REVOCATION_LISTS, Status, msk::CLIENT_HANDLER, table};

/// The properties of Kafka 4.4's admin client, producer and consumer, separated by spaces. The list includes
/// properties that the tools ignore, so that no valid property is reported as a typo.
pub const CLIENT_KEYS: &str = "\
    acks allow.auto.create.topics auto.commit.interval.ms auto.offset.reset batch.size \
    bootstrap.controllers bootstrap.resolve.timeout.ms bootstrap.servers buffer.memory \
    buffer.memory.allocation.strategy check.crcs client.dns.lookup client.id client.rack \
    compression.gzip.level compression.lz4.level compression.type compression.zstd.level config.providers \
    connections.max.idle.ms default.api.timeout.ms delivery.timeout.ms enable.auto.commit \
    enable.idempotence enable.metrics.push exclude.internal.topics fetch.max.bytes fetch.max.wait.ms \
    fetch.min.bytes group.id group.instance.id group.protocol group.remote.assignor heartbeat.interval.ms \
    interceptor.classes internal.throw.on.fetch.stable.offset.unsupported isolation.level key.deserializer \
    key.serializer linger.ms max.block.ms max.in.flight.requests.per.connection max.partition.fetch.bytes \
    max.poll.interval.ms max.poll.records max.request.size metadata.cluster.check.enable \
    metadata.max.age.ms metadata.max.idle.ms metadata.recovery.rebootstrap.trigger.ms \
    metadata.recovery.strategy metric.reporters metrics.num.samples metrics.recording.level \
    metrics.sample.window.ms partition.assignment.strategy partitioner.adaptive.partitioning.enable \
    partitioner.availability.timeout.ms partitioner.class partitioner.ignore.keys partitioner.rack.aware \
    receive.buffer.bytes reconnect.backoff.max.ms reconnect.backoff.ms request.timeout.ms retries \
    retry.backoff.max.ms retry.backoff.ms sasl.client.callback.handler.class sasl.jaas.config \
    sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.service.name \
    sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor \
    sasl.login.callback.handler.class sasl.login.class sasl.login.connect.timeout.ms \
    sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds sasl.login.refresh.min.period.seconds \
    sasl.login.refresh.window.factor sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms \
    sasl.login.retry.backoff.ms sasl.mechanism sasl.oauthbearer.allow.unverified.audience \
    sasl.oauthbearer.allow.unverified.issuer sasl.oauthbearer.assertion.algorithm \
    sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.exp.seconds \
    sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.jti.include \
    sasl.oauthbearer.assertion.claim.nbf.seconds sasl.oauthbearer.assertion.claim.sub \
    sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file \
    sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.assertion.template.file \
    sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret \
    sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience \
    sasl.oauthbearer.expected.issuer sasl.oauthbearer.header.urlencode \
    sasl.oauthbearer.jwks.endpoint.refresh.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms \
    sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.url \
    sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.scope \
    sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name sasl.oauthbearer.token.endpoint.url \
    security.protocol security.providers send.buffer.bytes session.timeout.ms share.acknowledgement.mode \
    share.acquire.mode socket.connection.setup.timeout.max.ms socket.connection.setup.timeout.ms \
    ssl.cipher.suites ssl.enabled.protocols ssl.endpoint.identification.algorithm ssl.engine.factory.class \
    ssl.key.password ssl.keymanager.algorithm ssl.keystore.certificate.chain ssl.keystore.key \
    ssl.keystore.location ssl.keystore.password ssl.keystore.type ssl.protocol ssl.provider \
    ssl.secure.random.implementation ssl.trustmanager.algorithm ssl.truststore.certificates \
    ssl.truststore.location ssl.truststore.password ssl.truststore.type transaction.timeout.ms \
    transaction.two.phase.commit.enable transactional.id value.deserializer value.serializer";

/// Prefixes of the properties with which vendors configure serializers, the schema registry and Streams.
const PLUG_IN_PREFIXES: &str = "\
    application.id auto.register.schemas basic.auth. bearer.auth. key.subject.name. schema.registry. \
    specific.avro. use.latest.version value.subject.name.";

/// Security properties that only librdkafka has. Vendors offer such files for languages other than Java.
const LIBRDKAFKA_KEYS: &str = "\
    sasl.mechanisms sasl.oauthbearer.method sasl.password sasl.username ssl.ca.location \
    ssl.certificate.location ssl.key.location";

/// What a key of a client's properties file means for a program that only wants to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKeyKind {
    /// A setting of TLS or SASL, for [`ClientSecurity`](crate::ClientSecurity).
    Security,
    /// A setting that is safe to ignore, such as one of producers, consumers or a schema registry.
    Unrelated,
    /// A setting that Ottla lacks, and that is not safe to ignore. The text gives the remedy.
    Unsupported(&'static str),
    /// No known setting.
    Unknown,
}

impl ClientKeyKind {
    /// Classifies a key. Clients share their security settings with brokers, whose table knows their status.
    pub fn of(key: &str) -> Self {
        let is_in = |list: &str| list.split(' ').any(|name| name == key);
        let begins_with = |list: &str| list.split(' ').any(|prefix| key.starts_with(prefix));
        match table::find_broker(key).map(|known| known.status) {
            _ if is_in(LIBRDKAFKA_KEYS) => Self::Unsupported("Use the vendor's file for Java clients"),
            _ if begins_with("config.providers") => Self::Unsupported("Write the values into the file"),
            _ if begins_with(PLUG_IN_PREFIXES) => Self::Unrelated,
            _ if [REVOCATION_LISTS, CLIENT_HANDLER, "security.protocol"].contains(&key) => Self::Security,
            _ if !is_in(CLIENT_KEYS) => Self::Unknown,
            // Only `ssl.enabled.protocols` excludes old versions of TLS.
            _ if !begins_with("ssl. sasl. security.") || key == "ssl.protocol" => Self::Unrelated,
            Some(Status::NoEffect) => Self::Unrelated,
            Some(Status::Unsupported) => Self::Unsupported("Remove it if the connection does not need it"),
            Some(Status::Implemented) | None => Self::Security,
        }
    }
}
