package enginetest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
)

// HiddenDir returns a pattern for the directories of a hidden topic's partitions in shard 0.
func HiddenDir(e *engine.Engine, name string) string {
	topic, _ := e.Control().Coordinator.Registry().ByName(name)
	return filepath.Join(e.Control().Options.DataDir, "topics", fmt.Sprint(topic.ID), "*")
}

// EditSegments applies edit to every segment in dir that has a value, and reports whether there was one. A nil result
// removes the file.
func EditSegments(t *testing.T, dir string, value []byte, edit func(file, value []byte) []byte) (found bool) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*.mqs"))
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err == nil && bytes.Contains(b, value) {
			if found, b = true, edit(b, value); b == nil {
				err = os.Remove(path)
			} else {
				err = os.WriteFile(path, b, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return found
}

func CutAtValue(file, value []byte) []byte { return file[:bytes.Index(file, value)] }

// SegmentBytes returns the bytes in the segments of a shard's topics.
func SegmentBytes(t testing.TB, o engine.Options) (bytes int64) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(o.DataDir, "topics", "*", "*", "*.mqs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if st, err := os.Stat(f); err == nil { // it may be gone by now
			bytes += st.Size()
		}
	}
	return bytes
}

// FirstSegmentExists reports whether a topic's first partition still has the segment with sequence 1.
func FirstSegmentExists(t *testing.T, dir, topic string) bool {
	paths, err := filepath.Glob(filepath.Join(dir, "topics", topic, "*", "*00000001.mqs"))
	MustSucceed(t, err)
	return len(paths) > 0
}

// MeasuredTopics returns the statistics of the topics, by name.
func MeasuredTopics(t *testing.T, e *engine.Engine) map[string]coord.TopicStats {
	t.Helper()
	s, err := e.Stats(t.Context(), coord.Query{Topics: true})
	if err != nil {
		t.Fatal(err)
	}
	e.MeasureTopics(t.Context(), s.Coord.Topics)
	topics := map[string]coord.TopicStats{}
	for _, topic := range s.Coord.Topics {
		topics[topic.Name] = topic
	}
	return topics
}

// TopicFileBytes returns the size of the files in all shards of the topics whose id matches a pattern.
func TopicFileBytes(dir string, id any) (bytes uint64) {
	for _, shard := range []string{"", "shard-*"} {
		files, _ := filepath.Glob(filepath.Join(dir, shard, "topics", fmt.Sprint(id), "*", "*"))
		for _, f := range files {
			if info, err := os.Stat(f); err == nil {
				bytes += uint64(info.Size())
			}
		}
	}
	return bytes
}

// NearlyEqual allows for 1%, and for the padding and the checkpoints of a few partitions.
func NearlyEqual(got, want uint64) bool { return max(got, want)-min(got, want) <= want/100+24<<10 }

func SweepAll(e *engine.Engine) {
	for _, s := range e.Control().Shards {
		shard.Hooks(s).RequestSweep()
	}
	time.Sleep(20 * time.Millisecond)
}
