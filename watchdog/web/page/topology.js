import { el, formatSeconds, timeOf, update } from "./text.js";

const svgNamespace = "http://www.w3.org/2000/svg";

// renderTopology shows a card for each node, and the lines between the cards.
export function renderTopology(status) {
  const shownFields = status.nodes.map(node => [
    node.name, node.role, node.source, node.health, node.reason, node.version, node.address, node.donor_state,
    node.lag_seconds?.toFixed(1), node.rows_proven, node.rows?.omitted,
  ]);

  update(document.getElementById("nodes"), [shownFields, status.arbiters, status.virtual_ips], () => {
    const rows = [...rowsByDepth(status.nodes).map(nodes => nodes.map(node => nodeCard(node, status.virtual_ips ?? []))), status.arbiters.map(arbiterCard)];
    return rows.filter(cards => cards.length).map(cards => el("div", { class: "row" }, ...cards));
  });
  drawLines(status);
}

// rowsByDepth arranges the nodes in rows, each node one row below its replication source.
function rowsByDepth(nodes) {
  const byName = new Map(nodes.map(node => [node.name, node]));
  const rows = [];

  for (const node of nodes) {
    let depth = 0;
    let ancestor = node;
    while (depth < nodes.length && byName.has(ancestor.source)) { // the bound ends a replication loop
      ancestor = byName.get(ancestor.source);
      depth++;
    }
    (rows[depth] ??= []).push(node);
  }
  return rows.filter(Boolean);
}

function roleLabel(node) {
  if (node.role !== "unknown") return node.role;
  return node.reason === "former-primary" ? "former primary" : "role unknown";
}

function healthLabel(node) {
  if (node.health === "unknown" && ["former-primary", "no-source"].includes(node.reason)) return "read-only, not replicating";
  return node.health + (node.health !== "healthy" && node.reason ? ": " + node.reason : "");
}

function nodeCard(node, virtualIPs) {
  const facts = virtualIPs.filter(ip => ip.holders.includes(node.name)).map(ip => "holds " + ip.address);
  if (node.source) facts.push((node.lag_seconds === null ? "source: " : formatSeconds(node.lag_seconds) + " behind ") + node.source);
  if (node.donor_state === "BACKUPING") facts.push("donor (BACKUPING)");

  return el("article", { class: "node " + node.health, "data-node": node.name },
    el("h3", {}, node.name, " ", el("small", {}, roleLabel(node))),
    el("p", { class: "health" }, healthLabel(node)),
    el("p", {}, facts.join(", ") || "\u00a0"),
    node.rows_proven ? el("p", { class: "fine" }, "rows last verified: ", timeOf(node.rows_proven)) : null,
    node.rows?.omitted ? el("p", { class: "fine" }, "tables excluded from scans: " + node.rows.omitted) : null,
    el("p", { class: "fine" }, [node.version, node.address].filter(Boolean).join(" at\u00a0")));
}

function arbiterCard(arbiter) {
  return el("article", { class: "node " + arbiter.health, "data-node": arbiter.name },
    el("h3", {}, arbiter.name, " ", el("small", {}, "arbiter")),
    el("p", { class: "health" }, arbiter.health),
    el("p", { class: "fine" }, "votes only, at " + arbiter.address));
}

// drawLines connects each source to its replicas, and the donor to the node that is being rebuilt.
export function drawLines(status) {
  const container = document.getElementById("picture");
  const paths = [];
  const connect = (fromNode, toNode, className, route) => {
    const from = cardBox(container, fromNode);
    const to = cardBox(container, toNode);
    if (!from || !to) return;

    const path = document.createElementNS(svgNamespace, "path");
    path.setAttribute("d", route(from, to));
    path.setAttribute("class", className);
    paths.push(path);
  };

  for (const node of status.nodes) {
    if (node.source) connect(node.source, node.name, node.lag_seconds === null ? "feed cut" : "feed", replicationPath);
    if (node.rebuild?.donor) connect(node.rebuild.donor, node.name, "copy", clonePath);
  }
  container.querySelector("svg").replaceChildren(...paths);
}

// cardBox returns the edges and the centre of a node's card relative to the container, or null if it has no card.
function cardBox(container, name) {
  const card = container.querySelector(`[data-node="${CSS.escape(name)}"]`)?.getBoundingClientRect();
  if (!card) return null;

  const origin = container.getBoundingClientRect();
  return {
    left: card.left - origin.left,
    right: card.right - origin.left,
    top: card.top - origin.top,
    bottom: card.bottom - origin.top,
    x: (card.left + card.right) / 2 - origin.left,
    y: (card.top + card.bottom) / 2 - origin.top,
  };
}

function inSameColumn(from, to) {
  return Math.abs(from.left - to.left) < 40 && Math.abs(from.right - to.right) < 40;
}

// replicationPath returns the SVG path from a source to its replica. Within a column, only the line to the next card
// is straight, and the others pass beside the cards. A source with two replicas would otherwise look like a chain.
function replicationPath(from, to) {
  if (inSameColumn(from, to)) {
    const gap = to.top - from.bottom;
    if (gap > 0 && gap < 60) return `M${from.x} ${from.bottom} V${to.top}`;
    return `M${from.left} ${from.y} H${from.left - 10} V${to.y} H${to.left}`;
  }

  const middle = (from.bottom + to.top) / 2;
  return `M${from.x} ${from.bottom} C${from.x} ${middle} ${to.x} ${middle} ${to.x} ${to.top}`;
}

// clonePath returns the SVG path from a donor to the node that clones it. It stays clear of the replication lines.
function clonePath(from, to) {
  if (inSameColumn(from, to)) return `M${from.right} ${from.y} H${from.right + 10} V${to.y} H${to.right}`;

  const inSameRow = Math.abs(from.y - to.y) < 40;
  if (inSameRow) {
    const below = Math.max(from.bottom, to.bottom) + 26;
    return `M${from.x} ${from.bottom} C${from.x} ${below} ${to.x} ${below} ${to.x} ${to.bottom}`;
  }

  const shift = 24;
  const middle = (from.bottom + to.top) / 2;
  return `M${from.x + shift} ${from.bottom} C${from.x + shift} ${middle} ${to.x + shift} ${middle} ${to.x + shift} ${to.top}`;
}
