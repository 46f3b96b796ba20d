// Follows a cluster's elections: leaves a leader that was replaced, and connects to its successor.

import { dial, openStaggered, withLeaderCheck } from "./dial.js";
import { Identity } from "./identity.js";
import { awaitLeadership } from "./leadership.js";
import { BEAT, after } from "./timers.js";
import { watch } from "./watch.js";
import { ConnectionError } from "./wire.js";
/** @import { Connection } from "./connection.js" */
/** @import { Dialer, Login } from "./dial.js" */
/** @import { Leadership } from "./leadership.js" */

const MIN_DRAIN = 25; // ms for which a failed leader's connection must be silent, so that what has arrived is read
const MAX_DRAIN = 1000; // ms that a replaced leader gets at most; one that has handed over gets them all
const RECENT = 10000; // ms for which an election outweighs a node that claims to lead in an earlier epoch
const BALANCER_ATTEMPTS = 12; // connections to a load balancer in one search for a certain node
const SEVERAL = -1; // in place of a node's id, for a URL that has led to different nodes

export class Cluster {
  /**
   * @param {string | URL | ReadonlyArray<string | URL>} urls
   * @param {Login} login
   * @param {typeof WebSocket} Socket
   */
  constructor(urls, login, Socket) {
    this.given = urls;
    this.urls = typeof urls === "string" || urls instanceof URL ? [urls] : urls;
    this.identity = new Identity(this.urls);
    /** @type {Dialer} */
    this.dialer = {
      login, Socket, onopen: (url, c) => this.opened(url, c, true), onunreachable: (url) => this.identity.unreachable(url),
    };
    /** @type {Dialer} The watch tries URLs that the application does not need, so it never moves to another cluster. */
    this.watchDialer = { ...this.dialer, onopen: (url, c) => this.opened(url, c, false) };
    /** @type {Map<string | URL, number>} */
    this.nodeAt = new Map();
    /** @type {Connection | undefined} the application's */
    this.connection = undefined;
    /** @type {string | undefined} the cluster that epoch and leader belong to */
    this.id = undefined;
    /** @type {Connection | undefined} the last one that the watch has used */
    this.watcher = undefined;
    this.epoch = 0;
    /** @type {number | undefined} */
    this.leader = undefined;
    /** @type {number | undefined} the node to try last */
    this.failed = undefined;
    this.electedAt = -Infinity;
    this.winnerIsUntried = false;
    this.watching = false;
    this.closing = new AbortController();
    this.change = new AbortController();
  }

  /** Aborts at the next election or move, or on close. */
  get changed() { return this.change.signal; }

  get closed() { return this.closing.signal; }

  /** Opens the first connection. */
  async connect() { return this.use(await dial(this.given, this.dialer)); }

  /** Makes one attempt to reach the leader. An election ends it, since it may be waiting for a host that has vanished. */
  async reconnect() {
    const { changed } = this;
    const winner = this.winnerIsUntried ? await this.openWinner(changed) : undefined;
    return this.use(winner ?? await dial(this.urls, this.dialer, 0, changed));
  }

  close() {
    this.closing.abort();
    this.change.abort();
  }

  /**
   * Connects to the winner of the last election, and waits until it serves.
   * @param {AbortSignal} signal
   */
  async openWinner(signal) {
    this.winnerIsUntried = false;
    const { epoch, leader } = this;
    const urls = [...this.urlsOf(leader), ...this.urlsOf(undefined), ...this.balancerAttempts()];
    const c = await openStaggered(urls, this.dialer, signal, (at) => at.leadership?.node === leader);
    if (!c) return undefined;
    const abandon = () => c.giveUp(new ConnectionError("the new leader does not serve"));
    const stopTimer = after(BEAT, abandon);
    signal.addEventListener("abort", abandon);
    try {
      if (c.leadership && c.leadership.epoch < epoch) await awaitLeadership(c, c.leadership.epoch, BEAT);
      await c.leads();
      return withLeaderCheck(c, this.urls, this.dialer);
    } catch {
      abandon(); // the search of all URLs follows, and reports its own errors
      return undefined;
    } finally {
      stopTimer();
      signal.removeEventListener("abort", abandon);
    }
  }

