//! `kafka-delegation-tokens`: creates, renews, expires and describes delegation tokens (KIP-48).

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use ottla_client::{Client, Destination, Error, text};
use ottla_codec::{
    ErrorCodes, Request,
    messages::{
        CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
        RenewDelegationTokenRequest, create_delegation_token_request::CreatableRenewers,
        describe_delegation_token_request::DescribeDelegationTokenOwner,
    },
};
use ottla_security_core::Principal;
use time::{OffsetDateTime, UtcOffset};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect, java,
    options::{SERVERS, Syntax, flag, optional, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to create, renew, expire, or describe delegation tokens.",
    options: &[
        SERVERS,
        value("command-config", "FILE", "REQUIRED: file with client settings, such as credentials."),
        flag("create", "Creates a token."),
        flag("describe", "Prints the tokens of --owner-principal."),
        flag("expire", "Shortens the lifetime of a token."),
        value(EXPIRY, "MS", "With --expire: the remaining lifetime. -1 expires the token at once."),
        optional("hmac", "HMAC", "With --renew and --expire: the password of the token."),
        value(
            LIFETIME,
            "MS",
            "With --create: the maximum lifetime. -1 stands for delegation.token.max.lifetime.ms.",
        ),
        optional(OWNER, "TYPE:NAME", "With --create and --describe: the owner of the token."),
        flag("renew", "Extends the lifetime of a token."),
        value(
            RENEWAL,
            "MS",
            "With --renew: the new lifetime. -1 stands for delegation.token.expiry.time.ms.",
        ),
        optional(RENEWER, "TYPE:NAME", "With --create: a principal that may renew the token."),
    ],
};

const EXPIRY: &str = "expiry-time-period";
const LIFETIME: &str = "max-life-time-period";
const OWNER: &str = "owner-principal";
const RENEWAL: &str = "renew-time-period";
const RENEWER: &str = "renewer-principal";

/// The actions, each with its required options and the options that it excludes.
const ACTIONS: [(&str, &[&str], &[&str]); 4] = [
    ("create", &[LIFETIME], &["hmac", RENEWAL, EXPIRY]),
    ("renew", &["hmac", RENEWAL], &[RENEWER, LIFETIME, EXPIRY, OWNER]),
    ("expire", &["hmac", EXPIRY], &[LIFETIME, RENEWAL, OWNER]),
    ("describe", &[], &[RENEWAL, LIFETIME, "hmac", EXPIRY]),
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    let chosen: Vec<_> = ACTIONS.into_iter().filter(|(name, ..)| options.has(name)).collect();
    let [(action, required, excluded)] = chosen[..] else {
        let text = "Command must include exactly one action: --create, --renew, --expire or --describe";
        return Err(options.usage(text));
    };
    options.require(&["bootstrap-server", "command-config"])?;
    options.require(required)?;
    options.exclude(action, excluded)?;
    // The local time zone can only be read while the process is single-threaded.
    let zone = UtcOffset::current_local_offset().unwrap_or(UtcOffset::UTC);
    let mut tool = Tool { client: connect(&Settings::of(&options)?)?, options, console, zone };
    Ok(match action {
        "create" => wait(tool.create()),
        "describe" => wait(tool.describe()),
        _ => wait(tool.change(action)),
    }?)
}

struct Tool<'a> {
    client: Client,
    options: ParsedOptions,
    console: &'a mut Console,
    zone: UtcOffset,
}

/// A row of the table of tokens.
struct Token {
    id: String,
    hmac: Bytes,
    owner: Principal,
    requester: Principal,
    renewers: Vec<Principal>,
    /// The issue time, the expiry time and the latest possible expiry time, in milliseconds since the Unix
    /// epoch.
    times: [i64; 3],
}

