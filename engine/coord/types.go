// Package coord implements the coordinator, the goroutine that applies the metadata log, runs the consumer groups and
// decides which messages to remove. The pure packages engine/coord/metadata and engine/coord/group make the decisions; this one
// gives them events and carries out their effects. Messages and acknowledgements reach the delivery loops
// (engine/delivery) without waking it.
//
// This package is part of the broker and is not meant for applications, which use package client.
package coord

import "github.com/mortarmq/mortarmq/engine/port"

// These types are shared by all parts of the engine. Package engine/port documents their methods.
type (
	// Client is the broker's handle on one client connection; the network layer implements it.
	Client = port.Client
	// FileSender is an optional interface of a Client that can send from a file without copying it.
	FileSender = port.FileSender
	// RouteFollower is an optional interface of a Client that follows the routes of spread topics. Other clients cannot
	// use spread topics.
	RouteFollower = port.RouteFollower
	// NamedClient is an optional interface of a Client that supplies its client and user names for statistics.
	NamedClient = port.NamedClient
	// RestrictedClient is an optional interface of a Client from which some dead letters may be hidden.
	RestrictedClient = port.RestrictedClient
	// Releaser is memory with a reference count.
	Releaser = port.Releaser
	// Request is one request of a client.
	Request = port.Request
	// Batch carries requests to Coordinator.Submit.
	Batch = port.Batch

	// Log accepts the records that the coordinator and the delivery loops propose for the journals.
	Log = port.Log
	// RecordLog is an optional interface of a Log that accepts whole records. Without it, dead letters keep only their
	// key and value.
	RecordLog = port.RecordLog
	// JournalLog is an optional interface of a Log that can wake a single journal. Without it, a delivery loop wakes
	// every journal.
	JournalLog = port.JournalLog
	// Store reads what is no longer in memory, saves snapshots and removes data.
	Store = port.Store
	// Placement returns the journal that holds a partition.
	Placement = port.Placement
	// Sleeper puts the coordinator's goroutine to sleep and wakes it.
	Sleeper = port.Sleeper

	// Registry is an immutable snapshot of the topics.
	Registry = port.Registry
	// Topic is an immutable description of a topic.
	Topic = port.Topic
	// RouteView says which replica groups hold each spread topic.
	RouteView = port.RouteView
)

const (
	// OutboundPause is a limit on a connection's unsent bytes. Delivery to the connection pauses above it.
	OutboundPause = port.OutboundPause
	// LargeOutput is the size above which a frame is pushed only if the Client's optional limiter agrees.
	LargeOutput = port.LargeOutput
	// ZeroCopyMin is the size in bytes from which a message's value is sent in place instead of being copied.
	ZeroCopyMin = port.ZeroCopyMin
)

// GetBatch returns an empty batch from the pool.
func GetBatch() *Batch { return port.GetBatch() }

// PutBatch returns a batch to the pool. The caller must not use it afterwards.
func PutBatch(b *Batch) { port.RecycleBatch(b) }
