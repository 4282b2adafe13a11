//! Tests with a directory, and of the settings for clouds.

use std::{fs, path::Path, time::Duration};

use ottla_config::StoreLocation;
use tempfile::TempDir;

use super::*;
use crate::upload::DIRECTORY_PART_BYTES;

fn config(location: StoreLocation, options: &[(&str, &str)]) -> StoreConfig {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    StoreConfig { location, prefix: "cluster/".to_owned(), options, request_timeout_ms: 600_000 }
}

/// Returns a bucket in an empty directory.
fn directory() -> (TempDir, std::path::PathBuf, Bucket) {
    let parent = tempfile::tempdir().expect("a directory");
    let root = parent.path().join("root");
    fs::create_dir(&root).expect("created");
    let bucket = Bucket::open(&config(StoreLocation::Directory(root.clone()), &[])).expect("valid settings");
    (parent, root, bucket)
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).expect("a directory").next().is_none()
}

#[tokio::test]
async fn keeps_names_when_they_have_unusual_characters() {
    let (_parent, root, bucket) = directory();
    let name = "cluster/..-id/0/a%2F~#b.log";
    bucket.put(name, Bytes::from_static(b"older")).await.expect("written");
    bucket.put(name, Bytes::from_static(b"new")).await.expect("replaced");
    bucket.put("cluster/..-id2/0/c", Bytes::new()).await.expect("written");
    assert_eq!(fs::read(root.join(name)).expect("a file"), b"new");
    let object = bucket.head(name).await.expect("checked").expect("an object");
    assert_eq!((object.name.as_str(), object.size), (name, 3));
    assert_eq!(bucket.list("cluster/..-id/").await.expect("listed"), [object]);
    assert_eq!(bucket.list_after("", name).await.expect("listed").len(), 1);
    assert_eq!(bucket.list("").await.expect("listed").len(), 2);
    assert!(bucket.list("cluster/other/").await.expect("listed").is_empty());
}

#[tokio::test]
async fn keeps_first_object_when_it_is_created_twice() {
    let (_parent, _, bucket) = directory();
    assert_eq!(bucket.head("a").await.expect("checked"), None);
    for (text, expected) in [("one", true), ("two", false), ("", false), ("one", true)] {
        assert_eq!(bucket.create("a", Bytes::from(text)).await.expect("answered"), expected, "{text}");
    }
    let racers = (0..20).map(|number| bucket.create("b", Bytes::from(vec![number])));
    let results = futures::future::try_join_all(racers).await.expect("answered");
    assert_eq!(results.into_iter().filter(|has_won| *has_won).count(), 1);
}

#[tokio::test]
async fn lists_one_level_when_asked_for_directories() {
    let (_parent, _, bucket) = directory();
    for name in ["c/ab/0/x", "c/ab/1/x", "c/aa/x", "c/a", "c/b/x"] {
        bucket.put(name, Bytes::new()).await.expect("written");
    }
    assert_eq!(bucket.list_directories("c/a").await.expect("listed"), ["c/aa/", "c/ab/"]);
    assert_eq!(bucket.list_directories("").await.expect("listed"), ["c/"]);
    assert!(bucket.list_directories("d/").await.expect("listed").is_empty());
}

#[tokio::test]
async fn changes_nothing_when_it_is_read_only() {
    let (_parent, root, bucket) = directory();
    bucket.put("a", Bytes::from("kept")).await.expect("written");
    let bucket = bucket.read_only();
    bucket.put("a", Bytes::new()).await.expect_err("refused");
    bucket.create("b", Bytes::new()).await.expect_err("refused");
    bucket.upload("a").finish().await.expect_err("refused");
    bucket.upload("b").write(&vec![1; DIRECTORY_PART_BYTES]).await.expect_err("refused");
    bucket.delete(&["a"]).await.expect_err("refused");
    assert_eq!(bucket.get("a", 4).await.expect("read"), "kept");
    assert_eq!(fs::read_dir(root).expect("a directory").count(), 1);
}

#[tokio::test]
async fn waits_when_another_upload_has_the_memory() {
    let (_parent, _, bucket) = directory();
    bucket.limit_uploads(1);
    let mut first = bucket.upload("a");
    let mut second = bucket.upload("b");
    first.write(&vec![1; 2 * DIRECTORY_PART_BYTES + 1]).await.expect("written");
    let mut waiting = second.write(b"b");
    assert!(futures::poll!(&mut waiting).is_pending());
    first.finish().await.expect("finished");
    waiting.await.expect("written");
}

