//! `kafka-configs`: shows and changes configurations, quotas and SCRAM credentials.

mod credentials;
mod entities;
mod quotas;
mod resources;
mod values;

use ottla_client::Client;
use ottla_types::ErrorCode;

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect,
    exception::Class,
    options::{BROKERS, CONFIG, CONTROLLERS, Syntax, flag, value},
    wait,
};
use entities::Entities;

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to manipulate and describe entity config for a topic, client, user, broker, ip, \
            client-metrics or group",
    options: &[
        value("add-config", "K=V,...", "Sets values. Brackets hold a value with commas: k1=v1,k2=[v2,v3]."),
        value("add-config-file", "FILE", "Sets the values of a .properties file."),
        flag("all", "With --describe: also values from configuration files, and defaults."),
        flag("alter", "Changes configurations."),
        CONTROLLERS,
        BROKERS,
        value("broker", "ID", "The broker with this id."),
        flag("broker-defaults", "Values for all brokers."),
        value("broker-logger", "ID", "Log levels of the broker with this id."),
        value("client", "ID", "Quotas of clients with this client id."),
        flag("client-defaults", "Quotas of clients without their own."),
        value("client-metrics", "NAME", "The subscription for metrics of clients with this name."),
        CONFIG,
        value("delete-config", "K,...", "Removes values."),
        flag("describe", "Shows configurations."),
        flag("entity-default", "Stands for --entity-name: the defaults of the type before it."),
        value("entity-name", "NAME", "Name of the entity whose type was given with --entity-type."),
        value(
            "entity-type",
            "TYPE",
            "topics, clients, users, brokers, broker-loggers, ips, client-metrics or groups.",
        ),
        value("group", "ID", "The group with this id."),
        value("ip", "ADDRESS", "Limits for connections from this address."),
        flag("ip-defaults", "Limits for connections from addresses without their own."),
        value("topic", "NAME", "The topic with this name."),
        value("user", "NAME", "Quotas and SCRAM credentials of this user."),
        flag("user-defaults", "Quotas of users without their own."),
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(|exit| match exit {
        Exit::Uncaught(error) if is_plain(&error) => Exit::refused(format!("{error}\n")),
        Exit::Uncaught(error) => {
            let args = args.join(" ");
            Exit::refused(format!(
                "Error while executing config command with args '{args}'\n{}",
                error.trace()
            ))
        }
        printed => printed,
    })
}

/// True if Kafka's tool prints only the message of an exception.
fn is_plain(error: &Exception) -> bool {
    const PLAIN_CODES: [ErrorCode; 3] =
        [ErrorCode::INVALID_CONFIG, ErrorCode::INVALID_TOPIC_EXCEPTION, ErrorCode::UNSUPPORTED_VERSION];
    match error.class {
        Class::IllegalArgument | Class::NumberFormat | Class::OptionParser(_) => true,
        Class::Code(code) => PLAIN_CODES.contains(&code),
        Class::NoSuchFile | Class::Terse | Class::Other(_) => false,
    }
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    let action = options.action(&["describe", "alter"], "--describe, --alter")?;
    options.exclude("describe", &["add-config", "delete-config"])?;
    let entities = Entities::new(&options)?;
    let client = connect(&Settings::of(&options)?)?;
    if action == "describe" {
        return Ok(wait(describe(&client, &options, &entities, console))?);
    }
    if entities.kinds.len() != entities.names.len() {
        return Err(
            Exception::illegal_argument("An entity name must be specified for every entity type").into()
        );
    }
    wait(alter(&client, &options, &entities))?;
    match (entities.kinds[0], entities.names[0].as_str()) {
        (kind, "") => {
            console.line(format_args!("Completed updating default config for {kind} in the cluster."))
        }
        (kind, name) => {
            console.line(format_args!("Completed updating config for {} {name}.", entities::singular(kind)));
        }
    }
    Ok(())
}

async fn describe(
    client: &Client,
    options: &ParsedOptions,
    entities: &Entities,
    console: &mut Console,
) -> Result<()> {
    match entities.kinds[0] {
        "users" | "clients" => {
            quotas::describe(client, entities, console).await?;
            credentials::describe(client, entities, console).await
        }
        "ips" => quotas::describe(client, entities, console).await,
        kind => {
            let name = entities.names.first().map(String::as_str);
            resources::describe(client, kind, name, options.has("all"), console).await
        }
    }
}

async fn alter(client: &Client, options: &ParsedOptions, entities: &Entities) -> Result<()> {
    let changes = values::Changes { added: values::added(options)?, deleted: values::deleted(options) };
    match entities.kinds[0] {
        "users" | "clients" => quotas::alter_user_or_client(client, entities, &changes).await,
        "ips" => quotas::alter_ip(client, entities, &changes).await,
        kind => resources::alter(client, kind, &entities.names[0], &changes).await,
    }
}
