// Formats values and creates elements. Text from a server is never parsed as HTML.

// el creates an element. String children become text nodes, and null or undefined ones are left out.
export function el(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.filter(child => child !== null && child !== undefined));
  return element;
}

const timestampPattern = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/;

// fixAdvice renders the sidecar's advice: text between backquotes as code, and timestamps in local time.
// Use it only for advice. Other text may quote a server or a user, and must not be able to pose as a command.
export function fixAdvice(text) {
  if (!text) return text;

  const withLocalTimes = prose => prose.split(timestampPattern).map((part, i) => i % 2 ? localTime(part) : part);
  const parts = text.split("`").flatMap((part, i) => i % 2 ? el("code", {}, part) : withLocalTimes(part));
  return el("span", { class: "way" }, ...parts);
}

export function formatSeconds(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 10) return seconds.toFixed(1) + " s";
  if (seconds < 60) return Math.round(seconds) + " s";
  if (seconds < 3600) return Math.floor(seconds / 60) + " min " + Math.round(seconds % 60) + " s";
  return Math.floor(seconds / 3600) + " h " + Math.floor(seconds % 3600 / 60) + " min";
}

export function formatBytes(size) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (size >= 1024 && unit < units.length - 1) {
    size /= 1024;
    unit++;
  }

  const decimals = unit > 0 && size < 100 ? 1 : 0;
  return size.toFixed(decimals) + " " + units[unit];
}

// localTime renders a timestamp in the browser's time zone. The tooltip shows it as the logs do.
export function localTime(timestamp) {
  if (!timestamp) return el("span", {}, "–");

  const text = new Date(timestamp).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" });
  return el("time", { datetime: timestamp, title: timestamp }, text);
}

// update replaces the children of parent with the result of render, but only if data has changed since the last call.
// The user's selection and focus therefore survive a refresh.
export function update(parent, data, render) {
  const serialized = JSON.stringify(data);
  if (parent.renderedData === serialized) return;

  parent.renderedData = serialized;
  parent.replaceChildren(...[render()].flat());
}
