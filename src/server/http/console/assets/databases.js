// The databases: which application fills the memory, and which loses keys or is refused.

/** @import { DatabaseStats } from "./model.js" */
import { html, table } from "./dom.js";
import * as format from "./format.js";

/** @param {DatabaseStats} stats */
function placement(stats) {
  const name = stats.whole ? "whole" : "spread";
  return stats.placed_by ? `${name}, by ${stats.placed_by}` : name;
}

/** @param {DatabaseStats} stats */
function row(stats) {
  const numbers = [
    format.bytes(stats.bytes),
    format.percent(stats.limit_percent),
    ...[stats.keys, stats.hits, stats.misses, stats.evicted, stats.refused].map(format.count),
  ];
  return html("tr", {},
    html("td", {}, `db${stats.database}`),
    ...numbers.map((text) => html("td.number", {}, text)),
    html("td", {}, stats.policy),
    html("td", {}, placement(stats)));
}

/** @param {DatabaseStats[]} all */
export function databases(all) {
  const numbers = ["Memory", "Of limit", "Keys", "Hits", "Misses", "Evicted", "Refused"];
  const head = ["Database", ...numbers.map((name) => `>${name}`), "Policy", "Placement"];
  return table(head, html("tbody", {}, ...all.map(row)));
}
