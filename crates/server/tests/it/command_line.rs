//! Tests of the command line: its output, and refusals before anything is changed.

use std::{fs::File, process::Stdio};

use crate::support::NodeDir;

#[test]
fn reports_full_but_not_closed_standard_output() {
    let home = NodeDir::new();
    let file = home.properties("");
    let file = file.to_str().expect("text");
    let commands: [&[&str]; 6] = [
        &["--help"],
        &["--version"],
        &["storage", "random-uuid"],
        &["--check-config", file],
        &["tools"],
        &["kafka-topics", "--version"],
    ];
    for arguments in commands {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let gone = home.command(arguments).stdout(writer).output().expect("it runs");
        let output = String::from_utf8_lossy(&gone.stderr).into_owned();
        assert_eq!((gone.status.code(), output.as_str()), (Some(0), ""), "{arguments:?}");

        let full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let full = home.command(arguments).stdout(full).output().expect("it runs");
        let output = String::from_utf8_lossy(&full.stderr).into_owned();
        assert_eq!(full.status.code(), Some(1), "{arguments:?}: {output}");
        assert!(
            output.starts_with("cannot write to standard output: No space left"),
            "{arguments:?}: {output}"
        );
        assert_eq!(output.lines().count(), 1, "{output}");
    }
}

#[test]
fn ignores_full_standard_error() {
    let home = NodeDir::new();
    for arguments in [&["--nonsense"][..], &["nowhere.properties"], &["storage", "format"]] {
        let full = File::options().write(true).open("/dev/full").expect("Linux has it");
        let refused = home.command(arguments).stdout(Stdio::null()).stderr(full).status().expect("it runs");
        assert_eq!(refused.code(), Some(1), "{arguments:?}");
    }
}

#[test]
fn refuses_missing_sasl_settings_before_formatting() {
    let home = NodeDir::new();
    let lines = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    let properties = home.properties(lines);
    for option in ["--check-config", "--auto-format"] {
        let output = home.refused(&[properties.to_str().expect("text"), option]);
        assert!(output.contains("Could not find a 'KafkaServer'"), "{output}");
        assert!(!home.data().exists(), "nothing was touched");
    }
}

#[test]
fn tries_the_bucket_only_when_asked() {
    let home = NodeDir::new();
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let bucket = scratch.path().join("bucket");
    let file = scratch.path().join("file");
    std::fs::create_dir(&bucket).expect("created");
    File::create(&file).expect("created");
    for (store, option, code, line) in [
        (&bucket, "--try-bucket", 0, "works: an object was written"),
        (&file, "--try-bucket", 1, "does not work"),
        (&file, "--check-config", 0, "Tiered storage uses file:///"),
    ] {
        let properties = home.properties(&format!("ottla.remote.storage.url=file://{}", store.display()));
        let done = home.command(&[properties.to_str().expect("text"), option]).output().expect("it runs");
        let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(done.status.code() == Some(code) && output.contains(line), "{option}: {output}");
    }
}
