package peer

import "github.com/mortarmq/mortarmq/internal/container"

// turnBytes ends a stream's turn. A turn has at least one frame, however large it is.
const turnBytes = 512 << 10

// streamID names a sequence of frames that must stay in order on its connection. On the log lane it is the log.
type streamID uint16

// The streams of the other lanes. Calls have their own, so that they do not wait for a catch-up.
const (
	mainStream streamID = iota
	callStream
)

// streamSet holds the frames that wait for one connection. Its streams take turns, and each has its own limit, so a
// busy stream neither excludes another nor delays it by more than one turn.
type streamSet struct {
	limitBytes int64
	streams    []stream // by streamID
	// ready lists the streams that have frames, in the order of their turns.
	ready      container.Deque[streamID]
	frameCount int
	// refusingCount counts the streams with hasRefused.
	refusingCount int
}

type stream struct {
	frames container.Deque[outFrame]
	// pinnedBytes is the memory of the frames that wait or are being written.
	pinnedBytes int64
	hasRefused  bool
}

// push adds an empty frame that will pin the given memory. It returns nil if the stream is full. The result is valid
// until the set next changes.
func (set *streamSet) push(id streamID, pinnedBytes int64) *outFrame {
	for int(id) >= len(set.streams) {
		set.streams = append(set.streams, stream{})
	}
	s := &set.streams[id]
	if s.frames.Len() >= maxQueuedFrames || (s.pinnedBytes > 0 && s.pinnedBytes+pinnedBytes > set.limitBytes) {
		if !s.hasRefused {
			s.hasRefused = true
			set.refusingCount++
		}
		return nil
	}
	if s.frames.Len() == 0 {
		set.ready.Push(id)
	}
	s.frames.Push(outFrame{stream: id, pinnedBytes: pinnedBytes})
	s.pinnedBytes += pinnedBytes
	set.frameCount++
	return s.frames.Back()
}

// front returns the frame that leaves next. The set must not be empty.
func (set *streamSet) front() *outFrame { return set.streams[*set.ready.Front()].frames.Front() }

// takeTurns appends the next frames to dst, about turnBytes in all. They count against their streams' limits until
// they are passed to unpin.
func (set *streamSet) takeTurns(dst []outFrame) []outFrame {
	for taken := int64(0); taken < turnBytes && set.ready.Len() > 0; {
		id := set.ready.Take()
		frames := &set.streams[id].frames
		for taken < turnBytes && frames.Len() > 0 {
			taken += frames.Front().sizeBytes()
			dst = append(dst, frames.Take())
			set.frameCount--
		}
		if frames.Len() > 0 {
			set.ready.Push(id)
		}
	}
	return dst
}

// yieldTurn lets the other streams go before a stream that has just been written. They may have become ready during
// that write.
func (set *streamSet) yieldTurn(id streamID) {
	if set.ready.Len() > 1 && *set.ready.Front() == id {
		set.ready.Push(set.ready.Take())
	}
}

// unpin returns the space of frames that were written or dropped.
func (set *streamSet) unpin(frames []outFrame) {
	for i := range frames {
		set.streams[frames[i].stream].pinnedBytes -= frames[i].pinnedBytes
	}
}

// takeWritable reports whether a stream that refused a frame has become half empty since the last call.
func (set *streamSet) takeWritable() (writable bool) {
	for i := 0; set.refusingCount > 0 && i < len(set.streams); i++ {
		if s := &set.streams[i]; s.hasRefused && s.pinnedBytes <= set.limitBytes/2 {
			s.hasRefused, writable = false, true
			set.refusingCount--
		}
	}
	return writable
}
