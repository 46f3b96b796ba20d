package config

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

func TestHost_DefaultsFollowItsSize(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	c := Default()
	for _, tt := range []struct {
		host          host
		disk          int64
		loops, shards int
		tail          int64
	}{
		{host{1, 128 * mib, 256}, 0, 1, 1, 8 * mib},
		{host{2, 2 * gib, 65536}, 500 * gib, 1, 1, 64 * mib},
		{host{4, 16 * gib, 65536}, 500 * gib, 2, 1, 96 * mib},
		{host{8, 16 * gib, 65536}, 500 * gib, 3, 1, 96 * mib},
		{host{16, 64 * gib, 65536}, 500 * gib, 6, 2, 96 * mib},
		{host{32, 128 * gib, 65536}, 500 * gib, 11, 4, 96 * mib},
		{host{32, 2 * gib, 65536}, 500 * gib, 11, 2, 64 * mib},
		{host{32, 128 * gib, 1024}, 500 * gib, 11, 1, 96 * mib},
		{host{32, 128 * gib, 65536}, 25 * gib, 11, 3, 96 * mib},
		{host{256, 1024 * gib, 65536}, 500 * gib, 16, 4, 96 * mib},
	} {
		h := tt.host
		if loops, shards, tail := h.eventLoops(false), h.newShards(&c, tt.disk), h.tailBytes(&c, c.MemoryBytes); loops != tt.loops || shards != tt.shards || tail != tt.tail {
			t.Errorf("%+v: got %d loops, %d shards, a tail of %d", tt, loops, shards, tail)
		}
	}
}

func TestNewShards_UsesEveryShardDirectory(t *testing.T) {
	defer func(h host) { thisHost = h }(thisHost)
	thisHost.cores = 2
	for names, want := range map[string]int{
		"shard-1 shard-2 shard-3": 4, "shard-2": 3, "shard-10 shard-9": 11, "shard-0 shard-01 shard-64 shard-x 5": 1,
	} {
		c := Default()
		c.DataDir = t.TempDir()
		for name := range strings.FieldsSeq(names) {
			if err := os.Mkdir(filepath.Join(c.DataDir, name), 0o750); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.NewShards(); got != want {
			t.Errorf("%s: got %d shards, want %d", names, got, want)
		}
	}
}

func TestHost_TLSRaisesOnlyTheDefaultOfEventLoops(t *testing.T) {
	defer func(h host) { thisHost = h }(thisHost)
	thisHost.cores = 32
	cert, key := testca.New(t).Issue("broker")
	secure := []string{"--tls-cert-file", cert, "--tls-key-file", key}
	for want, args := range map[int][]string{11: nil, 16: secure, 3: append(secure, "--event-loops", "3")} {
		if inv, err := Parse(args, nil, nil); err != nil || inv.Config.EventLoops != want {
			t.Errorf("%v: got %+v, %v; want %d loops", args, inv, err, want)
		}
	}
}

func TestHost_SettingsOverrideTheDefaults(t *testing.T) {
	inv, err := Parse(strings.Fields("--tail-bytes 5MiB --journal-queue-depth 2 --pin-shards --commit-interval-us 700"), nil, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if o := inv.Config.EngineOptions(nil); o.TailBytes != 5<<20 || o.JournalQueueDepth != 2 || !o.PinShards || o.CommitInterval.Microseconds() != 700 {
		t.Errorf("%+v", o)
	}
}
