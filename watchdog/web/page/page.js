import { bytes, clock, cure, el, seconds, show } from "./text.js";
import { steps, stepsOf } from "./steps.js";
import { lines, picture } from "./picture.js";
import { history } from "./history.js";

const $ = id => document.getElementById(id);
const pace = 1000, slowly = 15000; // a page that nobody looks at asks less often

let last = null; // the last status
let work = null; // of what the history was last asked
let asked = 0;
let made = null; // which page this is
let wake = () => {};

async function ask(path) {
  const answer = await fetch(path, { signal: AbortSignal.timeout(8000) });
  if (!answer.ok) throw new Error(`${answer.status} ${answer.statusText}`);
  made ??= answer.headers.get("Page");
  if (answer.headers.get("Page") !== made) location.reload(); // the sidecar was replaced
  return answer.json();
}

async function look() {
  try {
    last = await ask("status.json");
    render(last);
    const now = JSON.stringify([last.lease?.id, last.writes?.node, last.nodes.map(n => n.health)]);
    if (now !== work || Date.now() - asked > slowly) {
      history(await ask("history.json"));
      [work, asked] = [now, Date.now()];
    }
  } catch (e) {
    silent(e);
  }
}

// silent keeps what was last said, and says how old that is.
function silent(error) {
  document.body.classList.add("old");
  verdict("bad", `No news from this sidecar (${error.message}).` + (last ? " Below is what it said last." : ""));
}

function render(s) {
  document.body.classList.remove("old");
  show($("cluster"), s.cluster, () => s.cluster);
  show($("seen"), [s.node, s.time], () => ["seen by ", el("b", {}, s.node), ", ", clock(s.time)]);
  verdict(...judge(s));
  show($("notices"), notices(s), () => notices(s).map(([who, text, way, since]) =>
    el("li", {}, el("b", {}, who + ":"), " ", ...(since ? ["since ", clock(since), ": "] : []), text, cure(way))));
  picture(s);
  const running = s.nodes.filter(n => n.rebuild);
  $("work").hidden = !running.length;
  show($("rebuilds"), running.map(n => [n.name, n.rebuild]), () => running.map(rebuild));
}

function verdict(level, text) {
  $("verdict").className = level;
  if ($("verdict").textContent !== text) $("verdict").textContent = text;
  document.title = `${text} – ${last?.cluster ?? "resilver"}`;
  const colour = { good: "%23188048", busy: "%231f6feb", bad: "%23c62828" }[level];
  const icon = `data:image/svg+xml,<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8"><circle cx="4" cy="4" r="4" fill="${colour}"/></svg>`;
  const link = document.querySelector("link[rel=icon]");
  if (link.getAttribute("href") !== icon) link.setAttribute("href", icon);
}

// taken says which node takes writes, and why none does.
const taken = s => s.writes ?? { node: s.nodes.find(n => n.role === "primary")?.name ?? null, reason: "no node is known to be the primary", cure: null };

// judge says in one line how the cluster is.
function judge(s) {
  const names = nodes => nodes.map(n => n.name).join(", ");
  const healing = ["rebuilding", "catching-up"];
  const healed = s.nodes.filter(n => healing.includes(n.health));
  const starting = s.nodes.filter(n => !healed.includes(n) && n.conditions?.some(c => c.id === "starting"));
  const unwell = s.nodes.filter(n => n.health !== "healthy" && !healed.includes(n) && !starting.includes(n));
  if (taken(s).starting) return ["busy", `Starting: ${taken(s).reason}.`];
  if (!taken(s).node) return ["bad", `${taken(s).isolated ? "This node takes no writes" : "No node takes writes"}: ${taken(s).reason}.`];
  if (s.breaker.open) return ["bad", "The breaker is open: nothing is rebuilt until an operator has looked."];
  if (!s.quorum) return ["bad", "No quorum of sidecars: nothing can be rebuilt."];
  const bad = [];
  if (unwell.length) bad.push(`${names(unwell)}: ${unwell.length > 1 ? "not well" : unwell[0].health}.`);
  if (s.unheard.length) bad.push(`Never heard: ${s.unheard.join(", ")}.`);
  const busy = healed.length ? [`${names(healed)} is being healed.`] : [];
  if (starting.length) busy.push(`First start of ${names(starting)}.`);
  if (bad.length) return ["bad", [...bad, ...busy].join(" ")];
  if (busy.length) return ["busy", busy.join(" ")];
  const flawed = s.nodes.filter(n => n.reason);
  if (flawed.length) return ["busy", `All nodes are healthy, but see ${flawed.map(n => `${n.name} (${n.reason})`).join(", ")}.`];
  return ["good", s.nodes.length > 1 ? `All ${s.nodes.length} nodes are healthy.` : `${names(s.nodes)} is healthy.`];
}

