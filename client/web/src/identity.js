// Decides which cluster a client belongs to: the first that it reaches, until that cluster has moved.

import { ConnectionError } from "./wire.js";
/** @import { Connection } from "./connection.js" */

/**
 * A restore from a backup gives a cluster a new id, but a stale URL may lead to an unrelated cluster, and nodes that do
 * not respond may only be down. So another cluster counts as the successor in just two cases: a final backup has fenced
 * the client's cluster, or most of the URLs lead to the other one and none to the client's.
 */
export class Identity {
  /** @param {ReadonlyArray<string | URL>} urls */
  constructor(urls) {
    this.urls = urls;
    this.id = ""; // until a node reports one
    this.isFenced = false;
    /** @type {Map<string | URL, string>} the id that the last attempt at each URL found, unless it failed */
    this.foundAt = new Map();
  }

  /**
   * Throws if c reaches the wrong cluster.
   * @param {Connection} c has just logged in
   * @param {boolean} mayMove whether to adopt a successor
   */
  admit(c, mayMove) {
    const found = c.clusterId;
    this.foundAt.set(c.url, found);
    if (found === "") return;
    if (found !== this.id) {
      if (this.id !== "" && !(mayMove && this.isSucceededBy(found))) {
        throw new ConnectionError(`${c.url} belongs to another cluster (id ${found}, expected ${this.id}): ` +
          "restart the client with the URLs of only the cluster that it should use");
      }
      [this.id, this.isFenced] = [found, false];
    }
    c.onfenced = () => { this.isFenced ||= found === this.id; };
  }

  /** @param {string | URL} url at which an attempt to connect has failed */
  unreachable(url) { this.foundAt.delete(url); }

  /** @param {string} other */
  isSucceededBy(other) {
    const found = this.urls.map((url) => this.foundAt.get(url));
    return this.isFenced || (!found.includes(this.id) && 2 * found.filter((id) => id === other).length > found.length);
  }
}
