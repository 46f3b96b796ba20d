package delivery

import (
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// prefetchBudgetBytes bounds the memory of chunks that were read from disk and wait to be delivered. It is divided
// among the loops, each of which gets at least minPrefetchBudgetBytes.
const (
	prefetchBudgetBytes    = 64 << 20
	minPrefetchBudgetBytes = 16 << 20
)

// newDiskReads returns the logread.Store through which a loop's readers read from disk. Its reads count toward the
// loop's load, and make the loop free cached memory if they fail for lack of memory. Searches and compaction use other
// stores, which do neither.
func newDiskReads(d *Loop) *logread.Store {
	s := logread.NewStore(d.service.submitRead, d.Do)
	s.OnReadDone, s.Clock = d.queueFinishedRead, func() (time.Duration, uint64) { return d.monotonicNow, d.wallMs }
	s.PrefetchLimit = int64(max(prefetchBudgetBytes/len(d.service.cfg.Sleepers), minPrefetchBudgetBytes))
	return s
}

func (s *Service) submitRead(req *wal.ReadRequest) {
	s.cfg.Store.Read(s.loopOf(req.Stream.Topic, req.Stream.Partition).journal, req)
}

// onReadDone handles a finished read of d.diskReads.
func (d *Loop) onReadDone(req *wal.ReadRequest) {
	if errors.Is(req.Err, wal.ErrNoMemory) {
		// All loops share one pool, so the memory may be held by the readers of another.
		owner := d.service.loopOf(req.Stream.Topic, req.Stream.Partition)
		owner.FreeMemory()
		for _, other := range d.service.loops {
			if other != owner {
				other.chunkReclaimer.releaseExcessLater()
			}
		}
	}
	d.diskReads.FinishRead(req)
}

// readRefusal returns the response to a request whose read has failed. r may be nil.
func (r *Replica) readRefusal(err error) (protocol.ErrorCode, string) {
	if errors.Is(err, wal.ErrCorrupt) {
		return r.corruptionErrorCode(err),
			"the partition's files are damaged and are not served until repaired; see the broker's log"
	}
	return protocol.CodeInternal, "the broker could not read the partition from disk"
}