  /**
   * Takes c as the application's connection, and starts to watch if its node offers that.
   * @param {Connection} c
   */
  use(c) {
    this.connection = c;
    const [report, hasMoved] = [c.leadership, c.clusterId !== this.id];
    if (hasMoved) this.startOver(c.clusterId);
    if (!report) return c;
    // A restore from a backup may lower the epoch.
    if (hasMoved || (report.epoch < this.epoch && performance.now() - this.electedAt > RECENT)) {
      [this.epoch, this.leader] = [report.epoch, report.epoch > 0 ? report.leader : undefined];
    }
    if (report.node === this.leader) this.winnerIsUntried = false;
    if (!this.watching) watch(this);
    this.watching = true;
    return c;
  }

  /**
   * Forgets the former cluster's leader, and makes the watch leave that cluster.
   * @param {string} id
   */
  startOver(id) {
    [this.id, this.epoch, this.leader, this.failed, this.winnerIsUntried] = [id, 0, undefined, undefined, false];
    this.watcher?.giveUp(new ConnectionError("the client has moved to another cluster"));
    this.signalChange();
  }

  signalChange() {
    const ended = this.change;
    this.change = new AbortController();
    ended.abort();
  }

  /**
   * @param {string | URL} url
   * @param {Connection} c has just logged in there
   * @param {boolean} mayMove
   */
  opened(url, c, mayMove) {
    const former = this.identity.id;
    this.identity.admit(c, mayMove);
    if (this.identity.id !== former) this.nodeAt.clear();
    if (!c.leadership) return;
    const { node } = c.leadership;
    this.nodeAt.set(url, (this.nodeAt.get(url) ?? node) === node ? node : SEVERAL);
    this.hear(c, c.leadership);
  }

  /**
   * Acts on a report if its epoch is later than any before.
   * @param {Connection} from
   * @param {Leadership} report
   */
  hear(from, report) {
    if (this.closed.aborted || from.clusterId !== this.id || report.epoch <= this.epoch) return;
    if (report.leader !== this.leader) this.failed = this.leader;
    [this.epoch, this.leader, this.electedAt] = [report.epoch, report.leader, performance.now()];
    const c = this.connection;
    const isAtWinner = c?.leadership?.node === report.leader && !c.over;
    this.winnerIsUntried = !isAtWinner;
    if (c?.leadership && !c.over && !isAtWinner) leaveOnceSilent(c, report);
    this.signalChange();
  }

  /** @param {number | undefined} node undefined for the URLs that have not been reached yet */
  urlsOf(node) { return this.urls.filter((url) => this.nodeAt.get(url) === node); }

  balancerAttempts() { return this.urlsOf(SEVERAL).flatMap((url) => Array.from({ length: BALANCER_ATTEMPTS }, () => url)); }

  /** Returns the URLs that may reach a follower. Their order is random, except that the node that failed last is last. */
  followerURLs() {
    if (this.urls.length === 1 && this.urlsOf(SEVERAL).length === 0) return this.urls; // it may be a load balancer
    const ranked = this.urls.flatMap((url) => {
      const node = this.nodeAt.get(url);
      if (node === undefined) return [{ url, rank: Math.random() }];
      return node === this.leader || node === SEVERAL ? [] : [{ url, rank: node === this.failed ? 1 : Math.random() }];
    });
    return [...ranked.sort((a, b) => a.rank - b.rank).map(({ url }) => url), ...this.balancerAttempts()];
  }
}

/**
 * Ends the connection to a replaced leader, once the responses that were on their way have arrived.
 * @param {Connection} c
 * @param {Leadership} report
 */
function leaveOnceSilent(c, report) {
  const deadline = performance.now() + MAX_DRAIN;
  let { heard } = c;
  const timer = setInterval(() => {
    if (c.heard === heard || performance.now() >= deadline) {
      c.giveUp(new ConnectionError(`node ${report.leader} has been elected leader, in epoch ${report.epoch}`));
    }
    heard = c.heard;
  }, report.handover ? MAX_DRAIN : MIN_DRAIN);
  c.closed.then(() => clearInterval(timer));
}
