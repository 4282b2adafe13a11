//! Tests of retries, notices and errors. They need no cluster.

use std::{cell::RefCell, sync::Arc, time::Duration};

use futures::future::join;
use ottla_codec::messages::{FetchRequest, JoinGroupRequest, MetadataRequest};
use ottla_types::ErrorCode;
use tokio::{net::TcpListener, time::timeout};

use super::*;

thread_local! {
    static NOTICES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

pub(crate) fn client(bootstrap: Vec<Address>, timeout: Duration) -> Client {
    Client::new(ClientOptions {
        bootstrap,
        controllers: false,
        peers: PeerOptions::default(),
        timeout,
        notice: Some(|line| NOTICES.with_borrow_mut(|lines| lines.push(line.to_owned()))),
    })
}

/// Fails with `code` so many times. Returns the outcome and the number of attempts.
async fn fail(times: u32, code: ErrorCode) -> (Result<(), Error>, u32) {
    let mut attempts = 0;
    let attempt = async |_| {
        attempts += 1;
        Error::check(if attempts <= times { code.0 } else { 0 }, None)
    };
    let outcome = client(Vec::new(), Duration::from_secs(60)).retry(attempt).await;
    (outcome, attempts)
}

/// This test compiles only if the futures are `Send`.
#[tokio::test(start_paused = true)]
async fn runs_calls_when_they_are_spawned() {
    let client = Arc::new(client(Vec::new(), Duration::from_secs(1)));
    let task = tokio::spawn(async move {
        let request = MetadataRequest::default();
        let topic = Resource::new(ConfigScope::Topic, "a");
        let call =
            client.call("metadata", Destination::Group("g"), |_| request.clone(), |_, _| Ok::<_, Error>(()));
        [
            call.await.err(),
            client.cluster().await.err(),
            client.cluster_with_fenced().await.err(),
            client.topics().await.err(),
            client.describe_topics(&["a".to_owned()], 1).await.err(),
            client.configs(std::slice::from_ref(&topic), false).await.err(),
            client.alter_configs(&topic, &[]).await.err(),
            client.alter_all_configs(&[(topic.clone(), Vec::new())]).await.remove(0).err(),
        ]
    });
    for error in task.await.expect("no panic") {
        assert!(matches!(error, Some(Error::UnknownNode { id: None, .. })), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn gives_one_notice_when_retries_go_on() {
    let (outcome, _) = fail(u32::MAX, ErrorCode::NOT_CONTROLLER).await;
    assert_eq!(outcome.map_err(|error| error.code()), Err(ErrorCode::NOT_CONTROLLER));
    let line = "Waiting up to 57 s more for the cluster: the cluster answered NOT_CONTROLLER.";
    assert_eq!(NOTICES.take(), [line]);
}

#[tokio::test(start_paused = true)]
async fn gives_no_notice_when_a_retry_succeeds_soon() {
    assert_eq!(fail(3, ErrorCode::NOT_CONTROLLER).await, (Ok(()), 4));
    assert!(NOTICES.take().is_empty());
}

#[tokio::test(start_paused = true)]
async fn fails_at_once_when_a_permission_is_denied() {
    let (outcome, attempts) = fail(1, ErrorCode::CLUSTER_AUTHORIZATION_FAILED).await;
    let text = "the user lacks a permission on the cluster (CLUSTER_AUTHORIZATION_FAILED). Check the ACLs";
    assert_eq!((outcome.map_err(|error| error.to_string()), attempts), (Err(text.to_owned()), 1));
}

#[tokio::test]
async fn names_the_address_when_a_node_does_not_answer() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let client = client(vec![("127.0.0.1".into(), port)], Duration::from_secs(60));
    let (outcome, ()) =
        tokio::join!(client.cluster_without_retries(), async { drop(listener.accept().await) });
    let error = outcome.expect_err("the connection was closed");
    assert!(error.is_retriable());
    assert!(error.to_string().starts_with(&format!("no answer from 127.0.0.1:{port} (")), "{error}");
    let notices = NOTICES.take();
    assert!(
        matches!(&notices[..], [line] if line.starts_with(&format!("127.0.0.1:{port}: "))),
        "{notices:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn gives_one_notice_when_requests_are_pending() {
    // The listener accepts nothing, like a paused broker.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let client = client(vec![("127.0.0.1".into(), port)], Duration::from_secs(60));
    let left = Duration::from_secs(60);
    let patience = Duration::from_secs(4);
    let polls = join(
        client.once("fetch", Destination::Any, left, |_| FetchRequest::default()),
        client.once("joinGroup", Destination::Any, left, |_| JoinGroupRequest::default()),
    );
    assert!(timeout(patience, polls).await.is_err());
    assert!(NOTICES.take().is_empty(), "long polls may wait");
    assert!(timeout(patience, join(client.cluster(), client.cluster())).await.is_err());
    let line = format!("Waiting up to 57 s more for describeCluster: 127.0.0.1:{port} has not answered yet.");
    assert_eq!(NOTICES.take(), [line]);
}
