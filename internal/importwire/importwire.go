// Package importwire defines how an importer copies a Kafka topic into MortarMQ with every offset kept. It uses Kafka's
// own requests with the tagged field [Tag], so it needs their flexible versions.
//
// # Support and state
//
// Send DescribeConfigs (version 4) for a topic, with an empty Tag on the resource. The response's resource then has a
// [Status] in Tag, even if the topic does not exist or the resource has another error. A response without Tag comes
// from a broker that cannot import. Such a broker ignores Tag in every request and would store batches at the wrong
// offsets, so check first. Followers may lag: ask the leader, which Metadata names as the controller.
//
// # Creating a topic
//
// Send CreateTopics (version 5 or later) with a [Source] in the topic's Tag. The topic starts in the state [Copying].
// Like every topic that Kafka clients create, it has max_key_bytes 65,535, and from feature level 7 key_hash murmur2.
// Configs take effect at once, so leave out retention and compaction; ValidateOnly checks them. CreatePartitions and
// DeleteTopics work as usual.
//
// # Appending
//
// Send Produce (version 9 to 12, acks -1) with an [Entry] in each partition's Tag. It needs the grants publish and
// admin. An entry is either one record batch, or a gap with null records. A gap is a range of offsets without messages.
//
// A request may name a partition many times, up to [MaxEntries] entries and [MaxRequestBytes] in all, and up to
// [MaxPipelined] requests may be in flight on a connection. A partition's entries are applied in the order sent. The
// response has one result for each entry, in the same order. Success means that a majority has flushed the entry.
//
// An entry is stored only if its offset is the partition's next, and otherwise gets [ErrWrongOffset]. After a refused
// entry, those that follow it are therefore refused too. No error proves what is committed: after any error, read the
// end with ListOffsets and continue from there. That end may briefly lag behind entries that are still in flight.
//
// A batch must have format 2, a valid checksum, 1 to 65,535 records with consecutive offset deltas from 0, and no
// control flag. Its base offset, leader epoch, producer fields and transactional flag are ignored. Its timestamp type
// is kept. The topic's limits on batch size and timestamps do not apply. Batches that the broker cannot store get
// INVALID_RECORD, MESSAGE_TOO_LARGE, CORRUPT_MESSAGE or, for unsupported compression framing, UNKNOWN_SERVER_ERROR.
//
// While a topic is Copying, all other writers get a retriable error.
//
// A batch with LogAppendTime keeps the entry's time exactly, if all its records have that time.
//
// A batch may have holes, which the response to DescribeConfigs announces with an empty [SparseTag]. Such a batch's
// offset deltas must ascend to its last offset delta, which is below 65,535. The entry's offset is that of delta 0.
// It is refused if a record's headers exceed the limits of native producers.
//
// # Positions
//
// Send OffsetCommit (version 8 or later) with [ClientID] and no leader epochs. While a topic is Copying, the broker
// gives every other client's commit an epoch, so OffsetFetch shows which positions are copies. With an empty Tag on the
// request, a position that has an epoch stays as it is, without an error.
//
// Send DescribeConfigs with an empty [GroupsTag] on a topic's resource to learn its native groups and work queues. The
// response's resource has their names in GroupsTag, each followed by a line feed.
//
// # Raising the start
//
// Append gaps up to the new start if the partition ends before it, and then send an ordinary DeleteRecords. While the
// topic is Copying, this works with any cleanup.policy.
//
// # Finishing
//
// Send IncrementalAlterConfigs (version 1) with an empty Tag on the topic's resource. Its config edits, if any, and the
// state [Finished] are committed together. It can be repeated. A topic that was not imported gets ErrNotCopying.
// Afterwards producers are admitted, and entries get ErrNotCopying.
package importwire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
)

// Tag is the number of the tagged field, in all requests and responses.
const Tag = 0x4d51

// GroupsTag is the number of the tagged field that lists a topic's native groups.
const GroupsTag = Tag + 1

// SparseTag is the number of the tagged field by which a broker says that it takes batches with holes.
const SparseTag = Tag + 2

// ClientID is the importer's client id.
const ClientID = "mortarmq-import"

// FindTag returns the value of one of a message's tagged fields.
func FindTag(tags interface{ Each(func(uint32, []byte)) }, tag uint32) (value []byte, found bool) {
	tags.Each(func(number uint32, field []byte) {
		if number == tag {
			value, found = field, true
		}
	})
	return value, found
}

// Limits.
const (
	// MaxGap is the most offsets in one gap entry. A longer gap takes several entries.
	MaxGap = 1 << 24
	// MaxOffset bounds a partition's end.
	MaxOffset = 1 << 46
	// MaxEntries and MaxRequestBytes bound one Produce request. The broker closes the connection beyond them.
	MaxEntries      = 1 << 14
	MaxRequestBytes = 100 << 20
	// MaxPipelined is how many Produce requests of one connection the broker works on at a time.
	MaxPipelined = 64
	// MaxClusterIDLen is the length in bytes of the longest Source.ClusterID.
	MaxClusterIDLen = 128
)

