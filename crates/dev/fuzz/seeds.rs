//! Writes the seed inputs of the fuzzers to `corpus`: a body of every request and response in every version,
//! headers, batches of every codec, SASL exchanges, TLS handshakes, certificate chains, key stores, settings,
//! remote objects, schemas, mirror inputs and journals.

use std::{fs, path::Path};

use ottla_codec::{
    api,
    samples::{self, Fill},
};
use ottla_records::{BatchBuilder, Codec, Header, Producer};
use ottla_storage_core::{
    TransactionEnd, TransactionOutcome,
    journal::{self, BLOCK, Entry, FrameBuilder, LogKey},
    marker,
};

/// For each format of schemas: a schema, its reference, and a payload.
const SCHEMAS: [[&str; 3]; 3] = [
    [
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":["null","Other","R"],"default":null}]}"#,
        r#"{"type":"enum","name":"Other","symbols":["A","B"]}"#,
        "\x02\x02",
    ],
    [
        r#"syntax = "proto3"; import "Other"; message M { oneof o { int32 a = 1; } map<string, N> b = 2; }"#,
        r#"syntax = "proto3"; message N { repeated string c = 1; }"#,
        "\x08\x01",
    ],
    [
        r#"{"properties":{"a":{"oneOf":[{"$ref":"Other"},{"pattern":"^a+"}]}},"required":["a"]}"#,
        r#"{"type":"array","items":{"type":"integer","minimum":1}}"#,
        r#"{"a":"aa"}"#,
    ],
];
/// Requests and records of the schema registry.
const REGISTRY: &str = r#"POST /subjects/a/versions {"schema":"\"int\"","metadata":{"properties":{"k":"v"}}}
PUT /config/a {"compatibility":"FULL_TRANSITIVE","defaultRuleSet":{"domainRules":[{"name":"r"}]}}
RECORD {"keytype":"SCHEMA","subject":"b","version":1} {"id":5,"schema":"\"long\""}
PUT /mode/:.c: {"mode":"IMPORT"}
POST /subjects/:.c:a/versions {"schema":"[]","id":7,"references":[{"name":"A","subject":":.:a","version":1}]}
GET /schemas/ids/7?subject=a&format=resolved
POST /subjects/a-value/versions {"schemaType":"PROTOBUF","schema":"message M { message N {} }"}
PRODUCE  00000000060400000801
PRODUCE 0000000006040000 0801
DELETE /subjects/b
DELETE /subjects/b?permanent=true"#;

