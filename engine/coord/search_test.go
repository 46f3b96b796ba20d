package coord

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestIndexSetting_ChangesOnlyWhenNamed(t *testing.T) {
	b, c := withTopic(t, 1)
	declare := func(name, settings string, flags uint16) []byte {
		return (&protocol.Declare{Topic: []byte(name), Flags: flags | protocol.DeclareFlagSettings, Settings: []byte(settings)}).AppendFrame(nil)
	}
	for _, step := range []struct {
		frame            []byte
		answer, settings string
	}{
		{declare("t", `{"index":true}`, 0), "ERR 0x2001", `{}`},
		{updateTopic("t", `{"index":true}`), "OK", `{"index":true}`},
		{declare("t", `{}`, 0), "OK", `{"index":true}`},
		{declare("t", `{"durability":"local"}`, protocol.DeclareFlagUpdate), "OK", `{"durability":"local","index":true}`},
		{declare("t", `{"index":false}`, protocol.DeclareFlagUpdate), "OK", `{}`},
	} {
		b.want("answer", b.do(c, step.frame), step.answer)
		b.want("settings", b.topicJSON("t"), step.settings)
	}
}
