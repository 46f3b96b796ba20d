package coord

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

const merge = protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge

func updateTopic(name, patch string) []byte {
	return (&protocol.Declare{Topic: []byte(name), Flags: merge | protocol.DeclareFlagSettings, Settings: []byte(patch)}).AppendFrame(nil)
}

func (b *bench) enableFeatures() {
	b.c.LevelPersisted(uint16(feature.Newest))
	b.advance(0)
}

func (b *bench) groupJSON() string {
	return string(b.c.meta.GroupByName("g", 1).Settings.AppendJSON(nil))
}

func (b *bench) topicJSON(name string) string {
	return string(b.c.meta.TopicByName(name).Settings.AppendJSON(nil))
}

func TestMerge_ChangesOnlyTheNamedGroupSettings(t *testing.T) {
	b, c := withTopic(t, 1)
	b.want("a missing group", b.do(c, declareGroup("t", "g", `{}`, merge)), "ERR 0x2005")
	b.do(c, declareGroup("t", "g", `{"ordered":true}`, 0))
	const both = `{"lease_ms":60000,"ordered":true}`
	for _, step := range []struct{ patch, answer, settings string }{
		{`{"lease_ms":60000}`, "OK", both},
		{`{}`, "OK", both},
		{`{"retry":"rocketmq"}`, "ERR 0x2002", both}, // valid by itself, but not in an ordered group
		{`{"lease":null}`, "ERR 0x2002 group settings: unknown key: lease", both},
		{`{"lease_ms":"long"}`, "ERR 0x2002", both},
		{`{"broadcast":true,"ordered":false}`, "ERR 0x2002", both},
		{`null`, "ERR 0x2002", both},
		{`{"ordered":false, "retry": "rocketmq" }`, "OK", `{"lease_ms":60000,"retry":"rocketmq"}`},
		{`{"retry": null }`, "OK", `{"lease_ms":60000}`},
	} {
		b.want(step.patch, b.do(c, declareGroup("t", "g", step.patch, merge)), step.answer)
		b.want("after "+step.patch, b.groupJSON(), step.settings)
	}
}

func TestMerge_BuildsOnChangesInFlight(t *testing.T) {
	b, c := withTopic(t, 1)
	for _, frame := range [][]byte{
		declareGroup("t", "g", `{"ordered":true}`, 0),
		declareGroup("t", "g", `{"lease_ms":2000}`, merge),
		updateTopic("t", `{"retention_ms":5000}`),
		declareGroup("t", "g", `{"max_attempts":7}`, merge),
		updateTopic("t", `{"retention_unread":"delete"}`),
		updateTopic("t", `{"durability":"local"}`),
	} {
		b.send(c, frame)
	}
	b.commit()
	b.start()
	b.want("group", b.groupJSON(), `{"lease_ms":2000,"max_attempts":7,"ordered":true}`)
	b.want("topic", b.topicJSON("t"), `{"durability":"local","retention_ms":5000,"retention_unread":"delete"}`)
}

func TestMerge_KeepsTheRetentionOfDeadLetters(t *testing.T) {
	b := newBench(t, func(o *Options) { o.DLQRetention = time.Hour })
	b.c.catalog.ensureSystemTopic("$dlq.g", 1, func(uint16, error) {})
	b.commit()
	for _, step := range []struct{ patch, answer, settings string }{
		{`{"durability":"local"}`, "OK", `{"durability":"local"}`},
		{`{"retention_unread":"keep"}`, "OK", `{"durability":"local","retention_ms":3600000}`},
		{`{"retention_ms":9000000}`, "OK", `{"durability":"local","retention_ms":9000000}`},
		{`{"durability":null}`, "OK", `{"retention_ms":9000000}`},
		{`{"retention_ms":0}`, "ERR", `{"retention_ms":9000000}`}, // "no limit" would mean one hour
	} {
		b.want(step.patch, b.do(b.client(), updateTopic("$dlq.g", step.patch)), step.answer)
		b.want("after "+step.patch, b.topicJSON("$dlq.g"), step.settings)
	}
}

func TestNewGroupSettings_MatterOnlyWhenNamed(t *testing.T) {
	b, c := withTopic(t, 1)
	b.enableFeatures()
	b.do(c, declareGroup("t", "g", `{"ordered":true,"handover_ms":9000,"idle_expiry_ms":8000}`, 0))
	b.want("SUB with the old keys", b.do(c, subWith("g", `{"ordered":true}`)), "OK SUB")
	b.want("DECLARE with the old keys", b.do(c, declareGroup("t", "g", `{"ordered":true}`, 0)), "OK DECLARE")
	b.want("an old key differs", b.do(c, subWith("g", `{}`)), "ERR 0x2002")
	b.want("a new key differs", b.do(c, subWith("g", `{"ordered":true,"handover_ms":0}`)), "ERR 0x2002")
	b.do(c, declareGroup("t", "g", `{"lease_ms":2000}`, protocol.DeclareFlagUpdate))
	b.start()
	b.want("set omits them", b.groupJSON(), `{"handover_ms":9000,"idle_expiry_ms":8000,"lease_ms":2000}`)
	b.do(b.client(), declareGroup("t", "g", `{"handover_ms":0,"idle_expiry_ms":null}`, protocol.DeclareFlagUpdate))
	b.want("set names them", b.groupJSON(), `{}`)
}

func TestNewGroupSettings_HaveBounds(t *testing.T) {
	b, c := withTopic(t, 1)
	b.enableFeatures()
	for _, settings := range []string{
		`{"handover_ms":999}`, `{"handover_ms":43200001}`, `{"handover_ms":1000,"broadcast":true}`,
		`{"idle_expiry_ms":-1}`, `{"idle_expiry_ms":9223372036854775807}`,
	} {
		b.want(settings, b.do(c, declareGroup("t", "g", settings, 0)), "ERR 0x2002")
	}
}

// The owner drops the messages that it has not started. Their leases must not cost attempts while its handler finishes.
func TestHandover_WaitsForTheSettingAndCostsNoAttempts(t *testing.T) {
	a := &retentionBench{broadcastBench: newBroadcastBench(t)}
	a.enableFeatures()
	a.do(a.client(), declareGroup("t", "g", `{"lease_ms":1000}`, 0))
	a.do(a.client(), declareGroup("t", "g", `{"handover_ms":3000}`, merge))
	a.publish(2)
	a.confirm(a.read("g"))
	second := a.read("g")
	a.advance(3*time.Second + partitionDrainTimeout - time.Millisecond)
	if len(second.pushed) != 0 {
		t.Fatalf("the partition moved early: %+v", second.pushed)
	}
	a.advance(time.Millisecond)
	a.confirm(second)
	if ms := second.msgs; len(ms) != 2 || ms[0].Attempt != 1 || ms[1].Attempt != 1 {
		t.Errorf("the new owner got %+v", ms)
	}
	if g := a.c.statsBuilder.build(Everything).Groups[0]; g.HandoverTimeouts != 1 || g.Settings.Handover != 3*time.Second {
		t.Errorf("stats: %+v", g)
	}
}
