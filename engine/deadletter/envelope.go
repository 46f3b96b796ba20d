package deadletter

import "github.com/mortarmq/mortarmq/internal/deadletter"

type (
	// Envelope is the header of a dead letter. Its Decode method parses a dead letter's value, and returns the value of
	// the original message.
	Envelope = deadletter.Envelope
	// Reason tells why the last attempt failed.
	Reason = deadletter.Reason
)

// The constants of the format, which the package comment describes.
const (
	Version       = deadletter.Version
	MaxHeaderLen  = deadletter.MaxHeaderLen
	FlagTombstone = deadletter.FlagTombstone

	ReasonNack       = deadletter.ReasonNack
	ReasonExpired    = deadletter.ReasonExpired
	ReasonConnection = deadletter.ReasonConnection
	ReasonRejected   = deadletter.ReasonRejected
	ReasonUndecided  = deadletter.ReasonUndecided
)

// ErrFormat means that a dead letter's value is malformed. Every error of Envelope.Decode matches it with errors.Is.
var ErrFormat = deadletter.ErrFormat

// ParseReason is the reverse of Reason.String.
func ParseReason(name string) (Reason, error) { return deadletter.ParseReason(name) }