#[tokio::test]
async fn refuses_name_when_it_leaves_the_directory() {
    let (parent, root, bucket) = directory();
    let absolute = parent.path().join("file").display().to_string();
    for name in ["../file", "a/../../file", "a//b", "", absolute.as_str()] {
        assert!(bucket.put(name, Bytes::new()).await.is_err(), "{name}");
        assert!(bucket.delete(&[name]).await.is_err(), "{name}");
    }
    assert!(bucket.list("../").await.is_err());
    fs::remove_dir(root).expect("is empty");
    assert!(is_empty(parent.path()));
}

#[tokio::test]
async fn refuses_changes_when_the_root_is_missing() {
    let (_parent, root, bucket) = directory();
    fs::remove_dir(&root).expect("removed");
    let errors = [
        bucket.put("a/b", Bytes::new()).await,
        bucket.upload("a/b").finish().await,
        bucket.upload("a/b").write(&vec![1; DIRECTORY_PART_BYTES]).await,
        bucket.delete(&["a/b"]).await,
    ];
    for error in errors.map(|result| result.expect_err("no root")) {
        assert!(!error.is_missing() && error.to_string().contains("mkdir"), "{error}");
    }
    assert!(!root.exists());
}

#[tokio::test]
async fn names_the_error_when_object_is_missing_or_short() {
    let (_parent, _, bucket) = directory();
    bucket.put("a", Bytes::from_static(b"0123456789")).await.expect("written");
    assert!(bucket.get("b", 10).await.expect_err("missing").is_missing());
    assert!(bucket.get("a", 9).await.expect_err("too large").has_wrong_size());
    let short = bucket.read_pooled("a", 5..11, &BufferPool::new(0)).await.expect_err("short");
    assert!(short.has_wrong_size() && !short.is_missing());
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn skips_files_when_no_object_can_have_their_names() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _};
    let (_parent, root, bucket) = directory();
    fs::write(root.join(OsStr::from_bytes(b"odd\xff")), b"").expect("written");
    fs::create_dir(root.join("line\nbreak")).expect("created");
    bucket.put("a/b", Bytes::new()).await.expect("written");
    assert_eq!(bucket.list("").await.expect("listed").len(), 1);
    assert_eq!(bucket.list_directories("").await.expect("listed"), ["a/"]);
}

#[tokio::test]
async fn examines_no_file_before_the_start_of_a_listing() {
    let (_parent, root, bucket) = directory();
    bucket.put("a/2", Bytes::new()).await.expect("written");
    std::os::unix::fs::symlink("1", root.join("a/1")).expect("linked");
    bucket.list("a/").await.expect_err("the link points to itself");
    assert_eq!(bucket.list_after("a/", "a/1").await.expect("listed").len(), 1);
}

#[tokio::test]
async fn stores_objects_when_a_part_of_their_names_is_too_long_for_a_file() {
    let (_parent, root, bucket) = directory();
    let topics = [(255, 'a'), (272, 'b'), (272, 'c'), (500, 'd')];
    let topics = topics.map(|(bytes, last)| format!("c/{}{last}/", "x".repeat(bytes - 1)));
    for topic in &topics {
        bucket.put(&format!("{topic}0/log"), Bytes::from("ab")).await.expect("written");
    }
    assert_eq!(bucket.list_directories("c/").await.expect("listed"), topics);
    assert_eq!(bucket.list("").await.expect("listed").len(), topics.len());
    for topic in &topics {
        let name = format!("{topic}0/log");
        let object = bucket.head(&name).await.expect("checked").expect("an object");
        assert_eq!(bucket.list(topic).await.expect("listed"), [object]);
        assert_eq!(bucket.get(&name, 2).await.expect("read"), "ab");
        bucket.delete(&[&name]).await.expect("deleted");
    }
    assert!(is_empty(&root));
}

