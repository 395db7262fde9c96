import { el, formatBytes, formatSeconds, mixedText, timeOf, update, withTimes } from "./text.js";
import { phases, steps } from "./steps.js";

const maxEntries = 25;

// renderHistory lists the records, newest first. Entries stay expanded and focused across refreshes.
export function renderHistory(allRecords) {
  const container = document.getElementById("history");
  const records = allRecords.slice(0, maxEntries);
  const longest = Math.max(...records.map(durationSeconds), 1);
  const expandedIDs = new Set([...container.querySelectorAll("details[open]")].map(details => details.dataset.id));
  const focusedID = document.activeElement?.closest?.("#history details")?.dataset.id;

  update(container, records, () => {
    if (!records.length) return el("p", {}, "No rebuilds or failovers yet.");
    return records.map(record => entry(record, longest, expandedIDs.has(record.id)));
  });

  if (focusedID && !document.activeElement?.closest?.("#history")) {
    const focused = [...container.querySelectorAll("details")].find(details => details.dataset.id === focusedID);
    focused?.querySelector("summary").focus();
  }

  const charted = records.flatMap(record => record.steps ?? []).map(phaseOf);
  const listed = Object.keys(phases).filter(phase => charted.includes(phase));
  update(document.getElementById("legend"), listed, () => listed.map(legendEntry));
}

function phaseOf(step) {
  return steps[step.name]?.[1] ?? "before";
}

function legendEntry(phase) {
  return el("span", {}, el("i", { class: "phase " + phase }), phases[phase]);
}

function durationSeconds(record) {
  return record.ended && record.started ? (new Date(record.ended) - new Date(record.started)) / 1000 : 0;
}

function entry(record, longest, expanded) {
  const summary = el("summary", {},
    outcome(record),
    el("b", {}, record.node),
    el("span", { class: "what" }, describe(record)),
    timeOf(record.started),
    el("span", { class: "took" }, record.ended ? formatSeconds(durationSeconds(record)) : ""),
    chart(record, longest));

  const details = el("details", { "data-id": record.id }, summary, detailList(record));
  details.open = expanded;
  return details;
}

// outcome labels a failover by its data loss, because the record of every finished failover says "healed".
function outcome(record) {
  if (!record.failover) return el("span", { class: "outcome " + (record.outcome ?? "") }, record.outcome ?? "running");

  const loss = record.failover.data_loss;
  const labels = { none: "promoted", possible: "possible loss", confirmed: "DATA LOSS" };
  return el("span", { class: "outcome loss-" + loss }, labels[loss]);
}

function describe(record) {
  switch (record.trigger) {
    case "drill": case "backup": return record.trigger + " from " + record.donor;
    case "failover": return "failover from " + record.failover.from;
    case "rollback": return "restored its old datadir";
    case "restore": return "restored the cluster from a backup";
    case "restore-test": return "restore test";
    case "scan": return "rows repaired from " + record.donor;
  }

  return [describeCause(record), describeMethod(record)].filter(Boolean).join(", ");
}

function describeCause({ joins, cause }) {
  if (joins) return "new replica";
  if (cause.class === "healthy") return "on request";
  return cause.reason ?? cause.class;
}

function describeMethod(record) {
  if (record.method === "repair") return "rows repaired in place";
  if (record.method === "rewind") return "errant transactions rolled back";
  return record.donor ? "cloned from " + record.donor : record.method;
}

// chart returns a bar with one segment per step. The full width stands for `longest` seconds.
function chart(record, longest) {
  const timedSteps = record.steps ?? [];
  const label = timedSteps.map(step => `${step.name} ${formatSeconds(step.seconds)}`).join(", ") || "no steps";
  const bar = el("span", { class: "chart", role: "img", "aria-label": label });

  for (const step of timedSteps) {
    const segment = el("i", { class: "phase " + phaseOf(step), title: `${step.name}: ${formatSeconds(step.seconds)}` });
    segment.style.width = 100 * step.seconds / longest + "%";
    bar.append(segment);
  }
  return bar;
}

function detailList(record) {
  const { failover, repaired } = record;
  const rows = [
    ["id", record.id],
    ["requested by", record.by ?? "resilver (automatic)"],
    ["method", record.method],
    ["copied", record.bytes ? formatBytes(record.bytes) : null],
    ["cause", failover && withTimes(failover.death)],
    ["data", failover && withTimes(failover.kept)],
    [failover ? "write downtime" : "downtime", record.outage_seconds === null ? null : formatSeconds(record.outage_seconds)],
    ["error", record.error && mixedText(record.error)],
    ["backup location", record.backup],
    ["rows", repaired ? `${repaired.removed} removed, ${repaired.added} copied from ${repaired.from}` : null],
    ["old rows saved in", repaired?.file],
  ];
  for (const step of record.steps ?? []) rows.push([step.name, formatSeconds(step.seconds)]);

  const filled = rows.filter(([, value]) => value);
  return el("dl", {}, ...filled.flatMap(([name, value]) => [el("dt", {}, name), el("dd", {}, ...[value].flat())]));
}
