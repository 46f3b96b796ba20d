package upgrade

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	// Each message fills a block of the index. Together they fill a segment, and so much of the next one that a sweep
	// saves its partial index.
	timedMessages     = 96
	timedMessageBytes = 64 << 10
	timedSegmentBytes = 4 << 20
	// timedBaseMs is long before the messages are stored, so that an entry's two bounds differ.
	timedBaseMs = 1_700_000_000_000
)

// Each version is killed with a complete and a partial index, and the other must answer lookups by time from them.
func TestTimeIndex_OfEachVersionServesTheOthersLookups(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.prepare(t, standalone)
		d.Nodes[0].Config["segment_max_bytes"] = timedSegmentBytes
		d.startAll(release)
		for _, next := range []*version{current, release} {
			topic := writeTimedTopic(d, "by-"+d.launched.name)
			d.killAll()
			complete, partial := topic.indexes()
			if complete == nil || partial == nil {
				t.Fatalf("%s has not left a complete and a partial index with time bounds", d.launched.name)
			}
			d.startAll(next)
			topic.verifyLookups()

			// An index is redundant, so a broker that cannot read it gives the same results after a scan.
			d.stopAll()
			if after, _ := topic.indexes(); after == nil || !after.ModTime().Equal(complete.ModTime()) {
				t.Errorf("%s has rewritten the index %s", next.name, complete.Name())
			}
			if log := d.wholeLog(0); strings.Contains(log, "storage.index_unusable") {
				t.Fatalf("%s could not use an index:\n%s", next.name, log)
			}
			d.startAll(next)
		}
	})
}

// A timedTopic has one partition, whose messages have producer times that rise, but not steadily.
type timedTopic struct {
	*deployment
	name, dir string
	timesMs   []int64 // by offset
}

func writeTimedTopic(d *deployment, name string) *timedTopic {
	t, c := d.t, d.dial()
	defer c.Close()
	info, err := c.Declare(bounded(t), name, client.DeclareOptions{Partitions: 1})
	check(t, err)
	s := &timedTopic{deployment: d, name: name, dir: fmt.Sprintf("%s/topics/%d/0", d.Nodes[0].DataDir, info.ID)}
	p, err := c.NewProducer(bounded(t), name, client.ProducerOptions{})
	check(t, err)
	random := rand.NewChaCha8([32]byte{})
	for offset := range int64(timedMessages) {
		timeMs := timedBaseMs + 1000*(offset+int64(random.Uint64()%8))
		r := client.Record{Value: make([]byte, timedMessageBytes)}
		r.Properties.Time = time.UnixMilli(timeMs)
		random.Read(r.Value)
		_, err := p.SendBatch(bounded(t), []client.Record{r})
		check(t, err)
		s.timesMs = append(s.timesMs, timeMs)
	}
	check(t, p.Close(bounded(t)))

	d.wantAPI(`PUT /topics/swept {"partitions":1}`)
	d.wantAPI("DELETE /topics/swept") // which starts a sweep
	// Recovery would otherwise write the segments again from the journal, and with them their indexes.
	await.True(t, "a checkpoint covers the messages", func() bool {
		table := d.dump(filepath.Join(d.Nodes[0].DataDir, "journal/0/partitions.mmck"))
		return slices.ContainsFunc(table, func(line dumpLine) bool {
			return line.Type == "row" && line.TopicID == info.ID && line.NextSequence > timedMessages
		})
	})
	await.True(t, "both segments have an index with time bounds", func() bool {
		complete, partial := s.indexes()
		return complete != nil && partial != nil
	})
	return s
}

// indexes returns the first complete and the first partial index with time bounds, or nil. It spells out the released
// header, because the working tree's decoder would follow a change.
func (s *timedTopic) indexes() (complete, partial os.FileInfo) {
	paths, err := filepath.Glob(filepath.Join(s.dir, "*.mqi"))
	check(s.t, err)
	for _, path := range slices.Backward(paths) {
		content, readErr := os.ReadFile(path)
		info, statErr := os.Stat(path)
		switch {
		case readErr != nil || statErr != nil: // a running broker may have removed the file
		case strings.HasPrefix(string(content), "MMIX\x02\x00"):
			complete = info
		case strings.HasPrefix(string(content), "MMIX\x02\x01"):
			partial = info
		}
	}
	return complete, partial
}

func (s *timedTopic) verifyLookups() {
	want := func(timeMs int64, offset int) {
		if got := offsetAtTime(s.deployment, s.name, timeMs); got != int64(offset) {
			s.t.Fatalf("on %s, the lookup of time %d in %s got offset %d, want %d",
				s.launched.name, timeMs, s.name, got, offset)
		}
	}
	for _, timeMs := range s.timesMs {
		want(timeMs, slices.IndexFunc(s.timesMs, func(ms int64) bool { return ms >= timeMs }))
	}
	const maxTimestamp = -3
	latestMs := slices.Max(s.timesMs)
	want(maxTimestamp, slices.Index(s.timesMs, latestMs))
	want(latestMs+1, -1)

	// The entries' second bounds now apply, and every message was stored after that time.
	s.cli(s.release, "topics update "+s.name+" --kafka-config message.timestamp.type=LogAppendTime").output(s.t)
	want(latestMs+1, 0)
}
