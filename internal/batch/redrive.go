package batch

// Headers of dead letters and of the messages that are redriven from them.
const (
	// ErrorHeader holds, in a dead letter, the last reason that a consumer gave for a failed attempt.
	ErrorHeader = "mortarmq-error"
	// GroupHeader names the only consumer group that gets a redriven message; see OnlyGroup.
	GroupHeader = "mortarmq-only-group"
	// TransactionHeader holds, in the dead letter of an undecided transaction, the transaction's id.
	TransactionHeader = "mortarmq-transaction"
)

// OnlyGroup returns the GroupHeader in the batch of a redriven record, or nothing. It counts only in an uncompressed
// batch of one message, so that it can be found without a buffer. The batch need not have been validated.
func OnlyGroup(value []byte) []byte {
	var m Message
	if !ReadSoleMessage(value, &m) {
		return nil
	}
	return m.Headers.Get(GroupHeader)
}

// ReadSoleMessage reports whether value is an uncompressed batch of one message, and if so sets m to that message. The
// batch need not have been validated.
func ReadSoleMessage(value []byte, m *Message) bool {
	h, err := ParseHeader(value)
	return err == nil && h.Count == 1 && h.Codec == None && NextMessage(value[HeaderLen+h.TagsLen:], &h, m) > 0
}

// AnyMessageLacks reports whether some message of a valid batch has no header called name. It does not decompress, and
// reports false for a compressed batch.
func AnyMessageLacks(value []byte, name string) bool {
	h, err := ParseHeader(value)
	if err != nil || h.Codec != None {
		return false
	}
	var m Message
	body := value[HeaderLen+h.TagsLen:]
	for range h.Count {
		body = body[NextMessage(body, &h, &m):]
		if !m.Headers.has(name) {
			return true
		}
	}
	return false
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
