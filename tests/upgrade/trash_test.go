package upgrade

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// The broker frees at most 400 MiB/s, so a topic of this size stays in the trash for over 50 ms.
	trashedMiB = 24
	// maxTrashTries bounds the deletions that may end before the test has killed the broker.
	maxTrashTries = 10
)

func TestTrash_OfAKilledBrokerIsEmptiedByTheOtherVersion(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.prepare(t, standalone)
		d.Nodes[0].Config["segment_max_bytes"] = 8 << 20 // such a file is truncated before it is unlinked
		d.startAll(release)
		publishJobs(d, "kept", 2)
		for _, next := range []*version{current, release} {
			d.killWithTrash()
			d.startAll(next)
			d.awaitEmptyTrash()
			if r := d.cli(release, "topics describe deleted"); r.code != 4 {
				t.Errorf("%s describes the deleted topic: %+v", next.name, r)
			}
			shell{}.want(d, "sub kept --exit-empty", "job\njob\n")
		}
	})
}

func (d *deployment) trashDir() string {
	return filepath.Join(d.Nodes[0].DataDir, "topics", ".trash-0")
}

func (d *deployment) hasTrash() bool {
	files, err := filepath.Glob(filepath.Join(d.trashDir(), "*.old"))
	check(d.t, err)
	return len(files) > 0
}

func (d *deployment) awaitEmptyTrash() {
	d.t.Helper()
	await.Until(d.t, d.launched.name+" has emptied the trash", func() error {
		if files, err := os.ReadDir(d.trashDir()); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("it has the files %v", files)
		}
		if !strings.Contains(d.get("/metrics"), `mortarmq_shard_removal_pending_bytes{shard="0"} 0`) {
			return errors.New("the metrics report bytes that await removal")
		}
		return nil
	})
}

// killWithTrash deletes a large topic, and kills the broker while files are in the trash. Nothing can hold a removal
// up, so it starts over if the broker was faster.
func (d *deployment) killWithTrash() {
	for range maxTrashTries {
		id := d.fillTopic("deleted")
		d.wantAPI("DELETE /topics/deleted")
		// await.Until would pause for longer than the trash lasts.
		for ctx := bounded(d.t); d.hasSegments(id) && !d.hasTrash(); time.Sleep(time.Millisecond) {
			check(d.t, ctx.Err())
		}
		d.killAll()
		if d.hasTrash() {
			return
		}
		d.startAll(d.launched)
	}
	d.t.Fatalf("%s left no trash in %d kills; it uses none with less than 2 GiB free", d.launched.name, maxTrashTries)
}

// fillTopic creates a topic of trashedMiB, and returns its id.
func (d *deployment) fillTopic(name string) uint16 {
	conn, err := harness.Dial(d.Nodes[0].ClientAddr, "upgrade")
	check(d.t, err)
	defer conn.Close()
	topic, err := conn.Declare(name, 1)
	check(d.t, err)
	for range trashedMiB {
		publishThroughBackpressure(d.t, conn, &protocol.Pub{TopicID: topic.TopicID, Value: make([]byte, 1<<20)})
	}
	return topic.TopicID
}

// hasSegments reports whether a topic has segments, in its directory or in that of a deletion in progress.
func (d *deployment) hasSegments(topic uint16) bool {
	for _, dir := range []string{fmt.Sprint(topic), ".deleted-*"} {
		files, err := filepath.Glob(filepath.Join(d.Nodes[0].DataDir, "topics", dir, "0", "*.mqs"))
		check(d.t, err)
		if len(files) > 0 {
			return true
		}
	}
	return false
}
