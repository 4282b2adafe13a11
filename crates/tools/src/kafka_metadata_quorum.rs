//! `kafka-metadata-quorum`: shows the state of the metadata quorum, and adds and removes controllers.

mod change;
mod describe;

use ottla_client::Client;

use crate::{
    Console, Exception, Exit, Result, Settings, connect, java,
    options::{BROKERS, CONTROLLERS, flag, value},
    subcommands::{Command, ParsedCommand, Program},
    wait,
};

static PROGRAM: Program = Program {
    name: "kafka-metadata-quorum",
    about: "This tool shows the quorum of controllers and changes its members.",
    options: &[
        value(
            "command-config",
            "FILE",
            "File with settings of the client, such as its credentials. add-controller also reads the settings of the \
             new controller from this file.",
        ),
        BROKERS.one_of(),
        CONTROLLERS.one_of(),
    ],
    commands: &[
        Command {
            name: "describe",
            help: "Shows the state of the quorum.",
            options: &[
                flag("status", "Prints a summary."),
                flag("replication", "Prints a table with the progress of each node."),
                flag("human-readable", "With --replication: prints relative times, not timestamps."),
            ],
        },
        Command {
            name: "add-controller",
            help: "Adds the controller of --command-config to the quorum.",
            options: &[flag("dry-run", "Only prints what would be done.")],
        },
        Command {
            name: "remove-controller",
            help: "Removes a controller from the quorum.",
            options: &[
                value("controller-id", "ID", "Node id of the controller.").short('i').required(),
                value("controller-directory-id", "ID", "Id of its metadata directory.").short('d').required(),
                flag("dry-run", "Only prints what would be done."),
            ],
        },
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let command = PROGRAM.parse(args).map_err(|stop| stop.exit(0))?;
    execute(&command, console).map_err(Exit::with_terse_message)
}

fn execute(command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let file = command.value("command-config");
    if let Some(file) = file.filter(|file| !std::path::Path::new(file).exists()) {
        return Err(Exception::terse(format!("Properties file {file} does not exists!")).into());
    }
    let id = command.value("controller-id").map(java::parse_int).transpose()?;
    let properties = Settings::load(file)?;
    let client = connect(&command.settings(file)?)?;
    let dry_run = command.has("dry-run");
    Ok(wait(async {
        match (command.name, id) {
            ("add-controller", _) if file.is_none() => Err(Exception::terse(
                "You must supply the configuration file of the controller you are adding when using add-controller.",
            )),
            ("add-controller", _) => change::add(&client, &properties, dry_run, console).await,
            ("remove-controller", Some(id)) => {
                let directory = command.value("controller-directory-id").unwrap_or_default();
                change::remove(&client, id, directory, dry_run, console).await
            }
            _ => describe(&client, command, console).await,
        }
    })?)
}

async fn describe(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<()> {
    let human_readable = command.has("human-readable");
    match (command.has("status"), command.has("replication")) {
        (true, true) => Err(Exception::terse(
            "Only one of --status or --replication should be specified with describe sub-command",
        )),
        (false, false) => Err(Exception::terse(
            "One of --status or --replication must be specified with describe sub-command",
        )),
        (false, true) => describe::replication(client, human_readable, console).await,
        (true, false) if human_readable => {
            Err(Exception::terse("The option --human-readable is only supported along with --replication"))
        }
        (true, false) => describe::status(client, console).await,
    }
}
