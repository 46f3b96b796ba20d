package ledger

// Turn is the sort key of a delayed message in a span: its due time, then its sequence. It is derived from the
// message's record alone, so the order is the same on every node, whatever their clocks say. It is unrelated to a
// loop's turns.
type Turn uint64

const (
	spanOffsetBits = 22
	// MaxSpanWidth is how many sequences a span may cover.
	MaxSpanWidth = 1 << spanOffsetBits
	// LastTurn sorts after the Turn of every message.
	LastTurn = ^Turn(0)
	// maxDueMs is the latest due time that fits into a Turn, in the year 2109. Later due times are clamped to it.
	maxDueMs = 1<<(64-spanOffsetBits) - 2
)

// DueMs returns the due time in Unix milliseconds.
func (t Turn) DueMs() uint64 { return uint64(t >> spanOffsetBits) }

// Span stands for the delayed messages in one range of a partition's sequences, which a cursor has passed without
// delivering them. To save memory, a span does not list its messages. A delayed message belongs to the span if its
// sequence is between Oldest and Last, and its sort key (Turn) is at least Next.
type Span struct {
	First, Last Sequence
	// Oldest is the lowest sequence among the span's messages, and Next is their lowest sort key. Both are only lower
	// bounds until the delivery loop has read the span's messages from storage.
	Oldest Sequence
	Next   Turn
	// LastDueMs is the latest due time of the span's messages, and StoredMs is their latest timestamp. Both are in Unix
	// milliseconds.
	LastDueMs, StoredMs uint64
	Count               uint32
	// Adopted means that the cursor took the span over without reading its messages (see Cursor.Adopt). Count is then
	// only an upper bound.
	Adopted bool
}

// NewSpan returns a span of the messages from first to last, which belong to one record.
func NewSpan(first, last Sequence, storedMs, dueMs uint64) Span {
	s := Span{First: first, Oldest: first, Next: LastTurn}
	s.Add(first, last, storedMs, dueMs)
	return s
}

// Add extends the span by the messages from first to last. They must belong to one record, and come after the messages
// that the span already has.
func (s *Span) Add(first, last Sequence, storedMs, dueMs uint64) {
	s.merge(&Span{Last: last, Next: s.Turn(first, dueMs), LastDueMs: dueMs, StoredMs: storedMs,
		Count: uint32(last - first + 1)})
}

// merge adds the messages of the span part to s. They must come after the messages of s.
func (s *Span) merge(part *Span) {
	s.Last, s.Next, s.Count = part.Last, min(s.Next, part.Next), s.Count+part.Count
	s.LastDueMs, s.StoredMs = max(s.LastDueMs, part.LastDueMs), max(s.StoredMs, part.StoredMs)
}

// Turn returns the sort key of the message seq, which is in the span's range and is due at dueMs.
func (s *Span) Turn(seq Sequence, dueMs uint64) Turn {
	return Turn(min(dueMs, maxDueMs)<<spanOffsetBits) | Turn(seq-s.First)
}

// Sequence returns the sequence of the message whose sort key is t.
func (s *Span) Sequence(t Turn) Sequence { return s.First + Sequence(t&(MaxSpanWidth-1)) }

// Holds reports whether the delayed message seq, which is due at dueMs, still waits in the span.
func (s *Span) Holds(seq Sequence, dueMs uint64) bool {
	return s.Oldest <= seq && seq <= s.Last && s.Turn(seq, dueMs) >= s.Next
}

// From returns a copy of the span without the messages before seq. The copy has Adopted set, so its Count is only an
// upper bound.
func (s Span) From(seq Sequence) Span {
	s.Adopted = true
	if seq > s.First {
		s.First, s.Oldest, s.Count = seq, seq, min(s.Count, uint32(s.Last-seq+1))
		s.Next &^= MaxSpanWidth - 1
	}
	return s
}

// estimateNotDueCount estimates how many of the messages are not due. It assumes that their due times are spread evenly
// between the first and the last.
func (s *Span) estimateNotDueCount(wallMs uint64) uint64 {
	switch first := s.Next.DueMs(); {
	case wallMs < first:
		return uint64(s.Count)
	case wallMs >= s.LastDueMs:
		return 0
	default:
		return uint64(float64(s.Count-1) * float64(s.LastDueMs-wallMs) / float64(s.LastDueMs-first))
	}
}

func (s *Span) valid() bool {
	return 0 < s.First && s.First <= s.Oldest && s.Oldest <= s.Last && s.Last <= maxSequence &&
		s.Last-s.First < MaxSpanWidth &&
		Sequence(s.Count) <= s.Last-s.First+1
}