// Kafka error codes with a special meaning here.
const (
	// ErrMalformed (INVALID_REQUEST) refuses an invalid Tag, or a gap that has records.
	ErrMalformed int16 = 42
	// ErrNotCopying (POLICY_VIOLATION) means that the topic's state or the feature level forbids the request.
	ErrNotCopying int16 = 44
	// ErrWrongOffset (OUT_OF_ORDER_SEQUENCE_NUMBER) refuses an entry whose offset is not the partition's next.
	ErrWrongOffset int16 = 45
)

var be = binary.BigEndian

// State says how far the import of a topic is.
type State uint8

// The states. A topic gets Copying only at its creation, and can only go on to Finished.
const (
	NotImported State = iota
	Copying
	Finished
)

// String returns "copying", "finished", or "" for a topic that was not imported.
func (s State) String() string {
	switch s {
	case Copying:
		return "copying"
	case Finished:
		return "finished"
	case NotImported:
	}
	return ""
}

// Source identifies the topic that is copied. Its encoding is the topic id followed by the cluster id.
type Source struct {
	// ClusterID is printable ASCII without spaces, and may be empty.
	ClusterID string
	// TopicID is zero if the source has no topic ids.
	TopicID [16]byte
}

// Append appends the encoding of s to dst.
func (s Source) Append(dst []byte) []byte {
	return append(append(dst, s.TopicID[:]...), s.ClusterID...)
}

// Validate checks the cluster id.
func (s Source) Validate() error {
	if len(s.ClusterID) > MaxClusterIDLen ||
		strings.ContainsFunc(s.ClusterID, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("the source's cluster id must be at most %d printable ASCII characters without spaces",
			MaxClusterIDLen)
	}
	return nil
}

// ParseSource decodes and validates a Source.
func ParseSource(b []byte) (Source, error) {
	var s Source
	if len(b) < len(s.TopicID) {
		return s, fmt.Errorf("the import source has %d bytes, too few for a topic id", len(b))
	}
	n := copy(s.TopicID[:], b)
	s.ClusterID = string(b[n:])
	return s, s.Validate()
}

// Status is what a broker reports about a topic: enabled u8 | state u8 | source.
type Status struct {
	// Enabled is false until feature level 5 is finalized.
	Enabled bool
	// State is NotImported also if the topic does not exist or may not be described.
	State  State
	Source Source
}

// Append appends the encoding of s to dst.
func (s Status) Append(dst []byte) []byte {
	var enabled byte
	if s.Enabled {
		enabled = 1
	}
	return s.Source.Append(append(dst, enabled, byte(s.State)))
}

// ParseStatus decodes a Status.
func ParseStatus(b []byte) (Status, error) {
	if len(b) < 2 || b[0] > 1 || State(b[1]) > Finished {
		return Status{}, errors.New("the import status is malformed")
	}
	source, err := ParseSource(b[2:])
	return Status{Enabled: b[0] == 1, State: State(b[1]), Source: source}, err
}

// EntryLen is the length in bytes of an encoded Entry.
const EntryLen = 20

// Entry places a batch or a gap: offset i64 | time_ms i64 | gap u32, big-endian.
type Entry struct {
	// Offset is the Kafka offset of the batch's first record, or the gap's first offset.
	Offset int64
	// TimeMs, in Unix milliseconds, is the age by which retention goes, and the timestamp of a batch with
	// LogAppendTime. For a batch, give its max timestamp; 0 or less means the present. For a gap, give the time of the
	// next batch; 0 or less means that of the previous entry. The broker lowers a future time to the present, and
	// raises a time to that of the previous entry.
	TimeMs int64
	// Gap is the number of offsets to skip, at most MaxGap, or 0 for a batch.
	Gap uint32
}

// Append appends the encoding of e to dst.
func (e Entry) Append(dst []byte) []byte {
	return be.AppendUint32(be.AppendUint64(be.AppendUint64(dst, uint64(e.Offset)), uint64(e.TimeMs)), e.Gap)
}

// ParseEntry decodes and validates an Entry.
func ParseEntry(b []byte) (Entry, error) {
	if len(b) != EntryLen {
		return Entry{}, fmt.Errorf("the import entry has %d bytes instead of %d", len(b), EntryLen)
	}
	e := Entry{Offset: int64(be.Uint64(b)), TimeMs: int64(be.Uint64(b[8:])), Gap: be.Uint32(b[16:])}
	switch {
	case e.Gap > MaxGap:
		return Entry{}, fmt.Errorf("the gap has %d offsets: split it into entries of at most %d", e.Gap, MaxGap)
	case e.Offset < 0 || e.Offset > MaxOffset-max(int64(e.Gap), math.MaxUint16):
		return Entry{}, fmt.Errorf("offset %d is out of range: an imported partition must end below %d",
			e.Offset, int64(MaxOffset))
	}
	return e, nil
}
