//! The input and output of the web console's page handlers. A handler gets a [`Request`], and returns a
//! [`Reply`] or a [`PageError`].
//!
//! A request holds the URL parameters, the form and the logged-in user, and creates the Kafka clients through
//! which the page talks to the cluster. These clients connect to the inter-broker listener with this node's
//! credentials, and then send `OttlaActAs`, which makes the broker apply the user's ACLs to the connection.
//! That request is signed with keys from the metadata log, which proves that it comes from a node.
//!
//! | Client | Acts as | Memory for its responses |
//! |---|---|---|
//! | `client` | the user | the page's [`ResponseBudget`], beyond which the page is restarted with more |
//! | `fetcher` | the user | a pool for fetched batches, which all pages share |
//! | `new_client` | the user | not accounted for |
//! | `client_of_node` | this node | the page's [`ResponseBudget`] |

use std::{
    str::FromStr,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use axum::http::StatusCode;
use maud::Html;
use ottla_client::{Client, ClientOptions, Error, PeerOptions, text};
use ottla_codec::messages::OttlaActAsRequest;
use ottla_http::RemoteClient;
use ottla_security_core::{Principal, relay};
use ottla_types::{ErrorCode, SharedSort as _};
use tokio::sync::watch;

use crate::{ConsoleState, html, memory::ResponseBudget};

/// Timeout for a read-only request to the cluster. A node that takes longer counts as down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a fetch, which may have to wait until other pages release memory.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of parameters of a request. Further ones are ignored.
const MAX_PARAMETERS: usize = 64;

pub(crate) type Result<T, E = PageError> = std::result::Result<T, E>;

/// An HTTP request that has passed the cross-site checks in `guard`.
#[derive(Clone)]
pub(crate) struct Request {
    pub shared: Arc<ConsoleState>,
    /// `None` before the login.
    pub user: Option<Principal>,
    /// The session id from the cookie, or an empty string.
    pub session: String,
    pub remote: RemoteClient,
    /// The new session, if this request is an attempt to log in.
    pub login: Option<Result<String>>,
    /// The CSRF token that each form of this user must contain.
    pub token: String,
    pub is_post: bool,
    pub path: String,
    pub query: Vec<(String, String)>,
    form: Arc<Vec<(String, String)>>,
    response_budget: Arc<ResponseBudget>,
    client: OnceLock<Arc<Client>>,
    fetcher: OnceLock<Arc<Client>>,
    /// A reference to this request, for passing it to another thread.
    pub this: Weak<Self>,
    /// Has a receiver while the browser waits for the page.
    connection: watch::Sender<()>,
}

/// The result of a page.
pub(crate) enum Reply {
    Page {
        status: StatusCode,
        title: String,
        body: Html,
    },
    /// An HTML fragment for the browser script.
    Fragment(Html),
    /// A download.
    File {
        name: String,
        bytes: Vec<u8>,
    },
    /// `session` is a new value for the cookie.
    Redirect {
        to: String,
        session: Option<String>,
    },
}

impl Reply {
    pub(crate) fn page(title: impl Into<String>, body: Html) -> Result<Self> {
        Ok(Self::Page { status: StatusCode::OK, title: title.into(), body })
    }

    pub(crate) fn to(to: String) -> Self {
        Self::Redirect { to, session: None }
    }
}

/// The reason why a page or a change has failed. The text also tells the user what to do.
#[derive(Clone, Debug)]
pub(crate) struct PageError {
    pub status: StatusCode,
    pub text: String,
}

impl PageError {
    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, text: text.into() }
    }

    pub(crate) fn missing(text: impl Into<String>) -> Self {
        Self { status: StatusCode::NOT_FOUND, text: text.into() }
    }

    pub(crate) fn busy(text: impl Into<String>) -> Self {
        Self { status: StatusCode::TOO_MANY_REQUESTS, text: text.into() }
    }
}

impl From<Error> for PageError {
    fn from(error: Error) -> Self {
        use ErrorCode as Code;
        let is_setup =
            matches!(error, Error::Handshake { .. } | Error::Authentication { .. } | Error::Malformed { .. });
        let (status, remedy) = match error.code() {
            Code::CLUSTER_AUTHORIZATION_FAILED
            | Code::TOPIC_AUTHORIZATION_FAILED
            | Code::GROUP_AUTHORIZATION_FAILED
            | Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => (StatusCode::FORBIDDEN, ""),
            Code::UNKNOWN_TOPIC_OR_PARTITION | Code::GROUP_ID_NOT_FOUND => {
                (StatusCode::NOT_FOUND, " Check the name.")
            }
            Code::NON_EMPTY_GROUP | Code::UNKNOWN_MEMBER_ID => {
                (StatusCode::CONFLICT, " Stop the group's members first.")
            }
            Code::SECURITY_DISABLED => (StatusCode::CONFLICT, " Set authorizer.class.name to use ACLs."),
            _ if is_setup => (StatusCode::SERVICE_UNAVAILABLE, ""),
            _ if error.clone().retriable_if_temporary().is_retriable() => {
                (StatusCode::SERVICE_UNAVAILABLE, " The overview shows which nodes are down.")
            }
            _ => (StatusCode::BAD_REQUEST, ""),
        };
        let description = match error {
            Error::UnknownNode { id: Some(..0), .. } => "The partition has no leader.".into(),
            error => html::sentence(&error.to_string()),
        };
        Self { status, text: description + remedy }
    }
}