#[tokio::test]
async fn shows_object_only_when_upload_is_finished() {
    let (_parent, _, bucket) = directory();
    for size in [0, 7, DIRECTORY_PART_BYTES, 5 * DIRECTORY_PART_BYTES + 7] {
        let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
        let mut upload = bucket.upload("a/b");
        for piece in bytes.chunks(700_001) {
            upload.write(piece).await.expect("written");
        }
        assert!(bucket.list("a/").await.expect("listed").is_empty());
        upload.finish().await.expect("finished");
        assert!(bucket.get("a/b", u64::MAX).await.expect("read") == bytes, "{size} bytes");
        bucket.delete(&["a/b"]).await.expect("deleted");
    }
}

#[tokio::test]
async fn never_finishes_when_a_part_has_failed() {
    let (_parent, root, bucket) = directory();
    bucket.put("a", Bytes::new()).await.expect("written");
    let mut upload = bucket.upload("a/b");
    upload.write(&vec![1; DIRECTORY_PART_BYTES + 1]).await.expect_err("a file is in the way");
    fs::remove_file(root.join("a")).expect("removed");
    upload.finish().await.expect_err("bytes are lost");
}

#[tokio::test]
async fn removes_staging_file_when_upload_is_dropped() {
    let (_parent, root, bucket) = directory();
    let mut upload = bucket.upload("a/b");
    upload.write(&vec![1; DIRECTORY_PART_BYTES]).await.expect("written");
    let root = root.join("a");
    assert!(!is_empty(&root));
    drop(upload);
    for _ in 0..60_000 {
        if is_empty(&root) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("the staging file stays");
}

#[tokio::test]
async fn leaves_nothing_when_killed_upload_is_deleted() {
    let (_parent, root, bucket) = directory();
    bucket.delete(&["a/b/c"]).await.expect("a missing object is no error");
    bucket.put("a/b/c", Bytes::new()).await.expect("written");
    fs::write(root.join("a/b/d#1"), b"half").expect("written");
    bucket.delete(&["a/b/c", "a/b/d", "a/b/e"]).await.expect("deleted");
    assert!(is_empty(&root));
}

#[tokio::test]
async fn leaves_nothing_when_probe_succeeds() {
    let (_parent, root, bucket) = directory();
    bucket.probe("unique").await.expect("a working store");
    assert!(is_empty(&root));
}

#[test]
fn names_option_but_not_value_when_it_is_unknown() {
    let name = || "logs".to_owned();
    let places = [
        StoreLocation::Directory("/logs".into()),
        StoreLocation::S3 { bucket: name() },
        StoreLocation::Google { bucket: name() },
        StoreLocation::Azure { container: name() },
    ];
    for place in places {
        let error =
            Bucket::open(&config(place, &[("pasword", "hunter22")])).expect_err("unknown").to_string();
        assert!(error.contains("`pasword`") && !error.contains("hunter22"), "{error}");
    }
}

#[tokio::test]
async fn gives_up_when_store_never_answers() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", silent.local_addr().expect("an address"));
    let options = [
        ("endpoint", endpoint.as_str()),
        ("access_key_id", "a"),
        ("secret_access_key", "b"),
        ("proxy_url", endpoint.as_str()),
    ];
    let config = config(StoreLocation::S3 { bucket: "logs".to_owned() }, &options);
    let bucket = Bucket::open(&StoreConfig { request_timeout_ms: 50, ..config }).expect("valid settings");
    let error = bucket.get("a", 1).await.expect_err("no answer").to_string();
    assert!(error.starts_with("cannot read s3://logs/a: no response within 50 ms"), "{error}");
}

#[test]
fn refuses_settings_when_a_request_would_panic() {
    for (name, value) in [
        ("endpoint", "host:9000"),
        ("endpoint", "http://host:9000\n"),
        ("endpoint", "http://host:port"),
        ("access_key_id", "hunter2\n"),
        ("session_token", "hunter2\n"),
        ("region", "eu west"),
        ("region", "eu:west"),
        ("secret_access_key", "hunter2\n"),
        ("metadata_endpoint", "host:80"),
        ("connect_timeout", "soon"),
        ("timeout", "1h"),
    ] {
        let options = [("access_key_id", "a"), ("secret_access_key", "b"), (name, value)];
        let config = config(StoreLocation::S3 { bucket: "logs".to_owned() }, &options);
        let error = Bucket::open(&config).expect_err(name).to_string();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
}
