// Draws faults, instances, leaders and rates on one time axis that zooms. Times are in milliseconds.
"use strict";

const chart = document.getElementById("chart");
const outcome = JSON.parse(chart.dataset.outcome);
const finding = outcome.findings.find((found) => found.severity === "failure");
const runEnd = Math.max(outcome.duration_ms, 1);

// Sizes in SVG units. The row labels take the first LEFT units of the width.
const LEFT = 230;
const WIDTH = 840;
const ROW = 22;
const DECADE = 36;
const CHARACTER = 7;
// Points that are more than GAP_MS apart are not joined by a line, so that an outage shows as a gap.
const GAP_MS = 2200;
const PERIOD_MIN_MS = 10;
const ENDINGS = ["sigkill", "exit"];
// The rows of an instance. A bar lasts from an event of the kind `from` to the next of `until`.
const LANE = [
  { name: "process", from: "start", until: ENDINGS, marks: [...ENDINGS, "sigterm"] },
  { name: "group", from: "assignment", until: ["assignment", "leave", "removal", ...ENDINGS], marks: ["leave", "removal"] },
  { name: "fetches", marks: ["delivery", "position"] },
  { name: "writes", marks: ["write"] },
  { name: "offset commits", marks: ["offset_commit"] },
  { name: "transactions", marks: ["transaction_commit", "transaction_abort"] },
  { name: "errors", marks: ["error"] },
];
const ROUTINE = ["delivery", "write", "offset_commit", "transaction_commit"];

let period = { from: 0, to: runEnd };
// The y coordinate at which the next row is drawn.
let y = 0;

const clamp = (value, low, high) => Math.min(Math.max(value, low), high);
const x = (time) => LEFT + WIDTH * clamp((time - period.from) / (period.to - period.from), 0, 1);
const isShown = (from, to = from) => to >= period.from && from <= period.to;
const colour = (index) => `colour${index % 6}`;

