import { bytes, clock, el, seconds, show } from "./text.js";
import { phases, steps } from "./steps.js";

const shown = 25;

// history lists what was done, newest first, each with the time of its steps.
export function history(records) {
  const area = document.getElementById("history");
  const list = records.slice(0, shown);
  const longest = Math.max(...list.map(total), 1);
  const open = new Set([...area.querySelectorAll("details[open]")].map(d => d.dataset.id));
  const focused = document.activeElement?.closest?.("#history details")?.dataset.id;
  show(area, list, () => list.length ? list.map(r => entry(r, longest, open)) : el("p", {}, "No rebuilds or failovers yet."));
  if (focused && !document.activeElement?.closest?.("#history")) {
    [...area.querySelectorAll("details")].find(d => d.dataset.id === focused)?.querySelector("summary").focus();
  }
  const charted = list.some(r => r.steps?.length);
  show(document.getElementById("legend"), charted, () => charted ? Object.entries(phases).map(([name, words]) =>
    el("span", {}, el("i", { class: "phase " + name }), words)) : "");
}

const total = r => r.ended && r.started ? (new Date(r.ended) - new Date(r.started)) / 1000 : 0;

function entry(r, longest, open) {
  const d = el("details", { "data-id": r.id },
    el("summary", {},
      outcome(r),
      el("b", {}, r.node),
      el("span", { class: "what" }, wording(r)),
      clock(r.started),
      el("span", { class: "took" }, r.ended ? seconds(total(r)) : ""),
      chart(r, longest)),
    facts(r));
  d.open = open.has(r.id);
  return d;
}

// outcome judges a failover by its data loss: the record of every finished one says "healed".
function outcome(r) {
  if (!r.failover) return el("span", { class: "outcome " + (r.outcome ?? "") }, r.outcome ?? "running");
  const loss = r.failover.data_loss;
  return el("span", { class: "outcome loss-" + loss }, { none: "promoted", possible: "possible loss", confirmed: "DATA LOSS" }[loss]);
}

function wording(r) {
  const cause = r.cause.reason ?? r.cause.class ?? "";
  switch (r.trigger) {
    case "drill": case "backup": return r.trigger + " from " + r.donor;
    case "failover": return "failover from " + r.failover.from;
    case "rollback": return "restored its old datadir";
    case "scan": return "rows repaired from " + r.donor;
  }
  const how = r.method === "repair" ? "rows repaired in place" : r.method === "rewind" ? "errant transactions rolled back" : r.donor ? "cloned from " + r.donor : r.method;
  return [cause, how].filter(Boolean).join(", ");
}

// chart is a bar as long as the rebuild, of the time of each step.
function chart(r, longest) {
  const bar = el("span", { class: "chart", role: "img", "aria-label": (r.steps ?? []).map(s => `${s.name} ${seconds(s.seconds)}`).join(", ") || "no steps" });
  for (const s of r.steps ?? []) {
    const part = el("i", { class: "phase " + (steps[s.name]?.[1] ?? "before"), title: `${s.name}: ${seconds(s.seconds)}` });
    part.style.width = 100 * s.seconds / longest + "%";
    bar.append(part);
  }
  return bar;
}

function facts(r) {
  const rows = [["id", r.id], ["requested by", r.by ?? "resilver (automatic)"], ["method", r.method], ["copied", r.bytes ? bytes(r.bytes) : null],
    ["cause", r.failover?.death], ["data", r.failover?.kept],
    [r.failover ? "write downtime" : "downtime", r.outage_seconds === null ? null : seconds(r.outage_seconds)], ["error", r.error], ["backup directory", r.backup],
    ["rows", r.repaired ? `${r.repaired.removed} removed, ${r.repaired.added} copied from ${r.repaired.from}` : null], ["old rows saved in", r.repaired?.file]];
  for (const s of r.steps ?? []) rows.push([s.name, seconds(s.seconds)]);
  return el("dl", {}, ...rows.filter(([, value]) => value).flatMap(([name, value]) => [el("dt", {}, name), el("dd", {}, value)]));
}
