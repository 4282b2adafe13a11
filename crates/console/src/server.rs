//! The table of pages, and the steps that take an HTTP request to its page: cross-site and CSRF checks,
//! session lookup, form parsing, and rendering.

mod scheduling;

use std::{hash::BuildHasher as _, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::Request as HttpRequest,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::{MethodFilter, on},
};
use futures::{FutureExt as _, future::LocalBoxFuture};
use ottla_http::{RemoteClient, Reservation, UploadError};
pub(crate) use scheduling::LargePages;

use crate::{
    ConsoleState, guard, html,
    pages::*,
    request::{PageError, Reply, Request, Result},
    sessions::constant_time_eq,
};

/// Maximum number of pages that are rendered at a time. Further requests wait.
pub(crate) const MAX_PAGES: usize = 8;
/// Maximum size of a form in bytes. A larger form is refused.
const MAX_FORM: usize = 64 << 10;
/// The same limit for a form with a record or a schema. It is lower if the memory budget is small.
const MAX_RECORD_FORM: usize = 4 << 20;
/// The pages with such forms.
const LARGE_FORMS: [&str; 3] = ["/topics/write", "/schemas/try", "/schemas/register"];
/// Bytes reserved for the rows and the HTML of a page with records. The limits of those pages keep them below
/// it.
const PAGE_BYTES: usize = 3 << 20;

/// Lifetime in seconds of the cookie that identifies a browser that has logged in before.
const PRIORITY_COOKIE_SECONDS: u32 = 30 * 86_400;
/// Timeout for receiving a form.
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

type Page = for<'a> fn(&'a Request) -> LocalBoxFuture<'a, Result<Reply>>;

macro_rules! pages {
    ($($path:literal => $page:path,)*) => {
        const PAGES: &[(&str, Page)] = &[$(($path, |request| $page(request).boxed_local()),)*];
    };
}

pages! {
    "/" => overview::show,
    "/login" => login::authenticate,
    "/logout" => login::log_out,
    "/topics" => topics::list,
    "/topics/show" => topics::show,
    "/topics/groups" => topics::groups,
    "/topics/configs" => configs::of_topic,
    "/topics/create" => topic_changes::create,
    "/topics/grow" => topic_changes::grow,
    "/topics/purge" => topic_changes::purge,
    "/topics/delete" => topic_changes::delete,
    "/topics/records" => records::list,
    "/topics/tail" => records::tail,
    "/topics/record" => record::show,
    "/topics/write" => record_changes::write,
    "/topics/resend" => resend::show,
    "/topics/download" => record::download,
    "/topics/export" => export::file,
    "/topics/schemas" => schemas::of_topic,
    "/schemas" => schemas::list,
    "/schemas/show" => schemas::subject::show,
    "/schemas/find" => schemas::find,
    "/schemas/try" => schemas::change::try_out,
    "/schemas/register" => schemas::change::register,
    "/schemas/level" => schemas::manage::set_level,
    "/schemas/delete" => schemas::manage::delete,
    "/groups" => groups::list,
    "/groups/show" => group::show,
    "/groups/configs" => configs::of_group,
    "/groups/reset" => group_changes::reset,
    "/groups/delete-offsets" => group_changes::delete_offsets,
    "/groups/delete" => group_changes::delete,
    "/brokers" => brokers::list,
    "/brokers/configs" => configs::of_broker,
    "/brokers/balance" => balance::start,
    "/brokers/unregister" => unregister::offer,
    "/brokers/stop-moves" => balance::stop,
    "/mirrors" => mirrors::list,
    "/transactions" => transactions::list,
    "/transactions/abort" => transactions::abort,
    "/access" => acls::list,
    "/access/check" => acls::check,
    "/access/add-acl" => acls::add,
    "/access/remove-acl" => acls::remove,
    "/access/users" => users::list,
    "/access/set-user" => users::set,
    "/access/delete-user" => users::delete,
    "/access/quotas" => quotas::list,
    "/access/set-quota" => quotas::set,
}

