//! Tests with a directory, and of the settings for clouds.

use std::{fs, path::Path};

use tempfile::TempDir;

use super::*;
use crate::upload::DIRECTORY_PART_BYTES;

fn config(place: StorePlace, options: &[(&str, &str)]) -> StoreConfig {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    StoreConfig { place, prefix: "cluster/".to_owned(), options, request_timeout_ms: 600_000 }
}

/// Returns a bucket in an empty directory.
fn directory() -> (TempDir, std::path::PathBuf, Bucket) {
    let parent = tempfile::tempdir().expect("a directory");
    let root = parent.path().join("root");
    fs::create_dir(&root).expect("created");
    let bucket = Bucket::open(&config(StorePlace::Directory(root.clone()), &[])).expect("valid settings");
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
    assert_eq!(
        bucket.list("cluster/..-id/").await.expect("listed"),
        [Listed { name: name.to_owned(), size: 3 }]
    );
    assert_eq!(bucket.list("").await.expect("listed").len(), 2);
    assert!(bucket.list("cluster/other/").await.expect("listed").is_empty());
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
        assert!(!error.is_missing && error.to_string().contains("mkdir"), "{error}");
    }
    assert!(!root.exists());
}

#[tokio::test]
async fn appends_to_the_same_memory_when_range_is_read() {
    let (_parent, _, bucket) = directory();
    bucket.put("a", Bytes::from_static(b"0123456789")).await.expect("written");
    let mut out = BytesMut::with_capacity(100);
    out.extend_from_slice(b"x");
    let address = out.as_ptr();
    let out = bucket.read("a", 2..5, out).await.expect("read");
    assert_eq!((&out[..], out.as_ptr(), out.capacity()), (&b"x234"[..], address, 100));
}

#[tokio::test]
async fn names_the_fault_when_object_is_missing_or_short() {
    let (_parent, _, bucket) = directory();
    bucket.put("a", Bytes::from_static(b"0123456789")).await.expect("written");
    assert!(bucket.get("b", 10).await.expect_err("missing").is_missing);
    assert!(bucket.get("a", 9).await.expect_err("too large").has_wrong_size);
    let short = bucket.read("a", 5..11, BytesMut::new()).await.expect_err("short");
    assert!(short.has_wrong_size && !short.is_missing);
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
        StorePlace::Directory("/logs".into()),
        StorePlace::S3 { bucket: name() },
        StorePlace::Google { bucket: name() },
        StorePlace::Azure { container: name() },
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
        ("timeout", "1h"),
    ];
    let config = config(StorePlace::S3 { bucket: "logs".to_owned() }, &options);
    let bucket = Bucket::open(&StoreConfig { request_timeout_ms: 50, ..config }).expect("valid settings");
    let error = bucket.get("a", 1).await.expect_err("no answer").to_string();
    assert!(error.starts_with("cannot read s3://logs/a: no answer within 50 ms"), "{error}");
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
    ] {
        let options = [("access_key_id", "a"), ("secret_access_key", "b"), (name, value)];
        let config = config(StorePlace::S3 { bucket: "logs".to_owned() }, &options);
        let error = Bucket::open(&config).expect_err(name).to_string();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
}
