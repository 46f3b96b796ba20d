package enginetest

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// SmallOptions returns the default options with small files and no log output.
func SmallOptions(dir string) engine.Options {
	o := engine.DefaultOptions(dir)
	o.JournalFileBytes = 4 << 20
	o.JournalMaxFiles = 4
	o.SegmentMaxBytes = 1 << 20
	o.MemoryBytes = 128 << 20
	o.TailBytes = 4 << 20
	o.DeliveryLease = 10 * time.Minute // readers take thousands of messages at once; a test that wants leases to end says so
	o.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	return o
}

// MustOpen opens a standalone engine.
func MustOpen(t testing.TB, o engine.Options) *engine.Engine {
	t.Helper()
	e, err := engine.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// MustClose closes an engine, and ends the test if that fails or hangs.
func MustClose(t testing.TB, e *engine.Engine) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	if err := e.Close(ctx); err != nil {
		t.Fatalf("closing: %v", err)
	}
}

// ShardIndex returns the number of the shard that stores a partition.
func ShardIndex(e *engine.Engine, topic, partition uint16) int {
	return engine.ShardCount(e.Shards()).ShardOf(topic, partition)
}

// ShardOf returns the shard that stores a partition.
func ShardOf(e *engine.Engine, topic, partition uint16) *shard.Shard {
	return e.Control().Shards[ShardIndex(e, topic, partition)]
}
