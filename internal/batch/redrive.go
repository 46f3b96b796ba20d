package batch

// Headers of dead letters and of the messages that are redriven from them.
const (
	// ErrorHeader holds, in a dead letter, the last reason that a consumer gave for a failed attempt.
	ErrorHeader = "mortarmq-error"
	// GroupHeader names the only consumer group that gets a redriven message; see OnlyGroup.
	GroupHeader = "mortarmq-only-group"
)

// OnlyGroup returns the GroupHeader in the batch of a redriven record, or nothing. It counts only in an uncompressed
// batch of one message, so that it can be found without a buffer. The batch need not have been validated.
func OnlyGroup(value []byte) []byte {
	h, err := ParseHeader(value)
	if err != nil || h.Count != 1 || h.Codec != None {
		return nil
	}
	var m Message
	if NextMessage(value[HeaderLen+h.TagsLen:], &h, &m) == 0 {
		return nil
	}
	return m.Headers.Get(GroupHeader)
}

// Without returns a valid list without the headers called name. That is h itself if it has none.
func (h Headers) Without(name string) Headers {
	if !h.has(name) {
		return h
	}
	var kept []byte
	count := 0
	for n, value := range h.Unfold().All() {
		if string(n) != name {
			kept, count = AppendHeader(kept, string(n), value), count+1
		}
	}
	if count == 0 {
		return nil
	}
	rest := Headers(append(AppendHeaderCount(nil, count), kept...))
	if _, _, excess := h.split(); len(excess) > 0 {
		return rest.fold()
	}
	return rest
}

func (h Headers) has(name string) bool {
	for n := range h.All() {
		if string(n) == name {
			return true
		}
	}
	return false
}

// WithinLimits reports whether the list obeys MaxHeaders and MaxHeadersLen.
func (h Headers) WithinLimits() bool { return h.checkLimits() == nil }
