// The JSON of /console/overview. `src/tools/cluster/overview/model.rs` documents the fields, and
// `src/tools/cluster/key_groups/model.rs` those of the key groups.

export type Level = "ok" | "warning" | "error";
export type Range = [first: number, last: number];

export interface Overview {
  time: number;
  mode: "cluster" | "standalone" | "sentinel";
  entry: string;
  health: Level;
  is_checked: boolean;
  notices: string[];
  totals: Totals;
  history: Point[];
  shards: Shard[];
  slots: Record<"keys" | "bytes" | "load", Measure | null>;
  databases: DatabaseStats[];
  migrations: Section<Migration>;
  failovers: Failover[];
  slow_commands: Section<LoggedCommand>;
  large_requests: Section<LoggedCommand>;
  large_replies: Section<LoggedCommand>;
  hot_keys: Section<HotKey>;
  hot_key_sessions: number;
  findings: Section<Finding>;
  key_groups: KeyGroups | null;
}

export interface Section<T> {
  items: T[];
  note: string | null;
}

export interface Totals {
  nodes: number;
  nodes_down: number;
  keys: number | null;
  clients: number | null;
  gateway_clients: number | null;
  hit_percent: number | null;
  hit_estimate: HitEstimate | null;
  compression: Compression | null;
}

export interface Compression {
  original_bytes: number;
  stored_bytes: number;
}

export interface HitEstimate {
  percents: number[] | null;
}

export interface Point {
  time: number;
  commands: number;
  replica_commands: number;
  bytes_in: number;
  bytes_out: number;
  mean_micros: number | null;
  p99_micros: number | null;
  memory: number;
  replica_memory: number;
  errors: number;
  evictions: number;
  hit_percent: number | null;
  keys: number;
  keys_without_ttl: number;
}

export interface Shard {
  name: string | null;
  ranges: Range[];
  guarantee: string | null;
  nodes: Member[];
}

// `Node` in Rust; the DOM has taken that name.
export interface Member {
  id: string;
  address: string;
  role: string;
  health: Level;
  state: string;
  detail: string | null;
  zone: string | null;
  version: string | null;
  uptime_seconds: number | null;
  keys: number | null;
  memory: number | null;
  max_memory: number | null;
  clients: number | null;
  gateway_clients: number | null;
  commands: number | null;
  errors: number | null;
  evictions: number | null;
  cpu_percent: number | null;
  lag_bytes: number | null;
}

export interface Measure {
  cells: number[];
  top: [slot: number, value: number][];
}

export interface DatabaseStats {
  database: number;
  bytes: number;
  keys: number;
  hits: number;
  misses: number;
  evicted: number;
  refused: number;
  limit_percent: number | null;
  kept_bytes: number;
  kept_percent: number | null;
  evicted_beside_queue: number;
  evicted_while_whole: number;
  whole: boolean;
  placed_by: string | null;
  policy: string;
}

export interface Migration {
  from: string;
  to: string;
  ranges: Range[];
  is_running: boolean;
  state: string;
  percent: number | null;
  bytes_per_second: number | null;
  seconds_left: number | null;
  message: string | null;
}

export interface Failover {
  time: number;
  from: string;
  to: string;
}

export interface LoggedCommand {
  time: number;
  node: string;
  value: number;
  command: string;
  client: string;
}

export interface HotKey {
  key: string;
  node: string;
  cpu_micros: number | null;
  net_bytes: number | null;
}

export interface Finding {
  kind: string;
  level: Level;
  what: string;
  remedy: string;
}

export interface KeyGroups {
  stored: GroupTable<StoredKeys> | null;
  counted_seconds_ago: number | null;
  traffic: GroupTable<Windows<Traffic | null>> | null;
  sampled_seconds: Windows<number>;
  notes: { nodes: string[]; what: string }[];
}

// `Table` in Rust.
export interface GroupTable<T> {
  groups: (T & { group: string; database: number | null })[];
  other: T | null;
  all: T;
}

// `Stored` in Rust.
export interface StoredKeys {
  bytes: number;
  percent: number;
  keys: number;
  no_ttl_percent: number | null;
}

export interface Windows<T> {
  recent: T;
  hour: T;
  day: T;
}

export interface Traffic {
  misses_per_100_reads: number | null;
  hits: number;
  misses: number;
  writes: number;
  deleted: number;
  expired: number;
  evicted: number;
}
