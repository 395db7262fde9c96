import { clock, el, seconds, show } from "./text.js";

// levels puts each node below the one that it replicates from.
function levels(nodes) {
  const byName = new Map(nodes.map(n => [n.name, n]));
  const depth = n => {
    let d = 0;
    for (let at = n; d < nodes.length && byName.has(at.source); d++) at = byName.get(at.source);
    return d;
  };
  const rows = [];
  for (const n of nodes) (rows[depth(n)] ??= []).push(n);
  return rows.filter(Boolean);
}

function role(n) {
  if (n.role !== "unknown") return n.role;
  return n.reason === "former-primary" ? "former primary" : "role unknown";
}

function health(n) {
  if (n.health === "unknown" && ["former-primary", "no-source"].includes(n.reason)) return "read-only, not replicating";
  return n.health + (n.health !== "healthy" && n.reason ? ": " + n.reason : "");
}

function card(n) {
  const facts = [];
  if (n.source) facts.push((n.lag_seconds === null ? "source: " : seconds(n.lag_seconds) + " behind ") + n.source);
  if (n.donor_state === "BACKUPING") facts.push("donor (BACKUPING)");
  return el("article", { class: "node " + n.health, "data-node": n.name },
    el("h3", {}, n.name, " ", el("small", {}, role(n))),
    el("p", { class: "health" }, health(n)),
    el("p", {}, facts.join(", ") || "\u00a0"),
    n.rows_proven ? el("p", { class: "fine" }, "rows last verified: ", clock(n.rows_proven)) : null,
    n.rows?.omitted ? el("p", { class: "fine" }, "tables excluded from scans: " + n.rows.omitted) : null,
    el("p", { class: "fine" }, [n.version, n.address].filter(Boolean).join(" at ")));
}

function arbiterCard(a) {
  return el("article", { class: "node " + a.health, "data-node": a.name },
    el("h3", {}, a.name, " ", el("small", {}, "arbiter")),
    el("p", { class: "health" }, a.health),
    el("p", { class: "fine" }, "votes only, at " + a.address));
}

// picture shows the nodes, and lines from each source to its replicas and from the
// donor to the node that is being rebuilt.
export function picture(status) {
  const cards = () => [...levels(status.nodes).map(row => row.map(card)), status.arbiters.map(arbiterCard)].filter(row => row.length);
  const visible = status.nodes.map(n => [n.name, n.role, n.source, n.health, n.reason, n.version, n.address, n.donor_state, n.lag_seconds?.toFixed(1), n.rows_proven, n.rows?.omitted]);
  show(document.getElementById("nodes"), [visible, status.arbiters], () => cards().map(row => el("div", { class: "row" }, ...row)));
  lines(status);
}

const svg = "http://www.w3.org/2000/svg";

export function lines(status) {
  const area = document.getElementById("picture"), canvas = area.querySelector("svg");
  const box = area.getBoundingClientRect();
  const rect = name => {
    const r = area.querySelector(`[data-node="${CSS.escape(name)}"]`)?.getBoundingClientRect();
    return r && { left: r.left - box.left, right: r.right - box.left, top: r.top - box.top, bottom: r.bottom - box.top, x: (r.left + r.right) / 2 - box.left, y: (r.top + r.bottom) / 2 - box.top };
  };
  const paths = [];
  const line = (from, to, kind) => {
    const a = rect(from), b = rect(to);
    if (!a || !b) return;
    const p = document.createElementNS(svg, "path");
    p.setAttribute("d", kind === "copy" ? copyPath(a, b) : feedPath(a, b));
    p.setAttribute("class", kind);
    paths.push(p);
  };
  for (const n of status.nodes) {
    if (n.source) line(n.source, n.name, n.lag_seconds === null ? "feed cut" : "feed");
    if (n.rebuild?.donor) line(n.rebuild.donor, n.name, "copy");
  }
  canvas.replaceChildren(...paths);
}

// Where cards stand one below the other, lines to the next one are straight, and others
// go beside them: a chain must not look like a source with two replicas.
const stacked = (a, b) => Math.abs(a.left - b.left) < 40 && Math.abs(a.right - b.right) < 40;

function feedPath(a, b) {
  const gap = b.top - a.bottom;
  if (stacked(a, b)) return gap > 0 && gap < 60 ? `M${a.x} ${a.bottom} V${b.top}` : `M${a.left} ${a.y} H${a.left - 10} V${b.y} H${b.left}`;
  const middle = (a.bottom + b.top) / 2;
  return `M${a.x} ${a.bottom} C${a.x} ${middle} ${b.x} ${middle} ${b.x} ${b.top}`;
}

function copyPath(a, b) {
  if (stacked(a, b)) return `M${a.right} ${a.y} H${a.right + 10} V${b.y} H${b.right}`;
  if (Math.abs(a.y - b.y) < 40) { // in one row: below the cards between them
    const low = Math.max(a.bottom, b.bottom) + 26;
    return `M${a.x} ${a.bottom} C${a.x} ${low} ${b.x} ${low} ${b.x} ${b.bottom}`;
  }
  const shift = 24, middle = (a.bottom + b.top) / 2;
  return `M${a.x + shift} ${a.bottom} C${a.x + shift} ${middle} ${b.x + shift} ${middle} ${b.x + shift} ${b.top}`;
}