impl Request {
    pub(crate) fn new(
        shared: Arc<ConsoleState>,
        (path, query, form): (&str, &str, &[u8]),
        (user, session, remote): (Option<Principal>, &str, RemoteClient),
        token: String,
        is_post: bool,
    ) -> Self {
        let parse = |bytes| form_urlencoded::parse(bytes).into_owned().take(MAX_PARAMETERS).collect();
        Self {
            shared,
            user,
            session: session.into(),
            remote,
            login: None,
            token,
            is_post,
            path: path.into(),
            query: parse(query.as_bytes()),
            form: Arc::new(parse(form)),
            response_budget: Arc::default(),
            client: OnceLock::new(),
            fetcher: OnceLock::new(),
            this: Weak::new(),
            connection: watch::Sender::new(()),
        }
    }

    /// Returns a copy of the request for one attempt to render its page. A page that exceeds its
    /// `response_budget` is attempted again with a larger one.
    pub(crate) fn begin(
        &self,
        connection: watch::Sender<()>,
        response_budget: Arc<ResponseBudget>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self { this: this.clone(), connection, response_budget, ..self.clone() })
    }

    /// True if the connection has ended. Long loops must check it.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.connection.is_closed()
    }

    /// Waits until the connection has ended.
    pub(crate) async fn wait_until_abandoned(&self) {
        self.connection.closed().await;
    }

    /// True for a submitted form, unless it only requests a preview.
    pub(crate) fn is_change(&self) -> bool {
        self.is_post && self.param("preview").is_none()
    }

    /// Returns a field of the form, or else a parameter of the URL.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.form.iter().chain(&self.query).find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Same as [`param`](Self::param), but a missing value is empty.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.param(name).unwrap_or_default()
    }

    /// True if a check box is set.
    pub(crate) fn is_checked(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// Returns a value, or a default in place of an empty one.
    pub(crate) fn param_or<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        Some(self.text(name)).filter(|text| !text.is_empty()).unwrap_or(default)
    }

    /// Returns a value that must not be empty.
    pub(crate) fn required_text(&self, name: &str) -> Result<&str> {
        let text = Some(self.text(name)).filter(|text| !text.is_empty());
        text.ok_or_else(|| PageError::invalid(format!("Enter a {name}.")))
    }

    /// Parses a numeric parameter. Returns `None` if it is missing or empty.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.parse().map_err(|_| PageError::invalid(format!("Enter a valid number for {name}.")))
        };
        Some(self.text(name).trim()).filter(|text| !text.is_empty()).map(parse).transpose()
    }

    /// Parses a required numeric parameter.
    pub(crate) fn required<T: FromStr>(&self, name: &str) -> Result<T> {
        self.number(name)?.ok_or_else(|| PageError::invalid(format!("Enter a number for {name}.")))
    }

    /// Returns the URL of this page.
    pub(crate) fn url(&self) -> String {
        self.url_with(&[])
    }

    /// Returns the URL of this page with the parameters in `changed` added or replaced.
    pub(crate) fn url_with(&self, changed: &[(&str, &str)]) -> String {
        let kept = self.query.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let kept = kept.filter(|(name, _)| *name != "done" && changed.iter().all(|(other, _)| other != name));
        html::url(&self.path, &kept.chain(changed.iter().copied()).collect::<Vec<_>>())
    }

    /// Returns the wall time in milliseconds since 1970.
    pub(crate) fn now(&self) -> i64 {
        self.shared.dependencies.clock.wall().0
    }

    pub(crate) fn may_change(&self) -> bool {
        !self.shared.config().console.is_read_only
    }

    /// Returns the client of this request. Its connections end with the request.
    pub(crate) fn client(&self) -> &Client {
        let timeout = if self.is_post { ottla_balancer_manager::CALL_TIMEOUT } else { QUERY_TIMEOUT };
        self.client.get_or_init(|| self.client_with_budget(self.options_of_user(timeout)).into())
    }

    /// Returns a client whose responses are charged to this page's [`ResponseBudget`].
    fn client_with_budget(&self, mut options: ClientOptions) -> Client {
        options.peers.response_check = Some(self.response_budget.clone());
        Client::new(options)
    }

    /// Returns a client that acts as the user, for a job that outlasts its page.
    pub(crate) fn new_client(&self, timeout: Duration) -> Client {
        Client::new(self.options_of_user(timeout))
    }

    /// Returns the client for fetches, whose responses are charged to the memory budget. A page must drop a
    /// response before it waits for the next one.
    pub(crate) fn fetcher(&self) -> &Client {
        self.fetcher.get_or_init(|| {
            let mut options = self.options_of_user(FETCH_TIMEOUT);
            options.peers.max_response_bytes = self.shared.memory.record_limit;
            options.peers.response_memory = Some(self.shared.memory.fetches.clone());
            Client::new(options).into()
        })
    }

    fn options_of_user(&self, timeout: Duration) -> ClientOptions {
        let principal = self.user.clone().unwrap_or_else(Principal::anonymous).encode();
        let address = text(&self.remote.address.to_string());
        self.options(timeout, Some(OttlaActAsRequest { principal, address, ..Default::default() }))
    }

    /// Returns a client with the node's own permissions. Its responses may only be used to reject an action
    /// of the user.
    pub(crate) fn client_of_node(&self) -> Client {
        self.client_with_budget(self.options(QUERY_TIMEOUT, None))
    }

    /// Returns the options for connecting to the brokers' inter-broker listener. With `user`, the connections
    /// act as that user, and otherwise as this node.
    fn options(&self, timeout: Duration, user: Option<OttlaActAsRequest>) -> ClientOptions {
        let dependencies = &self.shared.dependencies;
        let own_id = self.shared.config().node_id;
        let image = dependencies.image.get();
        let mut brokers: Vec<_> = image.brokers.values().collect();
        brokers.shared_sort_by_key(|broker| (broker.id != own_id, broker.fenced));
        // Only use listeners with the security protocol that this node expects. A controller's configuration
        // may name a different one, and could otherwise send a password without TLS.
        let own = self.shared.config().listeners.protocol(&dependencies.listener);
        let own = own
            .or_else(|| ottla_config::SecurityProtocol::parse(&dependencies.listener))
            .map_or(0, |it| it.id());
        let listener =
            |id| image.broker(id)?.listener(&dependencies.listener).filter(|at| at.security_protocol == own);
        let address = |id| listener(id).map(|at| (at.host.clone(), at.port));
        // The signing keys are the random incarnation ids of nodes. This node's key comes first, because only
        // the first few are used, and another node's key becomes invalid if that node restarts during a long
        // job.
        let others = brokers.iter().map(|broker| broker.id).filter(|id| *id != own_id);
        let signers: Vec<_> = [own_id].into_iter().chain(others).collect();
        let peers = PeerOptions {
            client_id: "ottla-console".into(),
            request_timeout: timeout,
            user: user.map(|user| Arc::new(relay::sign(user, &image, &signers))),
            address_override: address(own_id).zip(dependencies.own_socket).map(Arc::new),
            ..dependencies.peers.clone()
        };
        let bootstrap = brokers.iter().filter_map(|broker| address(broker.id)).collect();
        ClientOptions { bootstrap, controllers: false, peers, timeout, notice: None }
    }

    /// Returns an advertised address for clients, and true if its listener uses TLS or SASL.
    pub(crate) fn client_address(&self) -> (String, bool) {
        let image = self.shared.dependencies.image.get();
        let broker = image.broker(self.shared.config().node_id).or_else(|| image.brokers.values().next());
        let listeners = broker.map_or(&[][..], |broker| &broker.listeners);
        // Prefer any listener to the inter-broker one.
        let listener = listeners.iter().min_by_key(|at| *at.name == *self.shared.dependencies.listener);
        let address = listener.map(|at| html::address(&at.host, at.port)).unwrap_or_default();
        (address, listener.is_some_and(|at| at.security_protocol != 0))
    }

    /// Returns a command of Ottla's tools, with the options that connect it to this cluster.
    pub(crate) fn command(&self, tool: &str, arguments: &[&str]) -> String {
        let (address, is_secured) = self.client_address();
        let mut words = vec!["ottla", tool, "--bootstrap-server", &address];
        if is_secured {
            words.extend(["--command-config", "client.properties"]);
        }
        words.iter().chain(arguments).map(|word| html::quoted(word)).collect::<Vec<_>>().join(" ")
    }

    /// Same as [`command`](Self::command), but ends with `names`, which may look like options.
    pub(crate) fn command_on(&self, tool: &str, options: &[&str], names: &[&str]) -> String {
        let end_of_options = names.iter().any(|name| name.starts_with('-')).then_some("--");
        self.command(tool, &[options, end_of_options.as_slice(), names].concat())
    }
}
