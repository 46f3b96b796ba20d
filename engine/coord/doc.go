// Package coord implements the coordinator, the goroutine that applies the metadata log, runs the consumer groups and
// decides which messages to remove. The pure packages engine/coord/metadata and engine/coord/group make the decisions; this one
// gives them events and carries out their effects. Messages and acknowledgements reach the delivery loops
// (engine/delivery) without waking it.
//
// This package is part of the broker and is not meant for applications, which use package client.
package coord
