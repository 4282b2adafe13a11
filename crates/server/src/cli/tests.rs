//! Tests of the command line.

use super::*;

fn cli(line: &str) -> Result<Cli, String> {
    parse(line.split(' ').map(OsString::from).collect()).map_err(|error| error.to_string())
}

fn command(line: &str) -> Command {
    cli(line).expect(line).command.expect(line)
}

/// Returns the text that a request for help or for the version prints.
fn printed(line: &str) -> String {
    let text = parse(line.split(' ').map(OsString::from).collect()).expect_err(line);
    assert!(!text.use_stderr(), "{line}");
    text.to_string()
}

#[test]
fn passes_all_arguments_on_when_command_is_cluster() {
    for line in ["ottla cluster", "ottla cluster --help", "ottla cluster -h", "ottla cluster --json drain 1"]
    {
        assert!(matches!(command(line), Command::Cluster { .. }), "{line}");
    }
}

#[test]
fn accepts_the_arguments_of_kafka_server_start() {
    assert_eq!(cli("ottla"), Ok(Cli { command: None, serve: ServeArgs::default() }));
    let full = cli(
        "ottla --override a=b server.properties --override c=d=e --auto-format --check-config --print-config",
    );
    let expected = ServeArgs {
        file: Some("server.properties".into()),
        overrides: vec!["a=b".into(), "c=d=e".into()],
        auto_format: true,
        check_config: true,
        check_data: false,
        try_bucket: false,
        print_config: true,
    };
    assert_eq!(full, Ok(Cli { command: None, serve: expected }));
    assert_eq!(cli("ottla --try-bucket"), cli("ottla --check-config --try-bucket"));
    assert_eq!(cli("ottla --override=a=b"), cli("ottla --override a=b"));
    assert_eq!(printed("ottla x --version").trim(), concat!("ottla ", env!("CARGO_PKG_VERSION")));
    assert!(printed("ottla -h").starts_with("A broker"));
    assert_eq!(command("ottla tools"), Command::Tools);
    assert_eq!(cli("ottla --auto-format --auto-format"), cli("ottla --auto-format"));
}

#[test]
fn does_not_format_when_a_file_is_given() {
    assert!(ServeArgs::default().formats_at_start());
    let with_file = ServeArgs { file: Some("f".into()), ..ServeArgs::default() };
    assert!(!with_file.formats_at_start());
    assert!(ServeArgs { auto_format: true, ..with_file }.formats_at_start());
}

#[test]
fn names_wrong_arguments() {
    let cases = [
        ("ottla --overide a=b", "a similar argument exists: '--override'"),
        ("ottla --other", "unexpected argument '--other'"),
        ("ottla clsuter status", "'clsuter' is not a command or a file. Did you mean 'cluster'?"),
        ("ottla --override", "a value is required for '--override <KEY=VALUE>'"),
        ("ottla --override a", "'a' for '--override <KEY=VALUE>': expected KEY=VALUE"),
        ("ottla a b", "unexpected argument 'b'"),
        ("ottla -x", "unexpected argument '-x'"),
        ("ottla tools x", "unexpected argument 'x'"),
        (
            "ottla kafka-jmx --help",
            "kafka-jmx is not included. Use Kafka's own tool, or see `ottla tools` for those included",
        ),
        ("ottla storage", "Usage: ottla storage <COMMAND>"),
        ("ottla storage foo", "unrecognized subcommand 'foo'"),
        ("ottla storage restore --from x", "invalid value 'x' for '--from <ID>'"),
        ("ottla storage restore --brokers 1,-2", "expected node ids, such as 1,2,3"),
        ("ottla storage format -c f", "not provided:\n  --cluster-id"),
        ("ottla storage format -t x", "not provided:\n  --config"),
        ("ottla storage format -c", "a value is required for '--config"),
        (
            "ottla storage format -t a -c b -s -N",
            "'--standalone' cannot be used with '--no-initial-controllers'",
        ),
        ("ottla storage format -t a -c b -x", "unexpected argument '-x'"),
        ("ottla storage restore --dry-rn", "a similar argument exists: '--dry-run'"),
        ("ottla storage random-uuid x", "unexpected argument 'x'"),
        ("ottla storage check d --cut", "unexpected argument '--cut'"),
        ("ottla storage salvage -y", "not provided:\n  <LOG_DIR>"),
        ("ottla storage info", "not provided:\n  --config"),
    ];
    for (line, message) in cases {
        let error = cli(line).expect_err(line);
        assert!(error.contains(message), "{line}: {error}");
    }
}

#[test]
fn accepts_the_arguments_of_kafka_storage() {
    let format = |line: &str| match command(line) {
        Command::Storage(Storage::Kafka(StorageCommand::Format(args))) => args,
        other => panic!("{line}: {other:?}"),
    };
    let args = format("kafka-storage.sh format -t=-abc -c f -g -s -r 4.4 -f a=1 --feature b=2 -S x");
    assert_eq!(args.cluster_id, "-abc");
    assert_eq!(args.config, PathBuf::from("f"));
    assert!(args.ignore_formatted);
    assert_eq!(args.quorum(), InitialQuorum::Standalone);
    assert_eq!(args.release_version.as_deref(), Some("4.4"));
    assert_eq!(args.features, ["a=1", "b=2"]);
    assert_eq!(args.scram, ["x"]);
    assert_eq!(format("ottla storage format --config f --cluster-id -x").cluster_id, "-x");
    assert_eq!(format("ottla storage format -c f -t x").quorum(), InitialQuorum::Unspecified);
    assert_eq!(format("ottla storage format -c f -t x -N").quorum(), InitialQuorum::NoInitialControllers);
    assert_eq!(
        format("ottla storage format -c f -t x -I 1@h:2:d").quorum(),
        InitialQuorum::InitialControllers("1@h:2:d".into())
    );
    assert_eq!(
        command("kafka-storage random-uuid"),
        Command::Storage(Storage::Kafka(StorageCommand::RandomUuid))
    );
    let info = StorageCommand::Info { config: "f".into() };
    assert_eq!(command("ottla storage info -c f"), Command::Storage(Storage::Kafka(info)));
    for line in [
        "ottla storage -h",
        "ottla storage format --help",
        "ottla storage info -h",
        "ottla storage random-uuid -h",
    ] {
        assert!(printed(line).contains("Usage: ottla storage"), "{line}");
    }
}