function add(tag, attributes, text = "", parent = chart) {
  const element = document.createElementNS(chart.namespaceURI, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.textContent = text;
  return parent.appendChild(element);
}

// Draws a row label. A long label is shortened at its start, so that a partition's index stays visible.
function label(left, style, text, top = y) {
  add("text", { x: left, y: top + 15, class: style }, text.length > 32 ? `…${text.slice(-31)}` : text);
}

function heading(text) {
  label(0, "heading", text);
  y += ROW;
}

function endRow(name) {
  label(LEFT - 8, "row", name);
  y += ROW;
}

function bar(from, to, style, tooltip, text = "") {
  if (!isShown(from, to)) return;
  const width = Math.max(x(to) - x(from) - 1, 3);
  const box = add("rect", { x: x(from), y: y + 2, width, height: ROW - 4, class: style });
  add("title", {}, `${from / 1000} s: ${tooltip}`, box);
  if (text && width >= CHARACTER * Math.min(text.length, 32)) label(x(from) + width / 2, "inside", text);
}

// Each kind of fault has its own labelled row, so the bar of a short fault needs no label.
function drawFaults() {
  heading("Faults");
  const name = (fault) => `${fault.kind} ${fault.nodes.length ? `node ${fault.nodes}` : "app"}`;
  for (const row of new Set(outcome.faults.map(name))) {
    for (const fault of outcome.faults.filter((fault) => name(fault) === row)) {
      bar(fault.start_ms, fault.end_ms, "fault", fault.description);
    }
    endRow(row);
  }
}

function drawLane(lane) {
  heading(lane);
  const events = outcome.events.filter((event) => event.lane === lane);
  for (const row of LANE) {
    const marks = events.filter((event) => row.marks.includes(event.kind));
    const starts = events.filter((event) => event.kind === row.from);
    for (const start of starts) {
      const end = events.slice(events.indexOf(start) + 1).find((event) => row.until.includes(event.kind));
      bar(start.at_ms, end?.at_ms ?? runEnd, "colour2", start.text, start.text.split(" is assigned ")[1]);
    }
    for (const mark of marks) bar(mark.at_ms, mark.at_ms, ROUTINE.includes(mark.kind) ? "colour1" : "fault", mark.text);
    if (marks.length || starts.length) endRow(row.name);
  }
}

function drawLeaders({ name, changes }) {
  [[0, null], ...changes].forEach(([from, node], index) => {
    const style = node === null ? "nobody" : colour(node);
    bar(from, changes[index]?.[0] ?? runEnd, style, `node ${node ?? "unknown"}`, `${node ?? "?"}`);
  });
  endRow(name);
}

// Plots on a logarithmic axis.
function drawPlot(title, allSeries) {
  const series = allSeries.filter(({ points }) => points.length);
  if (!series.length) return;
  heading(title);
  const highest = series.flatMap(({ points }) => points).reduce((most, [, value]) => Math.max(most, value), 99);
  const decades = Math.floor(Math.log10(highest)) + 1;
  const bottom = y + decades * DECADE;
  for (let decade = 0; decade <= decades; decade++) {
    label(LEFT - 8, "row", `${10 ** decade}`, bottom - decade * DECADE - ROW / 2);
    add("rect", { x: LEFT, y: bottom - decade * DECADE, width: WIDTH, height: 1, class: "grid" });
  }
  series.forEach(({ name, points }, index) => {
    const moves = points.filter(([time]) => isShown(time)).map(([time, value], position, shown) => {
      const isJoined = position > 0 && time - shown[position - 1][0] <= GAP_MS;
      return `${isJoined ? "L" : "M"}${x(time)},${bottom - Math.log10(Math.max(value, 1)) * DECADE}h1`;
    });
    add("path", { d: moves.join(""), class: colour(index) });
    if (y + (index + 1) * 16 <= bottom) label(0, colour(index), name, y + index * 16);
  });
  y = bottom + ROW / 2;
}

function drawAxis() {
  const least = (period.to - period.from) / 10;
  const unit = 10 ** Math.max(Math.floor(Math.log10(least)), 0);
  const step = [1, 2, 5, 10].find((factor) => factor * unit >= least) * unit;
  for (let time = Math.ceil(period.from / step) * step; time <= period.to; time += step) {
    label(x(time), "tick", `${time / 1000} s`);
  }
  y += ROW;
}

// Returns a box over the whole height of the chart.
function column(from, to, style) {
  return add("rect", { x: x(from), y: ROW, width: Math.max(x(to) - x(from), 2), height: y - ROW, class: style, "pointer-events": "none" });
}

function zoom(from, to) {
  const start = clamp(from, 0, Math.max(runEnd - PERIOD_MIN_MS, 0));
  period = { from: start, to: Math.max(Math.min(to, runEnd), start + PERIOD_MIN_MS) };
  chart.replaceChildren();
  y = ROW;
  drawAxis();
  drawFaults();
  [...new Set(outcome.events.map((event) => event.lane))].filter(Boolean).sort().forEach(drawLane);
  heading("Leaders, by node id");
  outcome.leaders.forEach(drawLeaders);
  drawPlot("Records per second", outcome.throughput);
  drawPlot("Lag of each group, in offsets", outcome.lag);
  drawPlot("Slowest write per second, ms", outcome.clients.map(({ name, latencies }) => ({ name, points: latencies })));
  for (const fault of outcome.faults) {
    if (isShown(fault.start_ms, fault.end_ms)) column(fault.start_ms, fault.end_ms, "band");
  }
  if (finding && isShown(finding.at_ms)) {
    column(finding.at_ms, finding.at_ms, "finding");
    label(Math.min(x(finding.at_ms), LEFT + WIDTH - 50), "finding heading tick", finding.kind, 0);
  }
  drawAxis();
  chart.setAttribute("viewBox", `0 0 1100 ${y}`);
  const lines = document.getElementById("events").children;
  outcome.events.forEach((event, index) => (lines[index].hidden = !isShown(event.at_ms)));
}

function timeAt(pointer) {
  const point = new DOMPoint(pointer.clientX, 0).matrixTransform(chart.getScreenCTM().inverse());
  return period.from + (period.to - period.from) * clamp((point.x - LEFT) / WIDTH, 0, 1);
}

chart.onpointerdown = (press) => {
  const range = (pointer) => [timeAt(press), timeAt(pointer)].sort((a, b) => a - b);
  let selection;
  chart.setPointerCapture(press.pointerId);
  chart.onpointermove = (move) => {
    selection?.remove();
    selection = column(...range(move), "selection");
  };
  chart.onpointerup = (release) => Math.abs(release.clientX - press.clientX) > 4 && zoom(...range(release));
  chart.onlostpointercapture = () => {
    selection?.remove();
    chart.onpointermove = chart.onpointerup = null;
  };
};
document.getElementById("zoom-all").onclick = () => zoom(0, runEnd);
document.getElementById("zoom-out").onclick = () => zoom(2 * period.from - period.to, 2 * period.to - period.from);
document.getElementById("zoom-finding").hidden = !finding;
document.getElementById("zoom-finding").onclick = () => {
  const times = [finding, ...finding.story].map((step) => step.at_ms);
  zoom(Math.min(...times) - 500, Math.max(...times) + 500);
};
zoom(0, runEnd);
