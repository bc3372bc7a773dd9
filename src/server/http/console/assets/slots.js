// The slot map: a heat map of the slots, above a band of their owners.

/** @import { Overview, Range } from "./model.js" */
import { html, svg } from "./dom.js";
import * as format from "./format.js";

const SLOTS = 16384;
/** A column has consecutive cells, so that the horizontal axis is the slot number. */
const [COLUMNS, ROWS] = [128, 8];
const SLOTS_PER_CELL = SLOTS / (COLUMNS * ROWS);

/** @type {Record<keyof Overview["slots"], (value: number) => string>} */
const UNITS = {
  keys: (value) => `${format.count(value)} ${value === 1 ? "key" : "keys"}`,
  bytes: format.bytes,
  load: (value) => `${format.micros(value)}/s`,
};

const MISSING = {
  keys: "No node has reported the keys in its slots.",
  bytes: "No node has reported the memory of its slots.",
  load: "Load appears after two readings of CLUSTER SLOT-STATS.",
};

/**
 * @param {string} name
 * @param {Range[]} ranges
 * @param {string} title
 */
function band(name, ranges, title) {
  // Draw each range at least 24 slots wide, because a single slot would be invisible.
  const path = ranges.map(([first, last]) => `M${first},0h${Math.max(last - first + 1, 24)}V1H${first}Z`);
  return svg(`path.${name}`, { d: path.join("") }, svg("title", {}, title));
}

/** @param {Overview} overview */
function owners(overview) {
  const owned = overview.shards.map(({ ranges, nodes: [primary] }, index) => {
    const title = `${primary?.address}: ${format.ranges(ranges, 8)}`;
    return band(primary?.state === "down" ? "unserved" : format.shardClass(index), ranges, title);
  });
  const size = { viewBox: `0 0 ${SLOTS} 1`, preserveAspectRatio: "none" };
  const moving = overview.migrations.items.filter((migration) => migration.is_running);
  return [
    svg("svg.owners", { ...size, role: "img", "aria-label": "The owners of the slots" },
      band("unserved", [[0, SLOTS - 1]], "no owner"), ...owned),
    svg("svg.moving", { ...size, "aria-hidden": "true" },
      ...moving.map(({ ranges, to }) => band("migrating", ranges, `migrating to ${to}`))),
  ];
}

/**
 * @param {Overview} overview
 * @param {keyof Overview["slots"]} name
 */
export function slotMap(overview, name) {
  const [measure, show] = [overview.slots[name], UNITS[name]];
  const values = measure?.cells ?? Array.from({ length: COLUMNS * ROWS }, () => 0);
  const highest = Math.max(...values);
  const cells = values.map((value, index) => {
    const first = index * SLOTS_PER_CELL;
    const place = { x: Math.floor(index / ROWS) + 0.07, y: (index % ROWS) + 0.07, width: 0.86, height: 0.86 };
    const opacity = value > 0 ? (0.17 + (0.83 * value) / highest).toFixed(2) : null;
    return svg(value > 0 ? "rect.used" : "rect", { ...place, "fill-opacity": opacity },
      svg("title", {}, `slots ${first}–${first + SLOTS_PER_CELL - 1}: ${measure ? show(value) : "unknown"}`));
  });
  const heaviest = (measure?.top ?? []).map(([slot, value]) =>
    html("span.chip", {}, html("b", {}, String(slot)), ` ${show(value)}`));
  const unowned = SLOTS - format.slotCount(overview.shards.flatMap((shard) => shard.ranges));
  const isMoving = overview.migrations.items.some((migration) => migration.is_running);
  const size = { viewBox: `0 0 ${COLUMNS} ${ROWS}`, preserveAspectRatio: "none" };
  return [
    svg("svg.heat", { ...size, role: "img", "aria-label": `The slots by ${name}` }, ...cells),
    ...owners(overview),
    html("div.axis", {}, ...[0, 4096, 8192, 12288, 16383].map((slot) => html("span", {}, String(slot)))),
    html("div.caption", {},
      html("span", {}, measure ? heaviest.length > 0 && "Heaviest slots " : MISSING[name], ...heaviest),
      html("span", {},
        unowned > 0 && html("span.key.unserved", {}, `${format.plural(unowned, "slot")} without owner`),
        isMoving && html("span.key.migrating", {}, "migrating"),
        highest > 0 && html("span.key.scale", {}, `${show(highest)} per ${SLOTS_PER_CELL} slots`))),
  ];
}
