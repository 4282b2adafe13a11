//! Runs the handler of a web console page within the console's memory limit (ADR 0066 and 0071).
//!
//! A page builds its HTML from responses of the cluster, whose sizes are not known in advance. It must not
//! wait for more memory while it holds some of them, because pages could then block each other. [`run`]
//! therefore proceeds by trial:
//!
//! 1. [`grant`] waits for the memory that the page needed last time, and sets a limit for its responses.
//! 2. [`attempt`] runs the page. Its [`ResponseBudget`] counts the responses, and cancels the page when one
//!    would exceed the limit.
//! 3. A canceled page releases everything and starts again with the size that it has now learned.
//!
//! | Expected size | Reserved for responses | Limit |
//! |---|---|---|
//! | up to [`SMALL_PAGE`], or unknown | nothing | [`SMALL_PAGE`] |
//! | up to a sixth of the memory for pages | that sixth | that sixth |
//! | larger | half of the memory for pages | none, but only one such page runs at a time |
//!
//! Pages that show records or schemas reserve an additional fixed amount. Every page with a reservation runs
//! on the *record thread*, the one thread on which the console reads records, so that these pages reuse the
//! same memory.

use std::{collections::BTreeMap, hash::BuildHasher as _, sync::Arc, time::Duration};

use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use futures::FutureExt as _;
use ottla_http::Reservation;
use tokio::{
    sync::{Mutex, OwnedMutexGuard, watch},
    time::timeout,
};

use super::{PAGE_BYTES, Page, render};
use crate::{memory::ResponseBudget, pages::export, request::Request};

/// Maximum estimated bytes of responses for a page without a reservation. A page that needs more is
/// restarted.
const SMALL_PAGE: usize = 1 << 20;
/// Maximum number of pages whose size is remembered. Beyond it, one is forgotten.
const MAX_SIZES: usize = 256;
/// Maximum time that a very large page waits for its turn behind other such pages.
const EXCLUSIVE_TIMEOUT: Duration = Duration::from_secs(12);

