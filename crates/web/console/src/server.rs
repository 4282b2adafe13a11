//! The table of pages, and the way of a request to its page.

use std::{hash::BuildHasher as _, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request as HttpRequest,
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{MethodFilter, on},
};
use futures::{FutureExt as _, future::LocalBoxFuture};
use ottla_http::Remote;
use ottla_security_core::Principal;
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use crate::{
    ConsoleState, guard, html,
    pages::*,
    request::{PageError, Reply, Request, Result},
    sessions::is_same,
};

/// Maximum number of pages that are rendered at a time. Further requests wait.
pub(crate) const MAX_PAGES: usize = 8;
/// Maximum number of large forms that are received at a time. Further ones wait.
pub(crate) const MAX_UPLOADS: usize = 4;
/// Maximum size of a form in bytes. A larger form is refused.
const MAX_FORM: usize = 64 << 10;
/// The same limit for a form with a record.
const MAX_RECORD_FORM: usize = 4 << 20;

/// Longest time for the transfer of a form.
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

type Page = for<'a> fn(&'a Request) -> LocalBoxFuture<'a, Result<Reply>>;

macro_rules! pages {
    ($($path:literal => $page:path,)*) => {
        const PAGES: &[(&str, Page)] = &[$(($path, |request| $page(request).boxed_local()),)*];
    };
}

pages! {
    "/" => overview::show,
    "/login" => login::log_in,
    "/logout" => login::log_out,
    "/topics" => topics::list,
    "/topics/show" => topics::show,
    "/topics/configs" => configs::of_topic,
    "/topics/create" => topic_changes::create,
    "/topics/grow" => topic_changes::grow,
    "/topics/purge" => topic_changes::purge,
    "/topics/delete" => topic_changes::delete,
    "/topics/records" => records::list,
    "/topics/tail" => records::tail,
    "/topics/record" => record::show,
    "/topics/write" => record_changes::write,
    "/topics/resend" => record_changes::resend,
    "/groups" => groups::list,
    "/groups/show" => group::show,
    "/groups/configs" => configs::of_group,
    "/groups/reset" => group_changes::reset,
    "/groups/delete" => group_changes::delete,
    "/brokers" => brokers::list,
    "/brokers/configs" => configs::of_broker,
    "/brokers/balance" => balance::start,
    "/brokers/stop-moves" => balance::stop,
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
        move |http: HttpRequest| answer(shared, page, http).map(protected)
    };
    let mut routes = Router::new();
    for (path, page) in PAGES {
        routes = routes.route(path, on(MethodFilter::GET.or(MethodFilter::POST), handler(*page)));
    }
    for (path, kind, text) in ASSETS {
        let asset = async move || protected(([(header::CONTENT_TYPE, kind)], text).into_response());
        routes = routes.route(path, on(MethodFilter::GET, asset));
    }
    routes.fallback(handler(|_| async { Err(PageError::missing("This page does not exist.")) }.boxed_local()))
}

