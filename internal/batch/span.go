package batch

// Span returns the first sequence of stored records and the one after their last. It reads only headers and verifies no
// checksum, so the records still have to pass through a Scanner.
func Span(records []byte) (first, next uint64, err error) {
	first, next, _, err = TimedSpan(records)
	return first, next, err
}

// TimedSpan is Span that also returns when the last record was stored, in Unix milliseconds.
func TimedSpan(records []byte) (first, next, lastMs uint64, err error) {
	for b := records; ; {
		if len(b) < recordHeaderLen {
			return 0, 0, 0, invalid("a record is truncated to %d bytes", len(b))
		}
		size, sequence, count := int64(be.Uint32(b))+4, be.Uint64(b[16:]), 1
		batched := be.Uint16(b[8:])&flagBatch != 0
		if size > int64(len(b)) || size < recordHeaderLen || (batched && size < recordHeaderLen+HeaderLen) {
			return 0, 0, 0, invalid("the record at sequence %d has the wrong length", sequence)
		}
		if batched {
			count = Count(b[recordHeaderLen:])
		}
		if size == int64(len(b)) {
			return be.Uint64(records[16:]), sequence + uint64(count), be.Uint64(b[40:]), nil
		}
		b = b[size:]
	}
}
