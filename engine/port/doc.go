// Package port holds what the parts of the engine share: the interfaces to connections and journals, the topic
// registry, and requests with the table that routes them. It imports none of those parts.
package port
