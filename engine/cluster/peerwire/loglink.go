package peerwire

// LogLinksVersion is the first peer protocol version in which the log lane has a connection for each log.
const LogLinksVersion = 9

// MaxLogLinks is the most connections that the log lane has between two nodes. Further logs share them.
const MaxLogLinks = 16

// LogLink identifies one connection of the log lane. The zero value is the only connection to a peer whose version is
// older than LogLinksVersion.
type LogLink struct {
	// Index is less than MaxLogLinks.
	Index uint8
	// Split is true if the logs are divided among MaxLogLinks connections.
	Split bool
}

// LogLinkFor returns the connection that carries a log in a protocol version. The result does not depend on the number
// of logs, which a node does not know until it has joined a cluster.
func LogLinkFor(version uint8, log int) LogLink {
	if version < LogLinksVersion {
		return LogLink{}
	}
	return LogLink{Index: uint8(log % MaxLogLinks), Split: true}
}

// Carries reports whether the frames of a log use this connection.
func (l LogLink) Carries(log int) bool { return !l.Split || log%MaxLogLinks == int(l.Index) }
