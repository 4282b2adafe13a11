//! Clients on other machines, as a listener with a loopback address sees them.

use ottla_net::SecurityProtocol;

use super::*;

/// An address that no machine has.
const ELSEWHERE: &str = "203.0.113.7";

fn listeners(advertised: &str) -> LoopbackListeners {
    let endpoints: Vec<_> = advertised.split(',').filter_map(Endpoint::parse).collect();
    LoopbackListeners::among(&endpoints)
}

fn connection(listener: &str, host: &str) -> ConnectionInfo {
    let peer = (host.parse::<IpAddr>().expect("an address"), 4711).into();
    let listener = listener.into();
    let protocol = SecurityProtocol::Plaintext;
    ConnectionInfo {
        id: 1,
        listener,
        protocol,
        peer,
        certificate_principal: None,
        auth_counts: Default::default(),
    }
}

#[tokio::test(start_paused = true)]
async fn warns_once_when_client_only_asks_for_metadata() {
    let listeners = listeners("PLAINTEXT://localhost:9092");
    let remote_client = || listeners.observe(&connection("PLAINTEXT", ELSEWHERE));
    let mut first = remote_client().expect("unknown");
    let mut second = remote_client().expect("unknown");
    assert!(first.on_request(api::API_VERSIONS).is_none());
    let warning = first.on_request(api::METADATA).expect("the first one");
    assert!(first.on_request(api::METADATA).is_none());
    let also = second.on_request(api::METADATA).expect("the first one of its connection");
    let text = warning.await.expect("the client has not come");
    assert_eq!(
        text,
        "Client 203.0.113.7 was told to connect to localhost:9092, but has not done so. On another machine or in \
         another container, this address does not lead to this broker: set advertised.listeners \
         (KAFKA_ADVERTISED_LISTENERS) to a host name that the client can resolve, for example PLAINTEXT://HOST:9092"
    );
    assert_eq!(also.await, None);
    assert!(remote_client().is_none());
}

#[tokio::test(start_paused = true)]
async fn names_other_listener_when_there_is_one() {
    let listeners = listeners("HOST://127.0.0.1:9092,DOCKER://broker:29092");
    assert!(listeners.observe(&connection("DOCKER", ELSEWHERE)).is_none());
    let mut remote_client = listeners.observe(&connection("HOST", ELSEWHERE)).expect("unknown");
    let text = remote_client
        .on_request(api::METADATA)
        .expect("the first one")
        .await
        .expect("the client has not come");
    assert!(text.ends_with("lead to this broker: connect to broker:29092 (listener DOCKER) there"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn is_silent_when_client_comes_or_leaves() {
    let listeners = listeners("PLAINTEXT://localhost:9092");
    let remote_client = |host| listeners.observe(&connection("PLAINTEXT", host));
    let mut gone = remote_client(ELSEWHERE).expect("unknown");
    let warning = gone.on_request(api::METADATA).expect("the first one");
    drop(gone);
    assert_eq!(warning.await, None);
    let mut asking = remote_client(ELSEWHERE).expect("unknown");
    let mut coming = remote_client(ELSEWHERE).expect("unknown");
    let warning = asking.on_request(api::METADATA).expect("the first one");
    assert!(coming.on_request(api::PRODUCE).is_none());
    assert_eq!(warning.await, None);
    assert!(
        remote_client(ELSEWHERE).is_none()
            && remote_client("127.0.0.1").is_none()
            && remote_client("::ffff:127.0.0.1").is_none()
    );
}
