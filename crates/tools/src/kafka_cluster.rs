//! `kafka-cluster`: prints the cluster's id and nodes, and removes brokers from the cluster.

use ottla_client::{Client, Cluster, Node};
use ottla_types::ErrorCode;

use crate::{
    Console, Exception, Exit, Result, connect, java,
    options::{BROKERS, CONFIG, CONTROLLERS, Opt, flag, value},
    subcommands::{Command, ParsedCommand, Program},
    wait,
};

const SERVER: Opt = BROKERS.short('b').one_of();
const CONTROLLER: Opt = CONTROLLERS.short('C').one_of();
const OLD_CONFIG: Opt = value("config", "FILE", "Deprecated: the same as --command-config.");
const CLIENT_CONFIG: Opt = CONFIG.short('c');

static PROGRAM: Program = Program {
    name: "kafka-cluster",
    about: "This tool shows the cluster and its nodes.",
    options: &[],
    commands: &[
        Command {
            name: "cluster-id",
            help: "Prints the id of the cluster.",
            options: &[OLD_CONFIG, CLIENT_CONFIG, SERVER, CONTROLLER],
        },
        Command {
            name: "unregister",
            help: "Unregisters a broker that has permanently left the cluster.",
            options: &[
                OLD_CONFIG,
                CLIENT_CONFIG,
                value("id", "ID", "Id of the broker.").short('i').required(),
                SERVER,
                CONTROLLER,
            ],
        },
        Command {
            name: "list-endpoints",
            help: "Prints the addresses of all brokers or controllers.",
            options: &[
                OLD_CONFIG,
                CLIENT_CONFIG,
                flag("include-fenced-brokers", "Also prints brokers that are not running."),
                SERVER,
                CONTROLLER,
            ],
        },
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let command = PROGRAM.parse(args).map_err(|stop| stop.exit(1))?;
    execute(&command, console).map_err(Exit::with_message)
}

fn execute(command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let id = command.value("id").map(java::parse_int).transpose()?;
    if command.has("config") && command.has("command-config") {
        let text = "--config and --command-config cannot be specified together.";
        return Err(Exception::new("net.sourceforge.argparse4j.inf.ArgumentParserException", text).into());
    }
    if command.has("config") {
        let advice = "Use --command-config instead.";
        console.line(format_args!(
            "Option --config has been deprecated and will be removed in a future version. {advice}"
        ));
    }
    let settings = command.settings(command.value("command-config").or(command.value("config")))?;
    let controllers = command.value("bootstrap-controller");
    let include_fenced = command.has("include-fenced-brokers");
    if include_fenced && controllers.is_some() {
        let text = "The option --include-fenced-brokers is only supported with --bootstrap-server option";
        return Err(Exception::illegal_argument(text).into());
    }
    let client = connect(&settings)?;
    wait(async {
        match (command.name, id) {
            ("unregister", Some(id)) => unregister(&client, id, console).await,
            ("list-endpoints", _) => {
                let cluster =
                    if include_fenced { client.cluster_with_fenced().await } else { client.cluster().await };
                list(&cluster?, controllers.is_some(), console);
                Ok(())
            }
            _ => {
                console.line(format_args!("Cluster ID: {}", client.cluster().await?.id));
                Ok(())
            }
        }
    })
    .map_err(|exception| exception.wrap_in_execution_exception().into())
}

async fn unregister(client: &Client, id: i32, console: &mut Console) -> Result<()> {
    match client.unregister_broker(id).await.map_err(Exception::from) {
        Ok(()) => console.line(format_args!("Broker {id} is no longer registered.")),
        Err(exception) if exception.code == ErrorCode::UNSUPPORTED_VERSION => {
            console.line("The target cluster does not support the broker unregistration API.");
        }
        Err(exception) => return Err(exception),
    }
    Ok(())
}

/// Prints a table of nodes. The columns for host and rack are as wide as their longest value.
fn list(cluster: &Cluster, controllers: bool, console: &mut Console) {
    let width =
        |lengths: &mut dyn Iterator<Item = usize>, default_width| lengths.max().unwrap_or(default_width);
    let host_width = width(&mut cluster.nodes.iter().map(|node| node.address.0.chars().count()), 100);
    let racks = cluster.nodes.iter().filter_map(|node| node.rack.as_ref());
    let rack_width = width(&mut racks.map(|rack| rack.chars().count()), 10);
    let mut row = |[id, host, port, rack, state, kind]: [&str; 6]| {
        let state = if controllers { String::new() } else { format!("{state:<10} ") };
        console.line(format_args!(
            "{id:<10} {host:<host_width$} {port:<10} {rack:<rack_width$} {state}{kind:<15}"
        ));
    };
    row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    for Node { id, address: (host, port), rack, fenced } in &cluster.nodes {
        let state = if *fenced { "fenced" } else { "unfenced" };
        let kind = if controllers { "controller" } else { "broker" };
        row([&id.to_string(), host, &port.to_string(), rack.as_deref().unwrap_or("null"), state, kind]);
    }
}
