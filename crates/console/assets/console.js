// Keeps pages up to date. All HTML comes from the server, and pages also work without this script.
"use strict";

// Time between two updates of a page, and of a page with running moves or a tail, in milliseconds.
const SLOW = 5000, FAST = 1000;
// Rows that a tail keeps. Older ones are removed.
const TAIL_ROWS = 200;
// Matches after which a search waits for the user.
const SEARCH_ROWS = 50;

const byId = (id, page = document) => page.getElementById(id);
const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));

// Returns the document at a URL, or null after an error. Then a notice says that the page is out of date.
async function load(url, options) {
  try {
    const response = await fetch(url, options);
    // The session has expired.
    if (response.redirected) {
      location.reload();
      return null;
    }
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const why = page.querySelector("main [role=alert]")?.textContent ?? "The console does not answer.";
    byId("stale").textContent = `These values are out of date. ${why}`;
    byId("stale").hidden = response.ok;
    return response.ok ? page : null;
  } catch {
    byId("stale").hidden = false;
    return null;
  }
}

// Replaces the content of an element, unless it is the same.
function renew(id, page) {
  const [old, next] = [byId(id), page && byId(id, page)];
  if (!next || old.innerHTML === next.innerHTML) return;
  const scrolled = [...old.querySelectorAll(".table")].map((table) => table.scrollLeft);
  old.replaceChildren(...next.childNodes);
  old.querySelectorAll(".table").forEach((table, at) => (table.scrollLeft = scrolled[at] ?? 0));
}

async function keepLive(live, pause) {
  let isPaused = false;
  pause.hidden = false;
  pause.onclick = () => (pause.textContent = (isPaused = !isPaused) ? "Resume updates" : "Pause updates");
  // An update would discard the user's selection or the keyboard focus.
  const isInUse = () => isPaused || document.hidden || live.querySelector(":focus-visible") || !getSelection().isCollapsed;
  for (;;) {
    await sleep(live.querySelector(".job") ? FAST : SLOW);
    const page = isInUse() ? null : await load(location.href);
    if (!isInUse()) renew("live", page);
  }
}

// Refreshes the effects and the command of a change while the user types.
function keepPreview(form) {
  let latest = 0;
  form.addEventListener("input", async ({ target }) => {
    if (target.name === "confirm" || target.type === "password") return;
    const own = ++latest;
    await sleep(200);
    if (own !== latest) return;
    const body = new URLSearchParams([["preview", ""], ...new FormData(form)]);
    const page = await load(form.getAttribute("action"), { method: "POST", body });
    // The effects of the earlier values would mislead.
    if (own === latest) byId("preview").replaceChildren(...(page?.body.childNodes ?? ["The effect is unknown."]));
    const name = form.querySelector("[data-button]")?.dataset.button;
    if (name) form.querySelector("button.primary").textContent = name;
  });
}

function addRows(page, where) {
  const rows = page.querySelectorAll("tbody tr");
  document.querySelector("#results tbody")[where](...rows);
  if (rows.length) byId("none")?.remove();
  return rows.length;
}

// Requests the steps of a search until it has a page of matches, or the user stops it.
async function search(found) {
  const stop = Object.assign(document.createElement("button"), { textContent: "Stop" });
  let isStopped = false;
  stop.onclick = () => (isStopped = stop.disabled = true);
  byId("progress").after(stop);
  while (byId("more") && found < SEARCH_ROWS && !isStopped) {
    byId("more").hidden = true;
    const page = await load(byId("more").href);
    byId("more").hidden = false;
    if (!page) break;
    found += addRows(page, "append");
    byId("warnings").append(...[...byId("warnings", page).children].filter((it) => !byId("warnings").innerHTML.includes(it.outerHTML)));
    renew("progress", page);
  }
  stop.remove();
}

function offerTail(button) {
  let turn = 0, skipped = 0;
  button.hidden = false;
  button.onclick = async () => {
    const own = ++turn, runs = own % 2 === 1;
    button.textContent = runs ? "Stop live tail" : "Start live tail";
    // The link to older records would leave out the rows that the tail removes.
    document.querySelector("#results .pages")?.remove();
    while (runs && own === turn) {
      const page = document.hidden ? null : await load(button.dataset.url);
      if (page && own === turn) {
        button.dataset.url = byId("tail", page).dataset.url;
        skipped += Number(byId("tail", page).dataset.skipped);
        byId("skipped").textContent = skipped ? `Left out ${skipped.toLocaleString("en")} offsets, to keep up.` : "";
        addRows(page, "prepend");
        renew("warnings", page);
        [...document.querySelector("#results tbody").rows].slice(TAIL_ROWS).forEach((row) => row.remove());
      }
      await sleep(FAST);
    }
  };
}

document.addEventListener("click", async (event) => {
  const { target } = event;
  if (target.id === "more") {
    event.preventDefault();
    search(0);
  } else if (target.matches(".copy")) {
    const command = target.closest(".command").querySelector("pre");
    // Only pages with TLS or on localhost may use the clipboard.
    if (!navigator.clipboard) return getSelection().selectAllChildren(command);
    await navigator.clipboard.writeText(command.textContent);
    target.textContent = "Copied";
  }
});
// Shows the time and the values under the pointer in a chart's caption, until the pointer leaves.
function readChart({ target, type, clientX, pointerType }) {
  const svg = target.closest?.(".chart svg");
  if (!svg?.dataset.points || (type === "pointerout" && pointerType === "touch")) return;
  const box = svg.getBoundingClientRect();
  const distance = ([x]) => Math.abs(box.left + (x * box.width) / svg.viewBox.baseVal.width - clientX);
  const points = svg.dataset.points.split("\n").map((point) => point.split("|"));
  const [x, ...texts] = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
  const isOver = type !== "pointerout";
  svg.querySelector(".pointer").setAttribute("d", isOver ? `M${x} 0V100` : "");
  svg.parentNode.querySelectorAll("output, b").forEach((place, at) => {
    place.dataset.latest ??= place.textContent;
    place.textContent = isOver ? texts[at] : place.dataset.latest;
  });
}
for (const type of ["pointerover", "pointermove", "pointerout"]) document.addEventListener(type, readChart);
// Loads the whole record when its row unfolds.
document.addEventListener("toggle", async ({ target }) => {
  const page = target.open && target.dataset.url && (await load(target.dataset.url));
  if (page) target.lastChild.replaceChildren(...page.body.childNodes);
}, true);
// An offset or a time has no effect in the orders "newest" and "oldest".
document.addEventListener("change", ({ target: { name, value, form } }) => {
  if (name !== "at" || !value || !["newest", "oldest"].includes(form.from?.value)) return;
  form.from.value = /^[\d, ]+$/.test(value) ? "offset" : "time";
});
if (byId("live")) keepLive(byId("live"), byId("pause"));
if (byId("preview")) keepPreview(byId("preview").closest("form"));
if (byId("late")) byId("late").closest("form").dispatchEvent(new Event("input"));
if (byId("more")) search(document.querySelectorAll("#results tbody tr").length);
if (byId("tail")) offerTail(byId("tail"));