fn protected(mut response: Response) -> Response {
    for (name, value) in guard::HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn answer(shared: Arc<ConsoleState>, page: Page, http: HttpRequest) -> Response {
    let (request, upload) = match admit(&shared, http).await {
        Ok(admitted) => admitted,
        Err(refusal) => {
            shared.parts.counts.refused.add(1);
            return refusal.into_response();
        }
    };
    // A waiting request ends with its connection. A running one keeps its place until it is done.
    let place = shared.pages.clone().acquire_owned().await;
    shared.parts.counts.pages.add(1);
    // Large pages and searches would block a worker.
    let rendered = tokio::task::spawn_blocking(move || {
        let _places = (place, upload);
        request.shared.run(render(page, &request))
    });
    let stopping =
        (StatusCode::SERVICE_UNAVAILABLE, "This node is stopping. Use the console of another one.");
    rendered.await.ok().flatten().unwrap_or_else(|| stopping.into_response())
}

/// Checks a request, finds its user, and reads its form.
async fn admit(
    shared: &Arc<ConsoleState>,
    http: HttpRequest,
) -> Result<(Request, Option<OwnedSemaphorePermit>), (StatusCode, &'static str)> {
    let (head, body) = http.into_parts();
    let config = shared.config();
    let is_post = head.method == Method::POST;
    let names =
        || config.console.host_names.iter().chain(config.listeners.advertised.iter().map(|at| &at.host));
    let is_known = |name: &str| names().any(|known| known.eq_ignore_ascii_case(name));
    guard::check(&head.headers, is_post, is_known).map_err(|why| (StatusCode::FORBIDDEN, why))?;
    let remote: &Remote = head.extensions.get().ok_or((StatusCode::FORBIDDEN, "The client is unknown."))?;
    let session = cookie(&head.headers, &shared.cookie).unwrap_or_default();
    let user = match shared.needs_login() {
        true => shared.sessions.lock().user(session, shared.parts.clock.ticks()),
        false => Some(Principal::anonymous()),
    };
    let user = user.or_else(|| if shared.trusts_certificates() { remote.certified.clone() } else { None });
    let token = format!("{:016x}", shared.tokens.hash_one(user.as_ref().map(|user| (user, session))));
    let path = head.uri.path();
    let query = head.uri.query().unwrap_or_default();
    let is_large = is_post && user.is_some() && path == "/topics/write";
    let upload = if is_large { shared.uploads.clone().acquire_owned().await.ok() } else { None };
    let form = to_bytes(
        if is_post { body } else { Body::empty() },
        if is_large { MAX_RECORD_FORM } else { MAX_FORM },
    );
    let form = timeout(FORM_TIMEOUT, form)
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "The form came too slowly. Try again."))?;
    let form = form.map_err(|_| (StatusCode::PAYLOAD_TOO_LARGE, "The form is too large. Use a client."))?;
    let request =
        Request::new(shared.clone(), (path, query, &form), (user, session, remote.address), token, is_post);
    if is_post && !is_same(request.text("token"), &request.token) {
        return Err((StatusCode::FORBIDDEN, "The form is out of date. Go back, and load the page again."));
    }
    if ["topic", "group", "id"].iter().any(|name| request.text(name).len() > i16::MAX as usize) {
        return Err((StatusCode::BAD_REQUEST, "The name is longer than Kafka's protocol allows."));
    }
    Ok((request, upload))
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines =
        headers.get_all(header::COOKIE).iter().filter_map(|line| str::from_utf8(line.as_bytes()).ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

async fn render(page: Page, request: &Request) -> Response {
    let reply = match request.user {
        None if request.path != "/login" => Ok(Reply::to(html::url("/login", &[("next", &request.here())]))),
        _ => page(request).await,
    };
    let document = |status, text: maud::Markup| {
        (status, [(header::CONTENT_TYPE, "text/html; charset=utf-8")], text.into_string()).into_response()
    };
    match reply.unwrap_or_else(|fault| html::error_page(with_hint(fault, request))) {
        Reply::Page { status, title, body } => document(status, html::document(request, &title, &body)),
        Reply::Part(part) => document(StatusCode::OK, part),
        Reply::Redirect { to, session } => {
            let mut response = (StatusCode::SEE_OTHER, [(header::LOCATION, to)]).into_response();
            let secure = if request.shared.parts.tls.is_some() { "; Secure" } else { "" };
            // With `Lax`, a link from another page finds the session. A form from there does not.
            let cookie = session
                .map(|id| format!("{}={id}; Path=/; HttpOnly; SameSite=Lax{secure}", request.shared.cookie));
            response
                .headers_mut()
                .extend(cookie.and_then(|text| Some((header::SET_COOKIE, text.parse().ok()?))));
            response
        }
    }
}

/// Adds the likely cause, if a node without the broker role reaches no broker.
fn with_hint(mut fault: PageError, request: &Request) -> PageError {
    if fault.status == StatusCode::SERVICE_UNAVAILABLE && !request.shared.config().is_broker {
        fault.text += &format!(
            " If the brokers run, check this controller's access to their listener {}. Its file needs their \
             inter.broker.listener.name, with the settings of TLS and SASL. Or use a broker's console.",
            request.shared.parts.listener
        );
    }
    fault
}