type Refusal = (StatusCode, &'static str);

pub(super) const BUSY: Refusal =
    (StatusCode::TOO_MANY_REQUESTS, "The console's memory is in use by other pages. Try again in a moment.");

/// Tracks the pages that read a lot of metadata or many offsets.
#[derive(Default)]
pub(crate) struct LargePages {
    exclusive_lock: Arc<Mutex<()>>,
    /// The bytes that each of these pages needed last time, keyed by a hash of the request, so that the next
    /// request can skip the attempt with the small limit.
    sizes: parking_lot::Mutex<BTreeMap<u64, usize>>,
}

impl LargePages {
    fn remember(&self, page: u64, bytes: usize) {
        let mut sizes = self.sizes.lock();
        sizes.remove(&page);
        if bytes > SMALL_PAGE {
            if sizes.len() >= MAX_SIZES {
                sizes.pop_first();
            }
            sizes.insert(page, bytes);
        }
    }
}

/// The resources granted to one attempt to render a page.
struct Grant {
    reservation: Option<Reservation>,
    exclusive_guard: Option<OwnedMutexGuard<()>>,
    response_budget: Arc<ResponseBudget>,
}

/// Runs a page, restarting it until it has enough memory. `upload` is the reservation that was made for a
/// large form.
pub(super) async fn run(
    page: Page,
    request: Request,
    mut upload: Option<Reservation>,
) -> Result<Response, Refusal> {
    let shared = &request.shared;
    let names = ["topic", "group"].map(|name| request.text(name));
    let key = shared.hash_key.hash_one((&request.user, &request.path, names));
    let mut expected = shared.large_pages.sizes.lock().get(&key).copied().unwrap_or(0);
    loop {
        let grant = grant(&request, upload.take(), expected).await?;
        let response_budget = grant.response_budget.clone();
        let response = attempt(page, &request, grant).await;
        let has_refused = response_budget.has_refused();
        expected = response_budget.needed_bytes();
        if !request.is_change() {
            shared.large_pages.remember(key, expected);
        }
        if !has_refused {
            shared.dependencies.counts.pages.add(1);
            let stopping =
                (StatusCode::SERVICE_UNAVAILABLE, "This node is stopping. Use the console of another one.");
            return Ok(response.unwrap_or_else(|| stopping.into_response()));
        }
    }
}

/// Waits for the memory of a page whose responses are `expected` to take this many bytes.
async fn grant(request: &Request, upload: Option<Reservation>, expected: usize) -> Result<Grant, Refusal> {
    let shared = &request.shared;
    let medium = shared.memory.pages.limit() / 6;
    let (reserved, limit, exclusive_guard) = if expected <= SMALL_PAGE || upload.is_some() {
        (0, SMALL_PAGE, None)
    } else if expected <= medium {
        (medium, medium, None)
    } else {
        let exclusive_guard =
            timeout(EXCLUSIVE_TIMEOUT, shared.large_pages.exclusive_lock.clone().lock_owned()).await;
        (shared.memory.pages.limit() / 2, usize::MAX, Some(exclusive_guard.map_err(|_| BUSY)?))
    };
    // These requests get no limit, because they cannot be restarted: a submitted form that changes the
    // cluster must not run twice, and a large form occupies its reservation until the request ends.
    let limit = if request.is_change() || upload.is_some() { usize::MAX } else { limit };
    let reservation = match (upload, reserved + bytes_for_records(request).unwrap_or(0)) {
        (None, bytes @ 1..) => Some(shared.memory.pages.reserve(&request.remote, bytes).await.ok_or(BUSY)?),
        (upload, _) => upload,
    };
    let of_all_pages = shared.memory.unreserved_response_bytes.clone();
    Ok(Grant {
        reservation,
        exclusive_guard,
        response_budget: ResponseBudget::new(of_all_pages, reserved, limit),
    })
}

/// Renders the page once. Returns `None` if it was canceled.
async fn attempt(
    page: Page,
    request: &Request,
    Grant { reservation, exclusive_guard, response_budget }: Grant,
) -> Option<Response> {
    let page_permit = request.shared.page_slots.clone().acquire_owned().await;
    // Even a page without a reservation waits while the pages' memory is over its limit.
    request.shared.memory.pages.make_room(0).await;
    // Closing the connection drops this future and with it the receiver, which marks the request as
    // abandoned.
    let (connection, _is_open) = watch::channel(());
    let request = request.begin(connection, response_budget.clone());
    let has_reservation = reservation.is_some();
    // Rendering can take long enough to block a runtime worker.
    let rendered = tokio::task::spawn_blocking(move || {
        let work = async move |request: &Request| {
            let _held = (page_permit, reservation, exclusive_guard);
            Ok(render(page, request).await)
        };
        let work = if has_reservation {
            request.with_records(work).boxed_local()
        } else {
            work(&request).boxed_local()
        };
        let done = request.shared.run(async {
            tokio::select! {
                biased;
                () = response_budget.refusal() => None,
                // A change continues even if the browser disconnects, because a half-finished change would be
                // missing from the audit log.
                () = request.wait_until_abandoned(), if !request.is_change() => None,
                done = work => Some(done),
            }
        });
        Some(done??.unwrap_or_else(|error| (error.status, error.text).into_response()))
    });
    rendered.await.ok().flatten()
}

/// Returns the memory that a page needs if it holds or renders records or schemas.
fn bytes_for_records(request: &Request) -> Option<usize> {
    let record = request.shared.memory.record_limit;
    request.user.as_ref()?;
    match &*request.path {
        // A resent record is in memory three times: in its chunk, in its batch and in its request.
        "/topics/resend" if request.is_change() => Some(3 * record),
        "/topics/download" => Some(record),
        "/topics/export" => Some(export::file_limit(record)),
        "/topics/records" | "/topics/tail" | "/topics/record" | "/topics/write" | "/topics/resend" => {
            Some(PAGE_BYTES)
        }
        path if path.starts_with("/schemas") || path == "/topics/schemas" => Some(PAGE_BYTES),
        _ => None,
    }
}
