//! `ottla acl`: lists, creates and deletes ACLs.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::Subcommand;
use ottla_client::{Acl, Client};
use ottla_security_core::acl::{Operation, Resource, ResourceKind};
use serde_json::{Value, json};

use super::{Connection, Output, count, output::table_of, prompt::Consent};
use crate::kafka_acls::acl::{operation, role_operations, supported};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla acl create --principal ann --producer --topic orders
  ottla acl create --principal bob --consumer --topic orders --group billing
  ottla acl list --topic orders";

const COLUMNS: &[&str] =
    &["principal", "permission", "operation", "resource_type", "resource_name", "pattern_type", "host"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Lists all ACLs, or those that match the options
    #[command(alias = "ls", after_help = "Examples:\n  ottla acl list\n  ottla acl list --principal ann")]
    List(Selection),
    /// Allows or denies operations, and asks first if that can lock you out
    #[command(after_help = "Examples:
  ottla acl create --principal ann --producer --topic orders
  ottla acl create --principal bob --consumer --topic orders --group billing
  ottla acl create --principal eve --deny --operation read,describe --topic hr. --prefixed")]
    Create {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        consent: Consent,
    },
    /// Deletes the ACLs that match the options
    #[command(
        alias = "rm",
        after_help = "Examples:
  ottla acl delete --principal ann --dry-run
  ottla acl delete --principal bob --consumer --topic orders --group billing"
    )]
    Delete {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct Selection {
    /// A user's name, or a principal such as User:ann. May be repeated
    #[arg(long, value_name = "NAME")]
    principal: Vec<String>,
    /// A topic, or '*' for all. May be repeated
    #[arg(long, short, value_name = "NAME")]
    topic: Vec<String>,
    /// A group, or '*' for all. May be repeated
    #[arg(long, short, value_name = "ID")]
    group: Vec<String>,
    /// A transactional id, or '*' for all. May be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster as a resource
    #[arg(long)]
    cluster: bool,
    /// Takes the names as prefixes
    #[arg(long)]
    prefixed: bool,
    /// Operations such as read, write, describe or all, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_operation)]
    operation: Vec<i8>,
    /// Write, Describe and Create on the topics, and Write and Describe on the transactional ids
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny"])]
    producer: bool,
    /// Read and Describe on the topics, and Read on the groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["operation", "deny"])]
    consumer: bool,
    /// ACLs that deny the operations, which takes precedence over those that allow them
    #[arg(long)]
    deny: bool,
    /// IP address of the client [default: any]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
}

fn parse_operation(text: &str) -> Result<i8, String> {
    let known = || Operation::ALL.map(|it| Acl::operation_name(it as i8)).join(", ");
    Some(operation(&text.replace(['-', '_'], "")))
        .filter(|code| *code != 0)
        .ok_or_else(|| format!("choose from All, {}", known()))
}

impl Selection {
    fn resources(&self) -> Vec<(ResourceKind, &str)> {
        let named = [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((ResourceKind::Cluster, Resource::CLUSTER.name))).collect()
    }

    /// Returns the selected operations on a resource type, or `None` if the options name no operations.
    fn operations(&self, kind: ResourceKind) -> Option<Vec<i8>> {
        let has_role =
            |role: &str| (role == "producer" && self.producer) || (role == "consumer" && self.consumer);
        let of_roles = (self.producer || self.consumer).then(|| role_operations(has_role, kind as i8));
        of_roles.or_else(|| (!self.operation.is_empty()).then(|| self.operation.clone()))
    }

    /// True if an ACL has everything that the options name.
    fn matches(&self, acl: &Acl) -> bool {
        let resources = self.resources();
        (self.principal.is_empty()
            || self.principal.iter().any(|name| Acl::principal_of(name) == acl.principal))
            && (resources.is_empty() || resources.contains(&(acl.kind, acl.name.as_str())))
            && self.operations(acl.kind).is_none_or(|all| all.contains(&acl.operation))
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && (!self.prefixed || acl.is_prefix)
            && if acl.allows { !self.deny } else { !self.producer && !self.consumer }
    }

    /// Returns an ACL for each principal, resource and operation.
    fn acls(&self) -> Result<Vec<Acl>> {
        let resources = self.resources();
        ensure!(!self.principal.is_empty(), "an ACL needs a principal. Add --principal");
        ensure!(
            !resources.is_empty(),
            "an ACL needs a resource. Add --topic, --group, --transactional-id or --cluster"
        );
        let mut acls = BTreeSet::new();
        for (kind, name) in resources {
            let operations = self.operations(kind).unwrap_or_default();
            let valid = supported(kind as i8);
            ensure!(
                !operations.is_empty() && operations.iter().all(|it| valid.contains(it)),
                "the {} {name} needs --operation with some of: {}",
                kind.name(),
                Vec::from_iter(valid.iter().copied().map(Acl::operation_name)).join(", ")
            );
            for principal in &self.principal {
                acls.extend(operations.iter().map(|&operation| Acl {
                    principal: Acl::principal_of(principal),
                    kind,
                    name: name.into(),
                    is_prefix: self.prefixed && kind != ResourceKind::Cluster,
                    operation,
                    allows: !self.deny,
                    host: self.host.clone().unwrap_or("*".into()),
                }));
            }
        }
        Ok(acls.into_iter().collect())
    }
}

/// Runs the subcommand, and returns the exit code.
pub(super) async fn run(command: &Command, connection: &Connection, output: &mut Output) -> Result<u8> {
    let client = &connection.connect().await?;
    let matching = async |selection: &Selection| {
        anyhow::Ok(Vec::from_iter(client.all_acls().await?.into_iter().filter(|acl| selection.matches(acl))))
    };
    match command {
        Command::List(selection) => output.list(COLUMNS, objects(&matching(selection).await?)),
        Command::Create { selection, consent } => {
            let acls = selection.acls()?;
            let number = count(acls.len(), "ACL");
            let may_lock_out = preview(client, connection, &acls, true, output).await?;
            let is_applied =
                if may_lock_out { consent.ask(&format!("Create {number}?"))? } else { !consent.dry_run };
            if is_applied {
                client.create_acls(acls.iter().map(Acl::creation).collect()).await?;
            }
            output.finish_change(is_applied, format!("Created {number}."), json!({ "acls": objects(&acls) }))
        }
        Command::Delete { selection, consent } => {
            ensure!(
                *selection != Selection::default(),
                "this would delete all ACLs. Add --principal or a resource"
            );
            let acls = matching(selection).await?;
            ensure!(!acls.is_empty(), "no ACL matches the options. `ottla acl list` shows all");
            let number = count(acls.len(), "ACL");
            preview(client, connection, &acls, false, output).await?;
            let is_applied = consent.ask(&format!("Delete {number}?"))?;
            if is_applied {
                client.delete_acls(acls.iter().map(Acl::filter).collect()).await?;
            }
            output.finish_change(is_applied, format!("Deleted {number}."), json!({ "acls": objects(&acls) }))
        }
    }
}

/// Prints the ACLs that are created or deleted. Warns and returns true if that can lock out the caller.
async fn preview(
    client: &Client,
    connection: &Connection,
    changed: &[Acl],
    are_new: bool,
    output: &mut Output,
) -> Result<bool> {
    output.line_now(table_of(COLUMNS, &objects(changed)));
    if changed.iter().all(|acl| acl.kind != ResourceKind::Cluster) {
        return Ok(false);
    }
    let all = client.all_acls().await?;
    let before = Vec::from_iter(all.iter().filter(|acl| acl.kind == ResourceKind::Cluster));
    let mut after = Vec::from_iter(before.iter().copied().filter(|acl| !changed.contains(acl)));
    after.extend(changed.iter().filter(|acl| are_new && acl.kind == ResourceKind::Cluster));
    let loses = |principal: &str| Access::of(&after, principal) < Access::of(&before, principal);
    let may_lock_out = match connection.principal() {
        Some(caller) => loses(&caller),
        // The caller can be anyone, including someone whom no ACL names.
        None => loses("") || before.iter().chain(&after).any(|acl| loses(&acl.principal)),
    };
    if may_lock_out {
        output.line_now(
            "Warning: This can take Alter on the cluster away from you. Unless you are in super.users, you can \
             then no longer change ACLs or users.",
        );
    }
    Ok(may_lock_out)
}

/// Whether a principal has Alter on the cluster, which is needed to undo a change of ACLs.
#[derive(PartialEq, PartialOrd)]
enum Access {
    Denied,
    /// There are no ACLs, so `allow.everyone.if.no.acl.found` decides.
    Open,
    Allowed,
}

impl Access {
    /// Evaluates the ACLs of the cluster resource. Hosts are ignored, because the caller's is not known.
    fn of(acls: &[&Acl], principal: &str) -> Self {
        let own = acls.iter().filter(|acl| [principal, "User:*"].contains(&&*acl.principal));
        let deciding = own.filter(|acl| matches!(&*Acl::operation_name(acl.operation), "All" | "Alter"));
        match deciding.map(|acl| acl.allows).min() {
            Some(true) => Self::Allowed,
            None if acls.is_empty() => Self::Open,
            Some(false) | None => Self::Denied,
        }
    }
}

fn objects(acls: &[Acl]) -> Vec<Value> {
    let object = |acl: &Acl| {
        json!({
            "principal": acl.principal, "permission": acl.permission(), "host": acl.host,
            "operation": Acl::operation_name(acl.operation), "resource_type": acl.kind.name(),
            "resource_name": acl.name, "pattern_type": if acl.is_prefix { "prefixed" } else { "literal" },
        })
    };
    acls.iter().map(object).collect()
}