impl Tool<'_> {
    /// Sends a request whose response has a single error code, and checks that code.
    async fn send<R: Request<Response: ErrorCodes> + Clone + Sync>(
        &self,
        name: &str,
        request: R,
    ) -> Result<R::Response> {
        let response =
            self.client.send(name, Destination::Any, request).await.map_err(Exception::from_future)?;
        let mut result = Ok(());
        response.error_codes(0, &mut |code| result = Error::check(code, None));
        result.map(|()| response).map_err(Exception::from_future)
    }

    async fn create(&mut self) -> Result<()> {
        let renewers = self.options.principals(RENEWER)?;
        let lifetime: i64 = self.options.number(LIFETIME)?.unwrap_or(-1);
        let renewer_list = java::join(&renewers, ", ");
        self.console.line(format_args!(
            "Calling create token operation with renewers :[{renewer_list}] , max-life-time-period :{lifetime}"
        ));
        let owner = self.options.principals(OWNER)?.into_iter().next();
        let renewer = |one: &Principal| {
            let renewer = CreatableRenewers::default().with_principal_type(text(one.kind()));
            renewer.with_principal_name(text(one.name()))
        };
        let mut request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(lifetime);
        request.renewers = renewers.iter().map(renewer).collect();
        if let Some(owner) = owner {
            request.owner_principal_type = Some(text(owner.kind()));
            request.owner_principal_name = Some(text(owner.name()));
        }
        let new = self.send("createDelegationToken", request).await?;
        let token = Token {
            id: new.token_id.to_string(),
            owner: Principal::new(&new.principal_type, &new.principal_name),
            requester: Principal::new(
                &new.token_requester_principal_type,
                &new.token_requester_principal_name,
            ),
            renewers,
            times: [new.issue_timestamp_ms, new.expiry_timestamp_ms, new.max_timestamp_ms],
            hmac: new.hmac,
        };
        self.console.line(format_args!("Created delegation token with tokenId : {}", token.id));
        self.print(&[token]);
        Ok(())
    }

    /// Changes the expiry of a token. `action` is `renew` or `expire`.
    async fn change(&mut self, action: &str) -> Result<()> {
        let period: i64 =
            self.options.number(if action == "renew" { RENEWAL } else { EXPIRY })?.unwrap_or(-1);
        let hmac = self.options.value("hmac")?.unwrap_or_default();
        self.console.line(format_args!(
            "Calling {action} token operation with hmac :{hmac} , {action}-time-period :{period}"
        ));
        let malformed = |_| Exception::illegal_argument("The value of --hmac is not in base64");
        let hmac = Bytes::from(BASE64_STANDARD.decode(hmac).map_err(malformed)?);
        let expiry = if action == "renew" {
            let request = RenewDelegationTokenRequest::default().with_renew_period_ms(period);
            self.send("renewDelegationToken", request.with_hmac(hmac)).await?.expiry_timestamp_ms
        } else {
            let request = ExpireDelegationTokenRequest::default().with_expiry_time_period_ms(period);
            self.send("expireDelegationToken", request.with_hmac(hmac)).await?.expiry_timestamp_ms
        };
        let date = show_time(expiry, self.zone);
        // Kafka's tool prints no newline here.
        self.console.bytes(format!("Completed {action} operation. New expiry date : {date}").as_bytes());
        Ok(())
    }

    async fn describe(&mut self) -> Result<()> {
        let owners = self.options.principals(OWNER)?;
        self.console.line(match owners.is_empty() {
            true => "Calling describe token operation for current user.".to_owned(),
            false => format!("Calling describe token operation for owners: [{}]", java::join(&owners, ", ")),
        });
        let owner_filters = owners.iter().map(|one| {
            let owner = DescribeDelegationTokenOwner::default().with_principal_type(text(one.kind()));
            owner.with_principal_name(text(one.name()))
        });
        // An empty list selects no token. Without a list, the broker returns all that the user may see.
        let request = DescribeDelegationTokenRequest::default()
            .with_owners((!owners.is_empty()).then(|| owner_filters.collect()));
        let tokens =
            self.send("describeDelegationToken", request).await?.tokens.into_iter().map(|one| Token {
                id: one.token_id.to_string(),
                owner: Principal::new(&one.principal_type, &one.principal_name),
                requester: Principal::new(
                    &one.token_requester_principal_type,
                    &one.token_requester_principal_name,
                ),
                renewers: one
                    .renewers
                    .iter()
                    .map(|it| Principal::new(&it.principal_type, &it.principal_name))
                    .collect(),
                times: [one.issue_timestamp, one.expiry_timestamp, one.max_timestamp],
                hmac: one.hmac,
            });
        let tokens: Vec<_> = tokens.collect();
        self.console.bytes(format!("Total number of tokens : {}", tokens.len()).as_bytes());
        self.print(&tokens);
        Ok(())
    }

    fn print(&mut self, tokens: &[Token]) {
        let headings =
            ["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"];
        let rows = tokens.iter().map(|Token { id, hmac, owner, requester, renewers, times }| {
            let [issue, expiry, max] = times.map(|time| show_time(time, self.zone));
            let hmac = BASE64_STANDARD.encode(hmac);
            let renewers = format!("[{}]", java::join(renewers, ", "));
            [id.clone(), hmac, owner.to_string(), requester.to_string(), renewers, issue, expiry, max]
        });
        for row in [headings.map(str::to_owned)].into_iter().chain(rows) {
            let cells = row.iter().zip([15, 30, 15, 15, 25, 15, 15, 15]);
            let cells: Vec<_> = cells.map(|(cell, width)| format!("{cell:width$}")).collect();
            self.console.line(format_args!("\n{}", cells.join(" ")));
        }
    }
}

/// Formats milliseconds since the Unix epoch as `2026-01-31T23:59`. A time after the year 9999 is printed as
/// a number.
fn show_time(millis: i64, zone: UtcOffset) -> String {
    let time = OffsetDateTime::from_unix_timestamp(millis.div_euclid(1000)).ok();
    time.and_then(|time| time.checked_to_offset(zone)).map_or_else(
        || millis.to_string(),
        |time| format!("{}T{:02}:{:02}", time.date(), time.hour(), time.minute()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_times_in_the_local_zone() {
        let zone = UtcOffset::from_hms(1, 0, 0).expect("a zone");
        assert_eq!(show_time(1_650_000_000_006, zone), "2022-04-15T06:20");
        assert_eq!(show_time(i64::MAX, zone), i64::MAX.to_string());
    }
}
