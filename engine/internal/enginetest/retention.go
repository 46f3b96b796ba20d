package enginetest

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

// SettingsFrame returns a DECLARE that replaces a topic's settings.
func SettingsFrame(topic, settings string) []byte {
	d := protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(settings)}
	return d.AppendFrame(nil)
}

// OldestRetained returns the first sequence of a topic's partition 0, or 0 if the engine cannot tell.
func OldestRetained(t *testing.T, e *engine.Engine, topic string) uint64 {
	if e == nil {
		return 0
	}
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 {
		return 0
	}
	return s.Coord.Topics[0].Parts[0].FirstSeq
}

const (
	KeepsSixHours  = `{"retention_ms":21600000,"retention_unread":"delete"}`
	KeepsOneSecond = `{"retention_ms":1000,"retention_unread":"delete"}`
)

func (p *Peer) Fill(topic, settings string) {
	p.T.Helper()
	if _, err := p.PublishN(p.Declare(topic, 1).TopicID, 0, 10); err != nil {
		p.T.Fatal(err)
	}
	if _, err := p.Client.Answer(p.T, p.Post(SettingsFrame(topic, settings))); err != nil {
		p.T.Fatal(err)
	}
}
