// What the client uses of Node.js, without an import that a browser or a bundler would have to resolve.

/**
 * @template T
 * @typedef {{ run<R>(store: T, f: () => R): R, getStore(): T | undefined }} AsyncStorage
 */

/**
 * @typedef {{
 *   "node:os": { hostname(): string },
 *   "node:timers": { setImmediate(task: () => void): unknown },
 *   "node:async_hooks": { AsyncLocalStorage: new <T>() => AsyncStorage<T> },
 * }} Modules
 */

/**
 * @typedef {object} Runtime What a browser or Node.js may offer.
 * @property {{ host: string }} [location]
 * @property {{ argv?: string[], getBuiltinModule?: <K extends keyof Modules>(id: K) => Modules[K] }} [process]
 */

export const runtime = /** @type {Runtime} */ (globalThis);
