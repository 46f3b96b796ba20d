/** Text, sent as UTF-8, or bytes. The client copies it before the call returns. */
export type Data = string | ArrayBuffer | ArrayBufferView;

export interface ConnectOptions {
  /**
   * The access token, if the broker requires one. For OIDC tokens, give a function that returns a current one. It is
   * called again after half of a token's lifetime, and the connection is renewed without losing its messages.
   */
  token?: Data | (() => Data | Promise<Data>) | undefined;
  /**
   * The name under which operators see the connection and its members of consumer groups: at most 128 bytes, or "" for
   * none. The default is "script@host" under Node.js, and "browser@site" in a page.
   */
  name?: string | undefined;
  /** A class that implements the standard WebSocket API. The default is the global one. */
  WebSocket?: (new (url: string, protocol: string) => object) | undefined;
  /**
   * By default the client reconnects, once its first connection has succeeded. Subscriptions rejoin their groups, and
   * publishes are resent and stored once. At most 1,048,576 publishes or 256 MiB may be pending per topic. With false,
   * the client ends with its connection, and resends nothing.
   */
  reconnect?: boolean | undefined;
  /** The milliseconds for which a call is retried, unless `reconnect` is false. The default is 120,000. */
  retryTimeout?: number | undefined;
}

/**
 * Connects to a broker's WebSocket port. For a cluster, give the URLs of all nodes, or that of a load balancer. It
 * searches them for the leader for about 10 seconds. With `reconnect: false`, it does so only for an array.
 */
export function connect(urls: string | URL | ReadonlyArray<string | URL>, options?: ConnectOptions): Promise<Connection>;

/** A connection to a broker. */
export interface Connection {
  /**
   * Resolves with the cause when the client ends: on `close`, a refused token, or a subscription that cannot rejoin,
   * such as one whose group was deleted. With `reconnect: false`, so does a lost connection or a change of leader. It
   * never rejects.
   */
  readonly closed: Promise<BrokerError | ConnectionError>;
  /** Called when the broker cannot deliver a subscription's next message. The default logs to the console. */
  onerror: (error: BrokerError) => void;
  /** Called when the client begins to reconnect. Without it, an outage of more than 3 s is logged to the console. */
  ondisconnect?: ((cause: BrokerError | ConnectionError) => void) | undefined;
  /** Called when there is a connection again. */
  onreconnect?: (() => void) | undefined;
  /** Looks up an existing topic. */
  topic(name: string): Promise<Topic>;
  /** Creates a topic unless it exists. Without `partitions` it uses the existing count or the broker's default. */
  create(name: string, partitions?: number, options?: TopicOptions): Promise<Topic>;
  /**
   * Creates a consumer group unless it exists, and resolves to whether it did. It fails with 0x2002 if the group exists
   * with other settings. Without settings, any group will do.
   */
  createGroup(topic: string, group: string, options?: GroupOptions): Promise<boolean>;
  /**
   * Resolves when the broker has stored the message. After a ConnectionError, or a BrokerError from 0x6001 to 0x6006, the message may or
   * may not be stored. Value and headers have at most 16,776,192 bytes.
   */
  publish(topic: string, value: Data | null, options?: PublishOptions): Promise<PublishResult>;
  /**
   * Keeps every consumer group from starting a message, and frees its id. Cancelling twice succeeds. It changes nothing
   * and fails with 0x003a if the message is unknown, 0x0038 if a consumer has it, and 0x003b if every group has
   * finished it. The message is not erased.
   */
  cancel(topic: string, target: CancelTarget): Promise<Position>;
  /** Lists the messages that a group's consumers have, ordered by partition and sequence. */
  running(topic: string, group: string, options?: RunningOptions): Promise<RunningPage>;
  /**
   * Joins a consumer group. The handler gets one message at a time per partition. The message is acknowledged when the handler returns
   * or its promise resolves, and retried when it throws or rejects. The broker keeps the first KiB of the error's text
   * for `mortarmq trace` and the dead letter. Throw a `RetryAfter` to choose the delay, or a `Reject` to give up.
   */
  subscribe(topic: string, group: string, handler: (message: Message) => unknown, options?: SubscribeOptions): Promise<Subscription>;
  /** Closes the connection. Close subscriptions first, or messages whose handlers are still running are redelivered. */
  close(): void;
}

