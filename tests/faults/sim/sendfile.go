package sim

import (
	"bytes"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// In one of fileRuns runs the nodes send backlogs from their files, however small the ranges are, and there is enough
// traffic to close segments.
const fileRuns, fileSeed = 5, 3

const (
	fileDelivery  = "group backlog sent from a file"
	followerFile  = "FETCH served from a follower's file"
	damagedByFile = "damaged file range refused by its receiver"
)

// lender is the wal.Lender of a simulated disk.
type lender struct{ *simdisk.Disk }

// MinRange implements wal.Lender.
func (lender) MinRange() int64 { return 1 }

// beginFiles raises the traffic, and has a group join late enough to find a backlog in closed segments.
func (s *scenario) beginFiles() {
	for _, p := range s.producers {
		p.limit, p.pace = 3*messagesEach, min(p.pace, 30*time.Millisecond)
	}
	late := newGroup(s.w, "replay", s.topic, false)
	s.w.after(s.w.between(4*time.Second, 7*time.Second), func() {
		if !s.quiet {
			s.groups = append(s.groups, late)
			late.join(s.r)
		}
	})
}

// SendsFiles implements port.FileSender.
func (s *session) SendsFiles() bool { return s.w.files }

// PushFile implements port.FileSender. It keeps the range for a while, as a slow socket does, and checks that
// retention, deletion and repair have not changed it meanwhile.
func (s *session) PushFile(head []byte, fd int, off, n int64, owner port.Releaser) {
	w, h, disk := s.w, s.host, s.host.disk
	read := func() []byte {
		b := make([]byte, n)
		got, _ := disk.ReadCached(fd, b, off)
		return b[:got]
	}
	records, life := read(), h.life
	w.after(w.between(0, 2*time.Second), func() {
		if h.life == life && !h.victim && !bytes.Equal(read(), records) {
			w.fail("node %d changed a file range that it was sending", h.id)
		}
		owner.Release()
	})
	if h.victim && (int64(len(records)) < n || !intact(records)) {
		w.count(damagedByFile)
		s.Shut(0, 0, "") // as a client does when a checksum fails
		return
	}
	frame := append(bytes.Clone(head), records...)
	if op, _, _, _ := protocol.ParseFrameV2(frame); op == protocol.OpMsgBatch {
		w.count(fileDelivery)
	} else if h.node.Status().Role != "leader" {
		w.count(followerFile)
	}
	s.Push(frame)
}

func intact(records []byte) bool {
	var m batch.Scanner
	for m.Reset(records); m.Next(); {
	}
	return m.Err() == nil
}