const ASSETS: [(&str, &str, &str); 3] = [
    ("/console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("/console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// Returns the routes of all pages.
pub(crate) fn routes(shared: Arc<ConsoleState>) -> Router {
    let handler = |page: Page| {
        let shared = shared.clone();
        move |http: HttpRequest| handle(shared, page, http).map(with_security_headers)
    };
    let full = |path: &str| format!("{}{path}", shared.prefix);
    let mut routes = Router::new();
    if !shared.prefix.is_empty() {
        routes = routes.route(&shared.prefix, on(MethodFilter::GET, Redirect::to(&full("/"))));
    }
    for (path, page) in PAGES {
        routes = routes.route(&full(path), on(MethodFilter::GET.or(MethodFilter::POST), handler(*page)));
    }
    for (path, kind, text) in ASSETS {
        let asset =
            async move || with_security_headers(([(header::CONTENT_TYPE, kind)], text).into_response());
        routes = routes.route(&full(path), on(MethodFilter::GET, asset));
    }
    routes.fallback(handler(|_| async { Err(PageError::missing("This page does not exist.")) }.boxed_local()))
}

/// Adds the security headers to a response.
fn with_security_headers(mut response: Response) -> Response {
    for (name, value) in guard::HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Handles one HTTP request: admits it, attempts a login if it is one, and runs its page.
async fn handle(shared: Arc<ConsoleState>, page: Page, http: HttpRequest) -> Response {
    let refuse = |refusal: (StatusCode, &'static str)| {
        shared.dependencies.counts.refused.add(1);
        refusal.into_response()
    };
    let priority_token =
        cookie(http.headers(), &priority_cookie_name(&shared)).unwrap_or_default().to_owned();
    let (mut request, upload) = match admit(&shared, http).await {
        Ok(admitted) => admitted,
        Err(refusal) => return refuse(refusal),
    };
    login::attempt(&mut request, &priority_token).await;
    scheduling::run(page, request, upload).await.unwrap_or_else(refuse)
}

/// Returns the name of the cookie with the browser's [priority
/// token](ottla_http::SiteAuthenticator::priority_token).
fn priority_cookie_name(shared: &ConsoleState) -> String {
    format!("{}-known", shared.cookie)
}

/// Checks a request, finds its user, and reads its form. For a large form, it also returns the memory
/// reservation that covers the form and its page.
async fn admit(
    shared: &Arc<ConsoleState>,
    http: HttpRequest,
) -> Result<(Request, Option<Reservation>), (StatusCode, &'static str)> {
    let (head, body) = http.into_parts();
    let is_post = head.method == Method::POST;
    guard::check(&head.headers, is_post).map_err(|why| (StatusCode::FORBIDDEN, why))?;
    let remote: &RemoteClient =
        head.extensions.get().ok_or((StatusCode::FORBIDDEN, "The client is unknown."))?;
    let session = cookie(&head.headers, &shared.cookie).unwrap_or_default();
    let user = shared.user(session, remote);
    let token = format!("{:016x}", shared.hash_key.hash_one(user.as_ref().map(|user| (user, session))));
    let path = without_prefix(head.uri.path(), &shared.prefix)?;
    let query = head.uri.query().unwrap_or_default();
    let is_large = is_post && user.is_some() && LARGE_FORMS.contains(&path);
    let limit = if is_large { MAX_RECORD_FORM.min(shared.memory.record_limit) } else { MAX_FORM };
    // Parsing copies the form, and each byte of invalid UTF-8 becomes a three-byte replacement character.
    let cost = |length| if is_large { PAGE_BYTES + 5 * length } else { 0 };
    let body = if is_post { body } else { Body::empty() };
    let received = shared.memory.pages.receive(remote, body, limit, FORM_TIMEOUT, cost).await;
    let (form, upload) = received.map_err(|error| match error {
        UploadError::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "The form is too large. Use a client."),
        UploadError::TooSlow => (StatusCode::REQUEST_TIMEOUT, "The upload of the form timed out. Try again."),
        UploadError::Busy => scheduling::BUSY,
    })?;
    let request =
        Request::new(shared.clone(), (path, query, &form), (user, session, remote.clone()), token, is_post);
    // Once a session has ended, a form only redirects to the login page, so its token need not be checked.
    let has_effect = is_post && (request.user.is_some() || request.path == "/login");
    if has_effect && !constant_time_eq(request.text("token"), &request.token) {
        return Err((StatusCode::FORBIDDEN, "The form is out of date. Go back, and load the page again."));
    }
    let names = ["topic", "group", "id", "to", "partition"].map(|name| request.text(name));
    if names.iter().any(|name| name.len() > i16::MAX as usize) {
        return Err((StatusCode::BAD_REQUEST, "The name is longer than Kafka's protocol allows."));
    }
    Ok((request, if is_large { upload } else { None }))
}

/// Strips the configured prefix, which gives the path as it appears in the table of pages.
fn without_prefix<'a>(path: &'a str, prefix: &str) -> Result<&'a str, (StatusCode, &'static str)> {
    let why = "This path is not below ottla.console.path.prefix. A proxy must pass on the whole path.";
    path.strip_prefix(prefix).filter(|rest| rest.starts_with('/')).ok_or((StatusCode::NOT_FOUND, why))
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines =
        headers.get_all(header::COOKIE).iter().filter_map(|line| str::from_utf8(line.as_bytes()).ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Runs a page and converts its reply to an HTTP response. A browser without a user is redirected to the
/// login page.
async fn render(page: Page, request: &Request) -> Response {
    let prefix = &request.shared.prefix;
    // Look up the user again, because the credential may have changed while the form was being received.
    let user = request.shared.user(&request.session, &request.remote);
    let reply = match user.filter(|user| request.user.as_ref() == Some(user)) {
        None if request.path != "/login" => Ok(Reply::to(html::url("/login", &[("next", &request.url())]))),
        _ => page(request).await,
    };
    let document = |status, text: maud::Html| {
        let text = html::with_prefix(text.into_string(), prefix);
        (status, content(request, "text/html; charset=utf-8", text.into_bytes())).into_response()
    };
    match reply.unwrap_or_else(|error| html::error_page(with_hint(error, request))) {
        Reply::Page { status, title, body } => document(status, html::document(request, &title, &body)),
        Reply::Fragment(part) => document(StatusCode::OK, part),
        Reply::File { name, bytes } => {
            let name = [(header::CONTENT_DISPOSITION, format!("attachment; filename={name:?}"))];
            (name, content(request, "application/octet-stream", bytes)).into_response()
        }
        Reply::Redirect { to, session } => {
            let to = format!("{prefix}{to}");
            let mut response = (StatusCode::SEE_OTHER, [(header::LOCATION, to)]).into_response();
            let secure = if request.shared.dependencies.tls.is_some() { "; Secure" } else { "" };
            // With `SameSite=Lax`, the browser sends the cookie for a link from another site, but not for a
            // form posted from there.
            let attributes = format!("Path={prefix}/; HttpOnly; SameSite=Lax{secure}");
            let session = session.map(|id| format!("{}={id}; {attributes}", request.shared.cookie));
            let priority_token = matches!(request.login, Some(Ok(_))).then(|| {
                let token = request.shared.dependencies.authenticator.priority_token(request.text("user"));
                let name = priority_cookie_name(&request.shared);
                format!("{name}={token}; Max-Age={PRIORITY_COOKIE_SECONDS}; {attributes}")
            });
            let cookies = session.into_iter().chain(priority_token).filter_map(|text| text.parse().ok());
            response.headers_mut().extend(cookies.map(|value| (header::SET_COOKIE, value)));
            response
        }
    }
}

fn content(request: &Request, kind: &'static str, bytes: Vec<u8>) -> Response {
    let length = [(header::CONTENT_LENGTH, bytes.len())];
    ([(header::CONTENT_TYPE, kind)], length, request.shared.memory.body(bytes)).into_response()
}

/// Adds the likely cause to the error if a node without the broker role cannot reach any broker.
fn with_hint(mut error: PageError, request: &Request) -> PageError {
    if error.status == StatusCode::SERVICE_UNAVAILABLE && !request.shared.config().is_broker {
        error.text += &format!(
            " If the brokers run, check this controller's access to their listener {}. Its config needs \
             their inter.broker.listener.name, with the TLS and SASL settings. Or use a broker's console.",
            request.shared.dependencies.listener
        );
    }
    error
}
