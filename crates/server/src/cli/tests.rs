//! Tests of the command line.

use super::*;

fn cli(line: &str) -> Result<Cli, String> {
    parse(line.split(' ').map(OsString::from)).map_err(|error| error.message)
}

#[test]
fn accepts_the_arguments_of_kafka_server_start() {
    assert_eq!(cli("ottla"), Ok(Cli::Serve(ServeArgs::default())));
    let full = cli(
        "ottla --override a=b server.properties --override c=d=e --auto-format --check-config --print-config",
    );
    let expected = ServeArgs {
        file: Some("server.properties".into()),
        overrides: vec!["a=b".into(), "c=d=e".into()],
        auto_format: true,
        check_config: true,
        try_bucket: false,
        print_config: true,
    };
    assert_eq!(full, Ok(Cli::Serve(expected)));
    assert_eq!(cli("ottla --try-bucket"), cli("ottla --check-config --try-bucket"));
    assert_eq!(cli("ottla --override=a=b"), cli("ottla --override a=b"));
    assert_eq!(cli("ottla x --version"), Ok(Cli::Version));
    assert!(matches!(cli("ottla -h"), Ok(Cli::Help(..))));
    assert_eq!(cli("ottla tools"), Ok(Cli::Tools));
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
        ("ottla --overide a=b", "unrecognized arguments: '--overide'. Did you mean '--override'?"),
        ("ottla --other", "unrecognized arguments: '--other'"),
        ("ottla clsuter status", "'clsuter' is no command and no file. Did you mean 'cluster'?"),
        ("ottla --override", "argument --override: expected KEY=VALUE"),
        ("ottla --override a", "argument --override: expected KEY=VALUE, but read 'a'"),
        ("ottla a b", "unrecognized arguments: 'b'"),
        ("ottla -x", "unrecognized arguments: '-x'"),
        ("ottla tools x", "unrecognized arguments: 'x'"),
        (
            "ottla kafka-jmx --help",
            "kafka-jmx is not included. `ottla tools` lists the tools that are. Kafka's own work, too",
        ),
        ("ottla storage", "too few arguments"),
        (
            "ottla storage foo",
            "invalid choice: 'foo' (choose from 'info', 'format', 'random-uuid', 'check', 'restore')",
        ),
        ("ottla storage restore --from x", "argument --from: 'x' is not the id of a backup"),
        ("ottla storage restore --brokers 1,-2", "argument --brokers: expected node ids, such as 1,2,3"),
        ("ottla storage format", "argument --cluster-id/-t is required"),
        ("ottla storage format -t x", "argument --config/-c is required"),
        ("ottla storage format -c", "argument --config/-c: expected one argument"),
        (
            "ottla storage format -t a -c b -s -N",
            "argument --no-initial-controllers/-N: not allowed with argument --standalone/-s",
        ),
        ("ottla storage format -t a -c b -x", "unrecognized arguments: '-x'"),
        ("ottla storage restore --dry-rn", "unrecognized arguments: '--dry-rn'. Did you mean '--dry-run'?"),
        ("ottla storage random-uuid x", "unrecognized arguments: 'x'"),
        ("ottla storage info", "argument --config/-c is required"),
    ];
    for (line, message) in cases {
        assert_eq!(cli(line), Err(message.into()), "{line}");
    }
}

#[test]
fn accepts_the_arguments_of_kafka_storage() {
    let format = |line: &str| match cli(line) {
        Ok(Cli::Storage(StorageCommand::Format(args))) => args,
        other => panic!("{line}: {other:?}"),
    };
    let args = format("kafka-storage.sh format -t=-abc -c f -g -s -r 4.4 -f a=1 --feature b=2 -S x");
    assert_eq!(args.cluster_id, "-abc");
    assert_eq!(args.config, PathBuf::from("f"));
    assert!(args.ignore_formatted);
    assert_eq!(args.quorum, Quorum::Standalone);
    assert_eq!(args.release_version.as_deref(), Some("4.4"));
    assert_eq!(args.features, ["a=1", "b=2"]);
    assert_eq!(args.scram, ["x"]);
    assert_eq!(format("ottla storage format --config f --cluster-id -x").cluster_id, "-x");
    assert_eq!(format("ottla storage format -c f -t x").quorum, Quorum::Unspecified);
    assert_eq!(format("ottla storage format -c f -t x -N").quorum, Quorum::NoInitialControllers);
    assert_eq!(
        format("ottla storage format -c f -t x -I 1@h:2:d").quorum,
        Quorum::InitialControllers("1@h:2:d".into())
    );
    assert_eq!(cli("kafka-storage random-uuid"), Ok(Cli::Storage(StorageCommand::RandomUuid)));
    let info = StorageCommand::Info { config: "f".into() };
    assert_eq!(cli("ottla storage info -c f"), Ok(Cli::Storage(info)));
    for line in [
        "ottla storage -h",
        "ottla storage format --help",
        "ottla storage info -h",
        "ottla storage random-uuid -h",
    ] {
        assert!(matches!(cli(line), Ok(Cli::Help(..))), "{line}");
    }
}
