package stat

// LogPosition is a sequence in a partition. The partitions of a spread topic are numbered across its whole route.
type LogPosition struct {
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	Sequence  uint64 `json:"sequence"`
}

// MessageAge is the result of a search for the first visible message at or after a position. The zero value means that
// the search has failed.
type MessageAge struct {
	// Sequence is the message if Found is set. Otherwise it is where a later search may continue.
	Sequence uint64 `json:"sequence,omitempty"`
	Found    bool   `json:"found,omitempty"`
	// AgeMs is the time since the message was stored. It is negative if the clock was set back.
	AgeMs int64 `json:"age_ms,omitempty"`
	// AtEnd means that there is no such message yet.
	AtEnd bool `json:"at_end,omitempty"`
	// LeadingCopies counts the consecutive messages from the position on that were redriven to one consumer group. The
	// search passes over such messages.
	LeadingCopies uint64 `json:"leading_copies,omitempty"`
}

// LongerLag returns the larger of two lags in milliseconds. If either is nil, which means unknown, so is the result.
func LongerLag(a, b *int64) *int64 {
	switch {
	case a == nil || b == nil:
		return nil
	case *b > *a:
		return b
	}
	return a
}

// LagMs returns the largest LagMs of the partitions, or nil if one is unknown. An unknown start can last as long as its
// partition is quiet, so it does not hide that another partition is late.
func (t *KafkaTopic) LagMs() *int64 {
	longest := new(int64)
	for i := range t.Partitions {
		if p := &t.Partitions[i]; !p.StartUnknown {
			longest = LongerLag(longest, p.LagMs)
		}
	}
	if t.StartUnknown() && longest != nil && *longest == 0 {
		return nil
	}
	return longest
}
