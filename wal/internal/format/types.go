package format

import "fmt"

// Sequence numbers the records of one stream, from 1, without gaps, never going back.
type Sequence uint64

// Epoch counts leaders; a single node opens a new one at every start.
type Epoch uint32

// RoundNumber numbers the rounds of one journal, from 1, without gaps across files and restarts.
type RoundNumber uint64

// StreamKind tells what a stream of the journal holds.
type StreamKind uint8

const (
	// Messages is a partition's log; its files are segments (MMQS).
	Messages StreamKind = iota + 1
	// Ledger is the delivery ledger of a journal's partitions; its file is delivery.mql (MMLQ).
	Ledger
	// Metadata is the metadata mutation log, in journal 0 only (MMML).
	Metadata
	// Replica has the positions of a journal's rounds in their replicated log, see LogPosition. It has no files.
	Replica
)

// StreamID names one stream of a journal. Topic and Partition are 0 for all but Messages.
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

// Entry is a run of consecutive records of one stream inside a round.
type Entry struct {
	Stream StreamID
	First  Sequence
	// Count is the number of sequences; a batch record covers several.
	Count uint32
	// Off and Len locate the encoded records, back to back, in the round's bytes.
	Off, Len uint32
}

// Last returns the sequence of the entry's last record.
func (e *Entry) Last() Sequence { return e.First + Sequence(e.Count) - 1 }

// LogIndex numbers the rounds of a replicated log, from 1, without gaps. Unlike a RoundNumber it is the same on all nodes.
type LogIndex uint64

// LogPoint names a round of a replicated log: no two rounds with different contents have the same point, on whatever node.
// The zero point is before the first round.
type LogPoint struct {
	// Epoch is the one under which the round's leader appended it.
	Epoch Epoch
	Index LogIndex
}

func (p LogPoint) String() string { return fmt.Sprintf("index %d of epoch %d", p.Index, p.Epoch) }

// FirstSequence is that of a stream's first record, which is the oldest one of a partition, too, but for those that were trimmed or
// began anew; a partition that has lost it says so when it is read.
const FirstSequence Sequence = 1
