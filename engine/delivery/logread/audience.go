package logread

import (
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Grants are a user's rights to read topics. They can change at any time.
type Grants interface {
	// MayConsume reports whether the user may read a topic. The name is borrowed. Only a user who may read every topic
	// may read the empty name.
	MayConsume(topic []byte) bool
}

// Audience says whom a read is for. Unlike an aborted transaction, which is hidden from everyone, two kinds of record
// are meant for only some readers:
//
//   - a group copy, which is a message that was redriven to one consumer group;
//   - a dead letter, which is for the users who may consume its source topic.
//
// The zero value is a reader without a group, of a topic that holds no dead letters.
type Audience struct {
	// SeesGroupCopies includes the copies of all groups.
	SeesGroupCopies bool
	// LetterGrants is set if the partition holds dead letters, and the reader's user has grants to check.
	LetterGrants Grants
}

// Excludes reports whether rec is not meant for the audience. It needs the whole record.
func (a Audience) Excludes(rec *wal.Record) bool {
	if a.LetterGrants != nil {
		return !a.LetterGrants.MayConsume(sourceTopicOf(rec))
	}
	return !a.SeesGroupCopies && IsGroupCopy(rec)
}

// examinesAllRecords reports whether Excludes may be true for a record that is not flagged as redriven.
func (a Audience) examinesAllRecords() bool { return a.LetterGrants != nil }

// IsGroupCopy reports whether rec was redriven to one consumer group.
func IsGroupCopy(rec *wal.Record) bool { return len(RedriveTargetGroup(rec)) > 0 }

// sourceTopicOf returns the name of the topic that a dead letter came from, or nothing if rec is not a dead letter.
// Every release has stored a dead letter either as a plain record or as an uncompressed batch of one.
func sourceTopicOf(rec *wal.Record) []byte {
	value := rec.Value
	if rec.Flags&wal.FlagBatch != 0 {
		var m batch.Message
		if !batch.ReadSoleMessage(value, &m) {
			return nil
		}
		value = m.Value
	}
	var e deadletter.Envelope
	if _, err := e.Decode(value); err != nil {
		return nil
	}
	return e.Topic
}
