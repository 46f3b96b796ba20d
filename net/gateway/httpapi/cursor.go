package httpapi

import (
	"encoding/base64"
	"encoding/binary"
	"math"

	"github.com/mortarmq/mortarmq/client"
)

// A cursor is a list of varints. It starts with the topic's id, which changes when a topic is recreated, and is 0 for a
// spread topic. Then it holds the Last of some ranges, which are sorted by partition: for each, how many partitions
// were left out before it, and its Last. A cursor grants nothing, so it needs no signature.

// encodeCursor returns an empty text for no ranges.
func encodeCursor(topic uint16, ranges []client.PartitionRange) string {
	if len(ranges) == 0 {
		return ""
	}
	b := binary.AppendUvarint(nil, uint64(topic))
	next := uint64(0)
	for _, r := range ranges {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.Partition)-next), r.Last)
		next = uint64(r.Partition) + 1
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// decodeCursor returns ranges that start at 1. name is the parameter that had the text.
func decodeCursor(topic uint16, name, text string) (ranges []client.PartitionRange, err error) {
	if text == "" {
		return nil, nil
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	valid := err == nil
	take := func(most uint64) uint64 {
		v, n := binary.Uvarint(b)
		if valid = valid && n > 0 && v <= most; valid {
			b = b[n:]
		}
		return v
	}
	issuer := take(math.MaxUint16)
	for next := uint64(0); valid && len(b) > 0; next++ {
		next += take(math.MaxUint16)
		ranges = append(ranges, client.PartitionRange{Partition: uint16(next), Start: 1, Last: take(math.MaxInt64 / maxMerged)})
		valid = valid && next < math.MaxUint16 && len(ranges) <= maxMerged
	}
	if !valid {
		return nil, invalid("%s is not a cursor: use the value of %[1]s from an earlier response", name)
	}
	if issuer != uint64(topic) {
		return nil, invalid("%s belongs to another topic, or to a deleted one of this name: start without it", name)
	}
	return ranges, nil
}
