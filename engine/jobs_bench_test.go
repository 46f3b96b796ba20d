package engine_test

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

// BenchmarkQuietTopicBesideIDs measures the time from publish to delivery of one message per millisecond, while another
// topic holds ids. With churn, that topic also adds and expires ids, which causes checkpoints and fills the rest of the
// table. Run it with -benchtime=1x.
func BenchmarkQuietTopicBesideIDs(b *testing.B) {
	for _, c := range []struct{ held, churnPerTick, ticks int }{
		{0, 0, 4000}, {262_000, 0, 4000}, {2_000_000, 0, 4000},
		{0, 20, 19_000}, {220_000, 20, 19_000}, {2_000_000, 20, 19_000},
	} {
		b.Run(fmt.Sprintf("held=%d/churn=%d", c.held, 1000*c.churnPerTick), func(b *testing.B) {
			dir := b.TempDir()
			o := engine.DefaultOptions(dir)
			o.Logger = slog.New(slog.DiscardHandler)
			if c.held > o.DedupMaxIDs {
				o.DedupMaxIDs = 1 << 21
			}
			e := enginetest.MustOpen(b, o)
			defer enginetest.MustClose(b, e)
			p := enginetest.NewPeer(b, e)
			quiet, ids := p.Declare("quiet", 1).TopicID, idSource{peer: p, topic: p.Declare("jobs", 1).TopicID}
			for ids.count < c.held {
				p.WantResponse(ids.add(protocol.MaxPubOnceCount, protocol.MaxDedupWindowMs), nil)
			}
			r, start, result := enginetest.NewPeer(b, e).Subscribe("g", quiet), time.Now(), make(chan []time.Duration)
			go func() { result <- r.SortedLatencies(c.ticks, start) }()
			checkpoints := map[time.Time]bool{}
			for tick := range c.ticks {
				time.Sleep(time.Duration(tick)*time.Millisecond - time.Since(start))
				sentAt := binary.BigEndian.AppendUint64(nil, uint64(time.Since(start)))
				p.Send(protocol.Pub{TopicID: quiet, Value: sentAt})
				enginetest.Flush(p.Ingress)
				if c.churnPerTick > 0 {
					ids.add(c.churnPerTick, protocol.MinDedupWindowMs)
				}
				if info, err := os.Stat(filepath.Join(dir, "ledger/0/cursor.mqc")); err == nil {
					checkpoints[info.ModTime()] = true
				}
			}
			times := <-result
			for unit, quantile := range map[string]float64{"p50-µs": 0.5, "p99-µs": 0.99, "max-µs": 1} {
				b.ReportMetric(float64(times[int(quantile*float64(len(times)-1))].Microseconds()), unit)
			}
			b.ReportMetric(float64(len(checkpoints)), "checkpoints")
		})
	}
}

// idSource publishes messages with new ids.
type idSource struct {
	peer  *enginetest.Peer
	topic uint16
	count int
}

func (s *idSource) add(n int, windowMs uint32) (req uint64) {
	messages := make([]protocol.OnceMessage, n)
	for i := range messages {
		s.count++
		messages[i] = enginetest.OnceMessage(fmt.Sprint(s.count), 1, 0)
		messages[i].WindowMs = windowMs
	}
	return s.peer.PostOnce(s.topic, messages...)
}
