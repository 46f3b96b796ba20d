package peerwire

// MaxLogLinks is the most connections that the log lane has between two nodes. Further logs share them.
const MaxLogLinks = 16

// LogLink is the index of one connection of the log lane.
type LogLink uint8

// LogLinkFor returns the connection that carries a log. The result does not depend on the number of logs, which a node
// does not know until it has joined a cluster.
func LogLinkFor(log int) LogLink { return LogLink(log % MaxLogLinks) }

// Carries reports whether the frames of a log use this connection.
func (l LogLink) Carries(log int) bool { return LogLinkFor(log) == l }
