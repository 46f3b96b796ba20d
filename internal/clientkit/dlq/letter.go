// Package dlq reads and redrives dead letters. The command line, the HTTP API and client/admin share it.
package dlq

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The states of a Letter.
const (
	StateOpen     = "open"
	StateRedriven = "redriven"
)

// Refusal is an error that repeating the operation would not fix.
type Refusal string

func (e Refusal) Error() string { return string(e) }

// Letter is one dead-lettered message.
type Letter struct {
	Sequence    uint64 // in the dead-letter topic
	Envelope    deadletter.Envelope
	Incarnation uint64 // of the source topic
	Key, Value  []byte
	Properties  client.Properties
	// Error is the last reason that a consumer gave for a failure, if any.
	Error string
	// ByOperator reports that an operator gave the message up, and not its consumer.
	ByOperator bool
	// Redriven is set by the reader of the dead letter, from the progress of RedriveGroup.
	Redriven bool
	// ReplicaGroup holds the dead letter; it is empty unless some topic is spread. Spread says that the letter comes
	// from a spread topic or from another replica group than the reader's.
	ReplicaGroup string
	Spread       bool

	group          string // whose dead-letter topic holds it
	firstPartition uint16 // of the source topic's share
}

// Partition returns the source partition as clients number it. That of the Envelope is local to the replica group.
func (l *Letter) Partition() uint16 { return l.firstPartition + l.Envelope.Partition }

// Decode takes apart a message of a dead-letter topic.
func Decode(topic string, m client.StoredMessage) (*Letter, error) {
	l := &Letter{Sequence: m.Sequence, Incarnation: m.ProducerSeq, Key: m.Key, Properties: m.Properties}
	l.group = strings.TrimPrefix(topic, protocol.DLQPrefix)
	var err error
	l.Value, err = l.Envelope.Decode(m.Value)
	if err != nil {
		return nil, Refusal(fmt.Sprintf("cannot decode message %d of %s: %v; a newer version may be required", m.Sequence, topic, err))
	}
	l.Properties.NullValue = l.Envelope.Flags&deadletter.FlagTombstone != 0 && len(l.Value) == 0
	if text, ok := m.Properties.Header(batch.ErrorHeader); ok && l.Envelope.Reason != deadletter.ReasonUndecided {
		l.Error, l.Properties.Headers = string(text), without(m.Properties.Headers, batch.ErrorHeader)
	}
	if _, ok := l.Properties.Header(protocol.GivenUpHeader); ok && l.Envelope.Reason == deadletter.ReasonRejected {
		l.ByOperator, l.Properties.Headers = true, without(l.Properties.Headers, protocol.GivenUpHeader)
	}
	return l, nil
}

// State returns StateOpen or StateRedriven.
func (l *Letter) State() string {
	if l.Redriven {
		return StateRedriven
	}
	return StateOpen
}

// Filter selects dead letters. A zero field matches all of them.
type Filter struct {
	Sequence     uint64
	Topic        string
	Key          *string
	Reason       deadletter.Reason
	State        string
	Since, Until time.Time // when the message was dead-lettered; Until is exclusive
}

// SetReason selects the reason with a name, unless that is empty.
func (f *Filter) SetReason(name string) (err error) {
	if name != "" {
		f.Reason, err = deadletter.ParseReason(name)
	}
	return err
}

// Match reports whether l passes every condition.
func (f *Filter) Match(l *Letter) bool {
	ended := time.UnixMilli(int64(l.Envelope.EndedMs))
	return (f.Sequence == 0 || f.Sequence == l.Sequence) &&
		(f.Topic == "" || f.Topic == string(l.Envelope.Topic)) &&
		(f.Key == nil || *f.Key == string(l.Key)) &&
		(f.Reason == 0 || f.Reason == l.Envelope.Reason) &&
		(f.State == "" || f.State == l.State()) &&
		(f.Since.IsZero() || !ended.Before(f.Since)) &&
		(f.Until.IsZero() || ended.Before(f.Until))
}

// MatchRedrive is Match for a redrive. It takes the message of an undecided transaction only if f asks for it by sequence or reason, because
// its work may have been rolled back.
func (f *Filter) MatchRedrive(l *Letter) bool {
	return f.Match(l) && (l.Envelope.Reason != deadletter.ReasonUndecided || f.Sequence != 0 || f.Reason != 0)
}

// record returns the message to republish, for onlyGroup unless that is "". That of an undecided transaction has yet
// to serve its delay. Any other loses the headers that delayed it, or a Kafka client's copy would wait again.
func (l *Letter) record(onlyGroup string) client.Record {
	r := client.Record{Key: l.Key, Value: l.Value, Properties: addressedTo(l.Properties, onlyGroup), Redriven: true}
	if l.Envelope.Reason != deadletter.ReasonUndecided {
		r.Properties.Headers = without(without(r.Properties.Headers, batch.DelayHeader), batch.DeliverAtHeader)
	} else if text, ok := l.Properties.Header(batch.DelayHeader); ok {
		if ms, err := strconv.ParseUint(string(text), 10, 32); err == nil {
			r.Delay = time.Duration(ms) * time.Millisecond
		}
	}
	return r
}
