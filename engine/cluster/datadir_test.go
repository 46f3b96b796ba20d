package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestNode_DataSeveralVersionsAheadIsNotSetAside(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	c.commit(protocol.Pub{TopicID: c.declare("orders", 1).TopicID, Value: []byte("x")})
	id, _ := followers(c.leader())
	c.awaitInSync("before", id)
	c.stop(id)
	dir := c.dirs[id]
	open := func() error { _, err := c.open(id); return err }

	snapshots, _ := filepath.Glob(filepath.Join(dir, "metadata/mmms-*"))
	for _, path := range snapshots { // so that the first record is replayed
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	enginetest.NewerFile{Pattern: "metadata/mmml-*.log", VersionAt: 4096 + wal.RecordHeaderLen, CRCAt: 4100, From: 4100}.WantRefused(t, dir, open)

	// This damage alone would make the node set everything aside.
	if err := os.Truncate(filepath.Join(dir, "journal/0/journal-000001.mmj"), 10); err != nil {
		t.Fatal(err)
	}
	enginetest.NewerFile{Pattern: "topics/*/*/*.mqi", VersionAt: 4, CRCAt: 36}.WantRefused(t, dir, open)
}
