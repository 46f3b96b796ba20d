package format

import "fmt"

// Sequence numbers the records of one stream, from 1 and without gaps. A batch takes one for each of its messages.
type Sequence uint64

// Epoch rises with each new leader. A standalone broker begins a new one at every start.
type Epoch uint32

// RoundNumber numbers the rounds of one journal, from 1, without gaps across files and restarts.
type RoundNumber uint64

// StreamKind identifies what a stream of the journal holds.
type StreamKind uint8

const (
	// Messages is a partition's log; its files are segments (MMQS).
	Messages StreamKind = iota + 1
	// Ledger is the delivery ledger of a journal's partitions; its file is delivery.mql (MMLQ).
	Ledger
	// Metadata is the metadata mutation log, in journal 0 only (MMML).
	Metadata
	// Replica holds each round's position in the replicated log; see journal.LogPosition. It has no files.
	Replica
)

// StreamID names a stream, which is one of the logs whose records share a journal, such as a partition or the ledger.
// Topic and Partition are 0 unless Kind is Messages.
type StreamID struct {
	Kind      StreamKind
	Topic     uint16
	Partition uint16
}

func (s StreamID) String() string {
	switch s.Kind {
	case Messages:
		return fmt.Sprintf("topic %d partition %d", s.Topic, s.Partition)
	case Ledger:
		return "ledger"
	case Metadata:
		return "metadata"
	case Replica:
		return "log position"
	default:
		return fmt.Sprintf("stream kind %d", s.Kind)
	}
}

// Entry describes consecutive records of one stream inside a round.
type Entry struct {
	Stream StreamID
	First  Sequence
	// Count is the number of sequences; a batch record covers several.
	Count uint32
	// Off and Len locate the encoded records, back to back, in the round's memory. Round.Data returns them.
	Off, Len uint32
}

// Last returns the last sequence that the entry covers.
func (e *Entry) Last() Sequence { return e.First + Sequence(e.Count) - 1 }

// LogIndex numbers the rounds of a replicated log, from 1, without gaps. Unlike a RoundNumber it is the same on all
// nodes.
type LogIndex uint64

// LogPoint identifies a round of a replicated log. Rounds with the same point have the same contents on every node. The
// zero point precedes the first round.
type LogPoint struct {
	// Epoch is the epoch of the leader that appended the round.
	Epoch Epoch
	Index LogIndex
}

func (p LogPoint) String() string { return fmt.Sprintf("index %d of epoch %d", p.Index, p.Epoch) }

// FirstSequence is the sequence of a stream's first record. A partition begins there unless it was trimmed or restarted
// at a later sequence. If it has lost that record, reading it reports the loss.
const FirstSequence Sequence = 1