export interface Topic {
  readonly id: number;
  /** It rises within about 10 s when partitions are added. */
  readonly partitions: number;
  /** How keys map to partitions. The client follows it. */
  readonly keyHash: KeyHash;
}

/** "murmur2" is the hash of Kafka's Java client, and of a topic that a Kafka client creates. */
export type KeyHash = "fnv1a" | "murmur2";

export interface TopicOptions {
  /** The default is "fnv1a". It cannot be changed, and "murmur2" needs feature level 7. */
  keyHash?: KeyHash | undefined;
}

export interface PublishOptions {
  /** Messages with the same key go to the same partition. At most 255 bytes. */
  key?: Data | undefined;
  /** Hashes the key as Kafka's Java client does, even if the topic has another `keyHash`. */
  murmur2?: boolean | undefined;
  /** The partition, counted from 0. By default the key decides, and messages without one are spread. */
  partition?: number | undefined;
  /** Milliseconds until the message is delivered, at most 40 days. */
  delay?: number | undefined;
  /** At most 1,024 headers and 64 KiB. A list of pairs keeps its order and may repeat a name. */
  headers?: Readonly<Record<string, Data | null>> | Iterable<readonly [string, Data | null]> | undefined;
  /** A category, at most 255 bytes. */
  tag?: string | undefined;
  /** The application's id for the message, at most 255 bytes. */
  id?: string | undefined;
  /**
   * Stores the message only if its partition does not hold its `id`, and holds that until this many milliseconds after
   * the message is due: from 1,000 to 7 days. A repeat must have the same key. The message has at most 1 MiB, and
   * publishes without `dedup` may overtake it.
   */
  dedup?: number | undefined;
  /** When the event happened. Retention and delays use the broker's time instead. */
  time?: Date | undefined;
}

export interface Position {
  partition: number;
  sequence: bigint;
}

export interface PublishResult {
  /** For a duplicate, that of the first message with the id. */
  sequence: bigint;
  /** Set with `dedup`. */
  partition?: number;
  /** Set with `dedup`: whether the id was held. With `reconnect`, this call's first attempt may have stored it. */
  duplicate?: boolean;
}

/** An id that `dedup` still holds, with the `key`, `murmur2` or `partition` of its publish; or a position. */
export interface CancelTarget extends Pick<PublishOptions, "id" | "key" | "murmur2" | "partition"> {
  /** Goes with `partition`. It needs the admin grant, unless `id` is that of the message. */
  sequence?: bigint | number | undefined;
}

export interface RunningOptions {
  /** From 1 to 1,000, by default 100. */
  limit?: number | undefined;
  /** The `next` of the previous page. */
  from?: Position | undefined;
}

export interface RunningPage {
  jobs: RunningJob[];
  /** The number of jobs on all pages. */
  total: number;
  /** Undefined on the last page. */
  next: Position | undefined;
}

export interface RunningJob extends Position {
  attempt: number;
  /** 0 for a lease that has outlasted its member. */
  member: bigint;
  /** The name of the member's client. */
  client: string;
  /** When the lease expires unless it is renewed. */
  leaseUntil: Date;
}

/** Durations are in milliseconds. docs/reference/settings.md has the ranges and the defaults. */
export interface GroupOptions {
  /** Makes the group a work queue, whose members take single messages from all partitions. It cannot be changed. */
  shared?: boolean | undefined;
  /** Delivers a message only when the earlier ones of its partition, or with `shared` of its key, are finished. */
  ordered?: boolean | undefined;
  /** The attempts after which a message is dead-lettered. */
  maxAttempts?: number | undefined;
  /** The delays between attempts. The last one of a list repeats. */
  retry?: "exponential" | "rocketmq" | readonly number[] | undefined;
  /** How long a member that stops renewing keeps a message. */
  lease?: number | undefined;
  /** Skips messages that were stored, or became due, longer ago. */
  maxAge?: number | undefined;
  /** Deletes the group after this long without members. */
  idleExpiry?: number | undefined;
  maxMembers?: number | undefined;
  /** With `shared`, the most jobs that all workers together have at once. */
  maxInFlight?: number | undefined;
  /** With `shared`, the most deliveries per minute, including retries. They are spaced evenly. */
  maxRatePerMinute?: number | undefined;
  /** Skips messages without one of these tags. */
  tags?: readonly string[] | undefined;
  /** A new group starts with the next message instead of the oldest. */
  latest?: boolean | undefined;
}