fn main() -> std::io::Result<()> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let put = |target: &str, name: &str, bytes: &[u8]| -> std::io::Result<()> {
        let folder = corpus.join(target);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(name), bytes)
    };
    let mut state = 1u32;
    let mut random = move || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state >> 8
    };
    for (index, api) in api::all().enumerate() {
        for version in api.min..=api.max {
            for (name, fill) in [("some", Fill::Some), ("all", Fill::All)] {
                let chosen = [index as u8, (version - api.min) as u8];
                if let Some(body) = samples::request(api.key, version, fill, &mut random) {
                    put(
                        "request",
                        &format!("{}-{version}-{name}", api.name),
                        &[&chosen, &body[..]].concat(),
                    )?;
                }
                if let Some(body) = samples::response(api.key, version, fill, &mut random) {
                    let chosen = [chosen[0], chosen[1] | 0x80];
                    put(
                        "request",
                        &format!("{}-{version}-{name}-r", api.name),
                        &[&chosen, &body[..]].concat(),
                    )?;
                }
            }
            let head =
                [&api.key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 1, 0, 1, b'c', 0]].concat();
            put("frame", &format!("{}-{version}", api.name), &head)?;
        }
    }
    for code in 0..5u8 {
        let codec = Codec::from_code(code).unwrap_or_default();
        let mut builder = BatchBuilder::new(0).compression(codec, None);
        for i in 0..3 {
            let headers =
                [Header { key: b"name", value: Some(b"value") }, Header { key: b"none", value: None }];
            builder.append(1_700_000_000_000 + i, Some(b"key"), Some(b"value value value"), &headers);
        }
        let batch = builder.build();
        for choice in [0, code, code << 3, 0x40 | code << 3] {
            put("batch", &format!("{codec}-{choice}"), &[&[choice], &batch[..]].concat())?;
        }
    }
    for mechanism in 0..5u8 {
        // A handshake, then three tokens of our own client.
        let auth = [1, 1, mechanism, 3, 1, mechanism, 4, 0, 4, 0];
        put("sasl", &format!("login-{mechanism}"), &auth)?;
        put("sasl", &format!("again-{mechanism}"), &[&auth[..], &[2, 50], &auth].concat())?;
    }
    // Our client derives its nonce from the random bytes, which are all 7 in the fuzz target.
    let nonce = "7".repeat(25);
    let server = format!("r={nonce}8,s=c2FsdA==,i=4096v={}=", "A".repeat(43));
    put("sasl", "server", &[&[0xff], server.as_bytes()].concat())?;
    let claims = r#"{"sub":"eve","iss":"me","aud":["kafka"],"scope":"a b","iat":1,"nbf":1,"exp":2000}"#;
    let keys = r#"{"keys":[{"kty":"RSA","kid":"k","n":"AQAB","e":"AQAB"}]}"#;
    for algorithm in ["none", "ES256", "RS256"] {
        let parts = format!("{{\"alg\":\"{algorithm}\",\"kid\":\"k\"}}\0{claims}\0{keys}");
        put("sasl", &format!("oauth-{algorithm}"), &[&[0xfe], parts.as_bytes()].concat())?;
    }
    put("sasl", "plain", b"\x01\x01\0\x05\x0b\0ann\0secret")?;
    // The start of a ClientHello, and a conversation that is corrupted in two places.
    put("tls", "hello", &[1, 22, 3, 1, 0, 50, 1, 0, 0, 46, 3, 3])?;
    put("tls", "changes", &[4, 0, 9, 1, 2, 0, 0x80])?;
    let certificates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../security/tls/tests/certificates");
    for (kind, name) in
        [(0, "server.pem"), (1, "encrypted.pem"), (2, "server.p12"), (2, "server.jks"), (2, "trust.p12")]
    {
        put("stores", name, &[&[kind], &fs::read(certificates.join(name))?[..]].concat())?;
    }
    for name in ["der.crl", "version1.crl", "partial.crl"] {
        put("stores", name, &[&[128], &fs::read(certificates.join("cases").join(name))?[..]].concat())?;
    }
    // Each prepared chain, once unchanged and once with one mutation.
    let chains = fs::read_to_string(certificates.join("cases/chains.pem"))?;
    for (case, _) in (0..=u8::MAX).zip(chains.lines().filter(|line| line.starts_with("case "))) {
        put("chain", &format!("case-{case}"), &[case])?;
        let change: [u8; 6] = std::array::from_fn(|_| random() as u8);
        put("chain", &format!("changed-{case}"), &[&[case], &change[..]].concat())?;
    }
    let module =
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"a\" password='b\\101';";
    put("settings", "module", format!("\0{module}").as_bytes())?;
    put("settings", "file", format!("\x01KafkaServer {{ {module} }};").as_bytes())?;
    put("settings", "rules", b"\x02RULE:^CN=(.*?),OU=(.*?)$/$1@$2/L,DEFAULT")?;
    let objects = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tiered/core/tests/samples");
    let names =
        "added.record plain.rsm-manifest zstd.rsm-manifest segment.indexes plain.batches zstd.batches";
    for (kind, name) in (0..6u8).zip(names.split(' ')) {
        put("remote", name, &[&[kind], &fs::read(objects.join(name))?[..]].concat())?;
    }
    for (kind, parts) in (0..3u8).zip(SCHEMAS) {
        put("schemas", &format!("format-{kind}"), &[&[kind], parts.join("\0").as_bytes()].concat())?;
    }
    put(
        "mirror",
        "settings",
        b"\0bootstrap.servers=a:1\ntopics.include=a.*,b\nacls.include=TOPIC;a;READ||GROUP",
    )?;
    put("mirror", "transaction", &[&[20], &transaction()[..]].concat())?;
    for choice in [4, 0x44, 0x84] {
        put("journal", &format!("frames-{choice}"), &[&[choice], &journal_parts()[..]].concat())?;
    }
    put("schemas", "registry", format!("\x03{REGISTRY}").as_bytes())
}

/// Returns a key file, the header of a journal and three frames, each preceded by its length.
fn journal_parts() -> Vec<u8> {
    let key = LogKey { journal: 7, nonce: 5, segment: 100 };
    let mut parts = vec![key.encode(), journal::Header { id: key.journal, first_live: 1 }.encode()];
    let mut builder = FrameBuilder::default();
    for number in 0..3u8 {
        builder.begin(BLOCK);
        for (topic, nonce) in [("a", 5), ("b", 6)] {
            let position = 4 * u32::from(number);
            let entry = Entry { topic, partition: 0, key: LogKey { nonce, ..key }, position, len: 4 };
            builder.push(&entry, |out| {
                out.copy_from_slice(b"data");
                true
            });
        }
        let frame = builder.finish(key.journal, number.into(), number.into());
        let padding = frame.iter().rev().take_while(|byte| **byte == 0).count();
        parts.push(frame[..frame.len() - padding].to_vec());
    }
    parts.iter().flat_map(|part| [&(part.len() as u16).to_be_bytes(), &part[..]].concat()).collect()
}

/// Returns a batch and its marker.
fn transaction() -> Vec<u8> {
    let producer = Producer { id: 7, epoch: 0, base_sequence: 0 };
    let mut data = BatchBuilder::new(0).leader_epoch(1).producer(producer).transactional(true);
    data.append(1, None, Some(b"value"), &[]);
    let end = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };
    [data.build(), marker(BatchBuilder::new(1).leader_epoch(2), (7, 0), end, 1)].concat()
}
