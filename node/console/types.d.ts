// Descriptions of elements, and the parts of the HTTP API (docs/openapi.json) that the console reads. Only `tsc` uses this file.

export interface Description {
  tag: string;
  props: Record<string, any>;
  children: Child[];
}

export type Child = Description | string | number | null | undefined | false | Child[];

export interface Secret {
  token: string;
  previous: boolean;
  expires_at_ms: number | null;
  last_used_ms: number | null;
  expires_soon: boolean;
}

export interface AccessStatus {
  identity: string;
  scope: string;
  observes: boolean;
  inspects: boolean;
  secrets: Secret[];
  /** By token and right. */
  token_rights?: Record<string, Record<string, string[]>>;
}

export interface User {
  mechanisms: string[];
  blocked: boolean;
  acls: { permission: string; operation: string; resource: string; name: string; prefixed: boolean }[];
}

export type MemberState = "up" | "down" | "unknown" | "joining" | "leaving";

export interface Finding {
  cause: string;
  level: "advice" | "warning" | "critical";
  peers: string[];
  detail: string;
  effect: string;
  next_step: string;
  runbook: string;
}

export interface Member {
  label: string;
  vertex: number;
  node_id: number;
  state: MemberState;
  client_address: string;
  zone: string;
}

export interface Slot {
  slot: number;
  leader: string | null;
  replicas: string[];
  state: "settled" | "moving";
  arriving: string[];
  leaving: string[];
  readers: string[];
  majority_lost?: boolean;
  majority_down?: boolean;
}

export interface Cluster {
  cluster_id: string;
  reported_by: string;
  version: string;
  peers: number;
  dimension: number;
  replication: number;
  epoch: number;
  members: Member[];
  edges: [string, string][];
  metadata: { leader: string | null; replicas: string[] };
  slots: Slot[];
  rebalance: {
    paused: boolean;
    moving: number;
    waiting: number;
    under_replicated: number;
    without_majority: number;
  };
}

export interface Plan {
  peers: number;
  replication: number;
  dimension: number;
  labels: string[];
  edges_added: [string, string][];
  edges_removed: [string, string][];
  moves: { slot: number; add: string[]; remove: string[]; leader: string | null; bytes: number | null }[];
  bytes_total: number;
}

export interface Load {
  peers: { label: string; rate: { bytes_per_second: number; load: number } }[];
  balancing: { enabled: boolean; moves: { number: number; time_ms: number; what: string; why: string }[] };
}

export interface Archive {
  enabled: boolean;
  oldest_restore_point_ms: number | null;
  newest_restore_point_ms: number | null;
  age_ms: number | null;
  bytes: number;
  pending_bytes: number;
}

export interface Disk {
  label: string;
  message_bytes: number;
  free_bytes: number | null;
  total_bytes: number | null;
  full: boolean;
}

/** Both are `null` while the partition has no leader. */
export interface Offsets {
  start_offset: number | null;
  high_watermark: number | null;
}

export interface Retention {
  age_ms: number | null;
  bytes: number | null;
}

export interface Compaction {
  /** `never` is for a topic whose holes come from transactions. */
  mode: "on" | "off" | "requested" | "never";
  /** `null` for a partition whose leader did not respond. */
  partitions?: ({ messages: number; compacted: number; horizon: number; stored_end?: number; open?: number; waiting?: number } | null)[];
}

export interface Transaction {
  /** Any text. */
  id: string;
  phase: "open" | "committing" | "aborting";
  age_ms: number;
  timeout_ms: number;
  topics: { topic: string; partitions: number[] }[];
}

export interface TopicSummary {
  name: string;
  id: string;
  partitions: number;
  owner: string;
  retention: Retention;
  groups: number;
  offsets?: Offsets[];
  /** The API has it beside the list, by name. */
  compaction?: Compaction;
}

export interface Topic {
  name: string;
  id: string;
  owner?: string;
  retention: Retention;
  read_replicas: number;
  max_message_bytes?: number;
  settings?: Record<string, string>;
  partitioner?: string;
  compaction?: Compaction;
  partitions: ({
    partition: number;
    slot: number;
    leader: string | null;
    replicas: { label: string; in_sync: boolean | null; votes: boolean }[];
  } & Offsets)[];
}

export type HeaderValue = string | { base64: string };

export interface Message {
  partition: number;
  offset: number;
  timestamp_ms: number;
  key?: string;
  key_base64?: string;
  headers: Record<string, HeaderValue | HeaderValue[]>;
  value?: string;
  value_base64?: string;
}

export interface PullResponse {
  messages: Message[];
  next: string;
  high_watermarks: { partition: number; high_watermark: number }[];
}

export interface Lag {
  lag: number;
  lag_seconds: number;
  in_flight: number;
  retrying: number;
  dead: number;
  expired: number;
}

export interface Group extends Lag {
  topic: string;
  group: string;
  /** Groups of Kafka clients have no leases, and no retries or dead messages. */
  kind?: "kafka";
  members?: number;
  consumers?: { member_id: string; client_id: string; instance_id?: string; host: string; partitions: number[] }[];
  /** The name of a group of Kafka clients, if `group` is only its alias. */
  name?: string;
  without_commit?: number;
  order?: "partition" | "none";
  lease_ms?: number;
  attempts?: number;
  partitions: { partition: number; position?: number; high_watermark: number; lag?: number; lag_seconds?: number; without_commit?: number; consumer?: string }[];
}

export interface Delivery {
  partition: number;
  offset: number;
  count: number;
  in_flight: boolean;
  failures: number;
  remaining_ms: number;
}

export interface DeadMessage extends Message {
  failures: number;
  reason: string;
  dead_since_ms: number;
}

export interface Ack {
  partition: number;
  offset: number;
  count: number;
  timestamp_ms: number;
  duplicate: boolean;
}
