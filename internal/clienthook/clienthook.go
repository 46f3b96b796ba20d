// Package clienthook gives our own listeners and tools what the Go client does not export. Package client sets the
// variables when it is initialized.
package clienthook

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/protocol"
)

// Stored sets to to the stored form of a *client.Message, without copying bytes. Unlike Message.Properties, it keeps
// the positions of the reserved headers, the excess headers and the timestamp type. Size, DelayMs and Batched are zero.
var Stored func(message any, to *batch.Stored)

// DropContents is Message.DropContent for a []*client.Message that is not empty, from one Consumer of a plain topic.
var DropContents func(messages any)

// ReadAhead lets a *client.Consumer of a work queue have this many unfinished messages even while no Receive waits.
// When the number is lowered, those that nobody takes are released.
var ReadAhead func(consumer any, window int)

// DetachLease adds to a *client.AckBatch the NACK that detaches the lease of a *client.Message, which then lasts for
// left, or for the group's lease if that is 0. It does nothing outside a work queue.
var DetachLease func(batch, message any, left time.Duration, token protocol.LeaseToken)

// Settle sends a SETTLE request through a *client.Client. It sets the request's topic.
var Settle func(ctx context.Context, client any, topic string, m protocol.Settle) error

// FirstPartitionCount asks through a *client.Client with how many partitions a topic was created that has current now.
var FirstPartitionCount func(ctx context.Context, client any, topic string, current uint16) (uint16, error)

// FileTokens returns a client.Option that is client.WithTokenFile for a file that the caller reads. All clients that
// get the option share what they learn about its tokens.
var FileTokens func(path string, read func() string) (option any)

// LocalLeaders returns a client.Option for a client that runs within a node. It then hears of that cluster's leaders
// from feed, which may be nil, instead of watching over a connection.
var LocalLeaders func(feed *leaderfeed.Feed) (option any)

// IsWatchDial reports whether a dialer has been given ctx for the connection that watches for a new leader. The client
// works without that connection.
var IsWatchDial func(ctx context.Context) bool

// PublishDenial asks through a *client.Client whether its user may publish to a topic, without publishing. It returns
// the broker's ErrAccessDenied, or nil if the user may or that cannot be determined.
var PublishDenial func(ctx context.Context, client any, topic string) error

// PublishUnlessResent is PublishOnceBatch of a *client.Client with protocol.OnceDropResend. It takes a []client.Record
// and returns a []client.OnceResult. An error means that nothing was sent.
var PublishUnlessResent func(ctx context.Context, client any, topic string, records any) (results any, err error)

// ListDelayed sends a DELAYED request through a *client.Client, and also returns the topic's partition count. It sets
// the request's topic.
var ListDelayed func(
	ctx context.Context, client any, topic string, m protocol.Delayed,
) (result protocol.DelayedResult, partitions uint16, err error)

// NewCancelledLister returns the CancelledLister of a *client.Reader.
var NewCancelledLister func(reader any) CancelledLister

// CancelledLister lists the cancelled messages in a Reader's partitions. It belongs to the goroutine that calls Next.
type CancelledLister interface {
	// List sends a CANCELLED request to a node that serves reads.
	List(ctx context.Context, partition uint16, from uint64) (protocol.CancelledResult, error)
	Close()
}

// RunHeldBatches is RunBatch of a *client.Consumer with a client.BatchHandler, except that a batch without failures is
// not acknowledged. The goroutine that ran the handler passes it to hold instead, before it starts another.
var RunHeldBatches func(ctx context.Context, consumer, handler any, hold func(HeldBatch)) error

// HeldBatch is a batch that awaits its ACKs, for one goroutine at a time. Its leases are renewed meanwhile. Closing the
// Consumer gives the remaining messages back without using up an attempt.
type HeldBatch interface {
	// AckFirst acknowledges those of the batch's first n messages that are not acknowledged yet.
	AckFirst(n int)
}