export interface SubscribeOptions {
  /**
   * Asks for a work queue. A missing group is created as one, and a group of another kind fails with 0x2002. Without
   * it, an existing group of either kind is joined, and a missing one is created as a partitioned group.
   */
  shared?: boolean | undefined;
  /** With `shared`, also asks for order per key. */
  ordered?: boolean | undefined;
  /**
   * How many messages may be in transit or in handlers: 1 to 65,535, by default 64. From 256 on, one batch may exceed it.
   * In a shared group it is how many handlers run at once, by default 1.
   */
  credit?: number | undefined;
  /** A new group starts with the next message instead of the oldest. */
  latest?: boolean | undefined;
  /**
   * Rarely needed, since the broker tells the group's lease: an upper bound on it in milliseconds, at least 1,000.
   */
  lease?: number | undefined;
  /**
   * The milliseconds after which a running handler is abandoned: its message's signal is aborted, its attempt fails
   * with a TimeoutError, and the next message starts. From 1 to 2,147,483,647. By default there is no limit.
   */
  maxProcessing?: number | undefined;
  /** The subscription from a lost connection. Its partitions resume at once, without waiting for the old member to expire. */
  rejoin?: Subscription | undefined;
}

export interface Subscription {
  /** The member id that the broker assigned. */
  readonly member: bigint;
  /**
   * Starts no more handlers, waits for the running ones, and leaves the group. They keep their messages and keys
   * meanwhile, with `reconnect` also through a leader transfer. Except in a work queue, a rebalance waits for them only
   * for the group's handover time (`mortarmq groups update --handover`, 0 by default) plus 5 seconds.
   *
   * A call that a running handler made, even indirectly, returns after at most 4 seconds, since it may be waiting for
   * itself. The subscription still leaves only when its handlers have ended. A browser cannot tell who calls, so there
   * this applies to every call without a `timeout`.
   */
  close(options?: CloseOptions): Promise<void>;
}

export interface CloseOptions {
  /**
   * The milliseconds after which running handlers are abandoned: their messages' signals are aborted, their attempts
   * fail, and `close` rejects with an error named TimeoutError. Leaving the group can take 4 more seconds.
   */
  timeout?: number | undefined;
}

/** A delivered message. The handler may keep or modify it. */
export interface Message {
  partition: number;
  /** The position in the partition. A redelivery has the same one. */
  sequence: bigint;
  /** 1 for the first attempt. */
  attempt: number;
  /** The key decoded as UTF-8, empty if there is none. */
  key: string;
  keyBytes: Uint8Array;
  value: Uint8Array;
  /** These tell a null key or value from an empty one. */
  nullKey: boolean;
  nullValue: boolean;
  /** In the producer's order. */
  headers: [name: string, value: Uint8Array | null][];
  /** Empty if the message has none. */
  tag: string;
  id: string;
  /** The producer's time, if it sent one. */
  time: Date | undefined;
  /** The broker's time. */
  storedAt: Date | undefined;
  /** Aborted after `maxProcessing` or the `timeout` of `close`. Another worker may then get the message and its key. */
  readonly signal: AbortSignal;
  /** Returns the last header of that name decoded as UTF-8, or undefined if there is none. */
  header(name: string): string | null | undefined;
  /** Returns the value decoded as UTF-8. */
  text(): string;
  /** Returns the value parsed as JSON. */
  json(): unknown;
}

/**
 * A handler throws it to have its message retried after `delay` milliseconds, from 0 to 24 hours, instead of the group's delay.
 * It uses up an attempt like any other failure.
 */
export class RetryAfter extends Error {
  constructor(delay: number, message?: string, options?: { cause?: unknown });
  readonly delay: number;
}

/** A handler throws it when a retry would not help. Its message becomes a dead letter at once, with this reason. */
export class Reject extends Error {
  constructor(message?: string, options?: { cause?: unknown });
}

/** The broker refused a request. */
export class BrokerError extends Error {
  constructor(code: number, message?: string);
  /** The protocol's error code, such as 0x0008 for an unknown topic. */
  code: number;
}

/** The connection could not be opened, or ended before the response arrived. */
export class ConnectionError extends Error {
  constructor(message: string);
}
