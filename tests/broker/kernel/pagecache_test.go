package kernel

import (
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// newRing returns a ring that belongs to the test's goroutine.
func newRing(t *testing.T) *ring.Ring {
	runtime.LockOSThread()
	// A thread that is still locked would end with the test, and Pdeathsig would kill the brokers that it once started.
	t.Cleanup(runtime.UnlockOSThread)
	r, err := ring.New(ring.Options{})
	harness.Check(t, err)
	t.Cleanup(func() { harness.Check(t, r.Close()) })
	return r
}

func awaitOps(t *testing.T, r *ring.Ring) {
	for r.InFlight() > 0 {
		_, err := r.Wait(-1)
		harness.Check(t, err)
	}
}

func TestBufferedWrite_ThatWaitsForTheDeviceLeavesTheRingsThreadFree(t *testing.T) {
	t.Parallel()
	disk := sickdisk.Mount(t, 64<<20)
	f, err := os.Create(filepath.Join(disk.Dir(), "segment"))
	harness.Check(t, err)
	defer f.Close()
	n, err := f.WriteString("an unfinished page")
	harness.Check(t, err)
	harness.Check(t, f.Sync())
	harness.Check(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)) // as under memory pressure

	r := newRing(t)
	harness.Check(t, disk.Hang())
	heal := sync.OnceValue(disk.Heal)
	defer heal()
	defer time.AfterFunc(await.Limit, func() { _ = heal() }).Stop() // in case Poll blocks
	write := &ring.Op{Kind: ring.Write, FD: int(f.Fd()), Off: int64(n), Buf: []byte("more"), Buffered: true}
	write.Done = func(op *ring.Op) { harness.Check(t, op.Err) }
	r.Submit(write)
	r.Poll()
	await.True(t, "the append waits for the device", func() bool {
		stats, err := disk.Stats()
		return err == nil && stats.Held > 0
	})
	r.Poll()
	if r.InFlight() != 1 {
		t.Error("Poll returned only after the write had ended")
	}
	harness.Check(t, heal())
	awaitOps(t, r)
}

// A sweep of so many files takes seconds on this disk, so that writeback appends to them while they are flushed.
func TestWriteback_ReadsNothingFromASlowDisk(t *testing.T) {
	t.Parallel()
	const partitions, writesPerSecond = 500, 300
	disk := sickdisk.NewThrottled(t, "xfs")
	f := site.Prepare(t, site.Options{Config: site.Config{"shards": 1, "journal_max_files": 4}})
	f.Nodes[0].DataDir = filepath.Join(disk.Dir(), "data")
	f.Start()
	t.Cleanup(disk.Lift)
	conn, err := harness.Dial(f.Addrs(), "")
	harness.Check(t, err)
	defer conn.Close()
	topic, err := conn.Declare("wide", partitions)
	harness.Check(t, err)
	var frames []byte
	for p := range uint16(partitions) {
		pub := protocol.Pub{TopicID: topic.TopicID, Partition: p, Value: make([]byte, 300)}
		frames = pub.AppendFrame(frames)
	}
	publishThroughSweep := func() {
		flushes := func() float64 { return f.Metrics(0).Sum("mortarmq_store_ring_flushes_total") }
		before := flushes()
		await.True(t, "a sweep has flushed the segments", func() bool {
			harness.Check(t, conn.Send(frames))
			for range partitions {
				_, err := conn.Next()
				harness.Check(t, err)
			}
			return flushes()-before >= partitions
		})
	}

	publishThroughSweep() // the file system reads its own metadata when the files are created
	disk.Add(f.Broker().PID())
	disk.LimitWrites(writesPerSecond)
	publishThroughSweep()
	publishThroughSweep()
	if disk.WrittenBytes() == 0 || disk.ReadBytes() > 0 {
		t.Errorf("the broker wrote %d bytes and read %d", disk.WrittenBytes(), disk.ReadBytes())
	}
}
