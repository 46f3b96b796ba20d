package delivery

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// Host is the interface through which the delivery loops call the coordinator.
type Host interface {
	// Any loop may call the following methods at any time.

	// JournalIncarnation returns the incarnation of the topic to which a journal's records with this topic id belong.
	// It changes only during a pause.
	JournalIncarnation(journal int, topic uint16) uint64
	// RequestPause asks the coordinator to pause the loops and call Service.RunPauseRequests.
	RequestPause()
	// QueueFinishedRead asks the coordinator to pause the loops and call Service.HandleFinishedRead.
	QueueFinishedRead(*wal.ReadRequest)
	// ReportFailure and ReportFollowerFailure report failures that only an operator can repair. ReportFailure means
	// that delivery has stopped on a journal. ReportFollowerFailure means that a follower cannot apply a journal's
	// ledger record.
	ReportFailure(text string)
	ReportFollowerFailure(journal int, err error)

	// The following methods are called only during a pause.

	Meta() *metadata.State
	// CheckWritable returns nil if records can be committed, and otherwise the reason why they cannot.
	CheckWritable() error
	// EnsureTopic creates one of the broker's own topics unless it exists. done is called once, during this pause or a
	// later one.
	EnsureTopic(name string, partitions uint16, done func(topic uint16, err error))
}
