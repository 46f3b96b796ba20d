package msgjson

import (
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

// Delayed is a message that is not due yet. Of its properties it has only the id.
type Delayed struct {
	Partition uint16 `json:"partition"`
	Sequence  uint64 `json:"sequence"`
	DueAt     string `json:"due_at" doc:"When its delay ends, in RFC 3339"`
	Content

	Truncated  bool `json:"truncated,omitempty" doc:"The value was cut"`
	ValueBytes int  `json:"value_bytes,omitempty" doc:"If it was cut: the length of the whole value"`
}

// DelayedOf converts m.
func DelayedOf(m admin.DelayedMessage) Delayed {
	out := Delayed{Partition: m.Partition, Sequence: m.Sequence, DueAt: Time(m.DueAt)}
	if m.ValueSize > len(m.Value) {
		m.Value, out.Truncated, out.ValueBytes = trimSplitCharacter(m.Value), true, m.ValueSize
	}
	out.Content = ContentOf(m.Key, m.Value, client.Properties{ID: m.ID})
	return out
}

// trimSplitCharacter removes what a cut has left of the last character of a text, so that it is still shown as text.
func trimSplitCharacter(value []byte) []byte {
	for n := len(value); n > max(len(value)-utf8.UTFMax, 0); n-- {
		if utf8.Valid(value[:n]) {
			return value[:n]
		}
	}
	return value
}