// notices are what holds back a rebuild, of the cluster and of each node: who, why, what
// ends that, and since when.
function notices(s) {
  const out = [], writes = taken(s);
  if (!writes.node || writes.reason && s.writes) out.push([writes.blocked ? "Writes are blocked" : writes.node ? `Writes go to ${writes.node}` : writes.starting ? "Starting" : writes.isolated ? "This node takes no writes" : "No node takes writes", writes.reason, writes.cure]);
  if (s.breaker.open) out.push(["Breaker open", s.breaker.reason, s.breaker.cure, s.breaker.since]);
  if (s.cut_off_since) out.push([`${s.node} is cut off`, `not reached: ${s.unreached.join(", ") || "the leader"}. The others are shown as they were last heard.`, null, s.cut_off_since]);
  for (const p of s.pauses) out.push(["Paused", `${p.node ?? "the cluster"}, by ${p.by}: ${p.reason}`, p.cure]);
  for (const n of s.nodes) if (n.detail) out.push([n.name, n.detail, n.cure]);
  for (const n of s.nodes) if (n.drill?.outcome === "failed") out.push([n.name, `the last ${n.drill.trigger} failed: ${n.drill.error ?? ""}`, n.drill.cure]);
  for (const address of s.unheard) out.push([address, "no sidecar was ever heard there", "start it; where that machine is gone for good, `resilver node remove NODE`"]);
  return out;
}

function rebuild(n) {
  const r = n.rebuild, list = stepsOf(r.trigger, r.step), at = list.indexOf(r.step);
  const share = r.bytes_total > 0 ? Math.min(1, r.bytes / r.bytes_total) : 0;
  const bar = el("div", { class: "bar", role: "progressbar", "aria-valuemin": 0, "aria-valuemax": 100, "aria-valuenow": Math.round(100 * share), "aria-label": "copied" }, el("i"));
  bar.firstChild.style.width = 100 * share + "%";
  const facts = [`${bytes(r.bytes)} of ${bytes(r.bytes_total)}`];
  if (r.rate) facts.push(bytes(r.rate) + "/s");
  if (r.eta_seconds !== null) facts.push(seconds(r.eta_seconds) + " left");
  const title = { drill: "rehearses a rebuild", backup: "makes a backup", rollback: "goes back to its old data" }[r.trigger] ?? "is rebuilt";
  return el("article", { class: "rebuild" },
    el("h3", {}, `${n.name} ${title}` + (r.donor ? ` from ${r.donor} by ${r.method}` : "")),
    r.bytes_total ? bar : null,
    r.bytes_total ? el("p", {}, facts.join(", ")) : null,
    el("ol", {}, ...list.map((name, i) => el("li", i === at ? { class: "now", "aria-current": "step" } : { class: i < at ? "done" : "next" }, name))),
    el("p", {}, el("b", {}, r.step), ": ", steps[r.step]?.[0] ?? "", r.waits ? `. It waits: ${r.waits}` : "", cure(r.cure)));
}

new ResizeObserver(() => last && lines(last)).observe($("picture"));
document.addEventListener("visibilitychange", () => wake());
for (;;) {
  await look();
  await new Promise(done => {
    wake = done;
    setTimeout(done, document.hidden ? slowly : pace);
  });
}
