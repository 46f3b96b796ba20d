package coord

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// loopHost is what the delivery loops use to call the coordinator. It implements delivery.Host and
// delivery.GroupWithholder.
type loopHost struct {
	opts           *Options
	nodeStatus     *nodeStatus
	meta           *metadata.State
	mailbox        *mailbox
	loopPauser     *loopPauser
	topicIDs       *topicIDs
	heldDeliveries *heldDeliveries
	catalog        *catalog

	failureReason atomic.Pointer[string] // see Coordinator.Trouble
}

func (h *loopHost) JournalIncarnation(journal int, topic uint16) uint64 {
	return h.topicIDs.journalIncarnations[journal].Of(topic)
}

func (h *loopHost) RequestPause()                          { h.mailbox.queue.Push(event{kind: evPauseRequested}) }
func (h *loopHost) QueueFinishedRead(req *wal.ReadRequest) { h.mailbox.postReadResult(req) }
func (h *loopHost) ReportFailure(text string)              { h.failureReason.Store(&text) }
func (h *loopHost) Meta() *metadata.State                  { return h.meta }
func (h *loopHost) CheckWritable() error                   { return h.nodeStatus.checkWritable() }
func (h *loopHost) Withholds(g *metadata.Group) bool       { return h.heldDeliveries.withholdsGroup(g) }

func (h *loopHost) ReportFollowerFailure(journal int, err error) {
	h.ReportFailure("this node failed to apply committed records and cannot become leader: see its log")
	h.opts.Logger.Error("failed to apply committed records; this node cannot become leader until it is resynced",
		logevent.FollowerApplyFailed.Attr(), "journal", journal, "err", err)
}

func (h *loopHost) EnsureTopic(name string, partitions uint16, done func(uint16, error)) {
	h.catalog.ensureSystemTopic(name, partitions, func(topic uint16, err error) {
		h.loopPauser.ensurePaused()
		done(topic, err)
	})
}
