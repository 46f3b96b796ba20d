package engine_test

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

func TestEngine_ANewerFileInAnyShardIsRefusedUntouched(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.MetadataSnapshotRecords = 2, 2
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	for i := range 4 {
		topic := p.Declare(fmt.Sprint("t", i), 1).TopicID
		if _, err := p.PublishN(topic, 0, 1); err != nil {
			t.Fatal(err)
		}
		r := enginetest.NewPeer(t, e).Subscribe("g", topic)
		if m := r.Next(); r.Ack(&m) != nil {
			t.Fatal("ACK failed")
		}
	}
	enginetest.MustClose(t, e)
	for _, f := range []enginetest.NewerFile{
		{Pattern: "shard-1/topics/*/*/*.mqs", VersionAt: 4, CRCAt: 32, To: 4096},
		{Pattern: "shard-1/topics/*/*/*.mqi", VersionAt: 4, CRCAt: 36},
		{Pattern: "shard-1/ledger/1/delivery.mql", VersionAt: 4, CRCAt: 32, To: 4096},
		{Pattern: "shard-1/ledger/1/cursor.mqc", VersionAt: 32, CRCAt: 8},
		{Pattern: "shard-1/journal/1/dedup.mmdd", VersionAt: 32, CRCAt: 8},
		{Pattern: "metadata/mmms-*.bin", VersionAt: 32, CRCAt: 8},
	} {
		f.WantRefused(t, o.DataDir, func() error { _, err := engine.Open(o); return err })
	}
	enginetest.MustClose(t, enginetest.MustOpen(t, o))
}
