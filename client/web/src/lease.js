// A delivery whose end the broker does not know yet.

import { LEASE_LOST, Op, PROGRESS, RESUME_LEASE, codeOf, frame } from "./wire.js";
/** @import { Connection } from "./connection.js" */
/** @import { Delivery } from "./incoming.js" */
/** @import { Field } from "./wire.js" */

/** @typedef {{ connection: Connection, id: number, open: Set<Lease> }} Holder a subscription on one connection */

export class Lease {
  /**
   * @param {Holder} holder
   * @param {Delivery} d
   */
  constructor({ connection, id, open }, d) {
    /** @type {Holder} */
    this.holder = { connection, id, open };
    /** @type {Field[]} */
    this.ids = [[2, d.topic], [2, d.message.partition], [8, d.message.sequence], [8, d.delivery], [8, d.ownership]];
    this.renewed = performance.now();
    this.lost = false;
    /** @type {Promise<unknown> | undefined} a renewal in flight that may have come too late */
    this.lateRenewal = undefined;
    this.resumable = false; // whether the next leader is asked for it
    /** @type {{ op: number, fields: Field[] } | undefined} the ACK or NACK */
    this.outcome = undefined;
    /** @type {((cause: unknown) => void) | undefined} set when its handler starts */
    this.onlost = undefined;
    open.add(this);
  }

  /**
   * Reports the loss of the lease, once.
   * @param {unknown} cause
   */
  lose(cause) {
    this.lost = true;
    this.onlost?.(cause);
    this.onlost = undefined;
  }

  /** @param {unknown} err why a request about the lease failed */
  refused(err) {
    if (LEASE_LOST.has(codeOf(err))) this.lose(err);
  }

  /** @param {number} now */
  renew(now, flags = 0) {
    const { connection, id } = this.holder;
    this.renewed = now;
    return connection.request(Op.ACK, frame(Op.ACK, [2, id], ...this.ids, [2, PROGRESS | flags]));
  }

  /**
   * Sends an ACK or NACK. Without a connection it is kept for resume.
   * @param {number} op
   * @param {Field[]} fields those after the ids
   */
  async finish(op, fields) {
    const { connection, id, open } = this.holder;
    this.outcome = { op, fields };
    if (connection.over || !open.has(this)) return;
    if (op === Op.NACK) this.resumable = false; // repeating it could use a second attempt
    await connection.tell(op, frame(op, [2, id], ...this.ids, ...fields), (err) => this.refused(err));
    if (!connection.over) open.delete(this);
  }

  /**
   * Asks a new leader for the lease, so that no other member gets the message or a later one of its key.
   * After a refusal, the message is delivered again.
   * @param {Holder} holder
   */
  async resume({ connection, id, open }) {
    this.holder.open.delete(this);
    this.holder = { connection, id, open: open.add(this) };
    const response = this.renew(performance.now(), RESUME_LEASE);
    if (this.outcome) this.finish(this.outcome.op, this.outcome.fields);
    await response.catch((err) => {
      this.refused(err);
      if (!connection.over) open.delete(this);
    });
  }
}
