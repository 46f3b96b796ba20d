// Package kafka serves the Kafka wire protocol on the broker's own topics. docs/internals/kafka.md describes the
// design.
//
// This package is part of the broker and is not meant for applications, which use package client.
//
// Each connection has a goroutine that reads requests. Produce requests are pipelined: they go to the shards at once,
// and their responses are written in order as the shards finish them. Any other request waits for the Produce requests
// before it, and is then handled on the reading goroutine, one at a time, as in Kafka.
package kafka
