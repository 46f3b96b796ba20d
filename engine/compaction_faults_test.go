package engine_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// keyedTopic is a topic of one partition whose values begin with its name.
type keyedTopic struct {
	*enginetest.Peer
	name string
	id   uint16
}

func openKeyed(t testing.TB, e *engine.Engine, name string) keyedTopic {
	p := enginetest.NewPeer(t, e)
	return keyedTopic{p, name, p.Declare(name, 1).TopicID}
}

func (k keyedTopic) set(settings string) keyedTopic {
	await.Until(k.T, "the settings are accepted", func() error {
		_, err := k.Client.Answer(k.T, k.Post(enginetest.SettingsFrame(k.name, settings)))
		return err
	})
	return k
}

func (k keyedTopic) fill(messages, keys int) keyedTopic {
	var last uint64
	for i := range messages {
		last = k.Send(protocol.Pub{TopicID: k.id, Key: fmt.Append(nil, i%keys), Value: enginetest.NamedValue(k.name, i%keys)})
	}
	enginetest.Flush(k.Ingress)
	if _, err := k.Result(last); err != nil {
		k.T.Fatal(err)
	}
	return k
}

func (k keyedTopic) awaitSurvivors(n int) {
	k.T.Helper()
	await.Until(k.T, k.name+" is compacted", func() error {
		if s := enginetest.CompactionStats(k.T, k.Engine, k.name); s.Survivors != uint64(n) || s.UncompactedBytes > 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
}

type readSignal chan struct{}

func (s readSignal) ReadDone(*engine.Read) { close(s) }

// readKeyed returns an error unless a topic consists of the values of so many keys, in order.
func readKeyed(e *engine.Engine, name string, keys int) error {
	topic, _ := e.Control().Coordinator.Registry().ByName(name)
	in, n := e.NewIngress(), 0
	for from, last := uint64(1), uint64(1); from <= last; {
		done := make(readSignal)
		r := &engine.Read{Topic: topic, From: from, MaxBytes: 1 << 20, Sink: done}
		in.Read(r)
		enginetest.Flush(in)
		if <-done; r.Code != 0 {
			return r.Code
		}
		var m batch.Scanner
		m.Reset(bytes.Clone(r.Records))
		for r.Release(); m.Next(); n++ {
			if !bytes.Equal(m.Value, enginetest.NamedValue(name, n)) {
				return fmt.Errorf("sequence %d has the value %.20q", m.Sequence, m.Value)
			}
		}
		from, last = r.Result.Next, r.Result.Last
	}
	if n != keys {
		return fmt.Errorf("%d messages, want %d", n, keys)
	}
	return nil
}

func flipValue(file, value []byte) []byte {
	return bytes.ReplaceAll(file, value, append([]byte{^value[0]}, value[1:]...))
}

func awaitQuarantineEnd(t *testing.T, e *engine.Engine, dir string) {
	t.Helper()
	await.Until(t, "the quarantine ends", func() error {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		reports, _ := filepath.Glob(filepath.Join(dir, "quarantine-*"))
		if _, state := e.Healthy(); state != "serving" || len(reports) > 0 {
			return fmt.Errorf("%s; reports: %v", state, reports)
		}
		return e.CheckNoQuarantine()
	})
}

func TestEngine_ADamagedParcelAffectsOnlyItsTopic(t *testing.T) {
	t.Parallel()
	const keys = 5
	for name, c := range map[string]struct {
		// topics are compacted in this order, into one block of one segment. Only a is damaged.
		topics  string
		edit    func(file, value []byte) []byte
		noIndex bool
	}{
		"a byte": {topics: "bac", edit: flipValue},
		"the headers, without an index": {topics: "bac", noIndex: true, edit: func(file, value []byte) []byte {
			at := bytes.LastIndex(file, value)
			clear(file[at-1-2*wal.RecordSize(0, 0) : at])
			return file
		}},
		"a truncated file": {topics: "bca", edit: enginetest.CutAtValue},
		"a missing file":   {topics: "a", edit: func(_, _ []byte) []byte { return nil }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := enginetest.SmallOptions(t.TempDir())
			o.Shards, o.RetentionEvery = 1, 30*time.Millisecond
			e := enginetest.MustOpen(t, o)
			defer func() { enginetest.MustClose(t, e) }()
			var intact []string
			add := func(name string) {
				openKeyed(t, e, name).fill(2*keys, keys).set(enginetest.CompactEagerly).awaitSurvivors(keys)
				if name != "a" {
					intact = append(intact, name)
				}
			}
			readIntact := func() {
				t.Helper()
				for _, name := range intact {
					if err := readKeyed(e, name, keys); err != nil {
						t.Fatalf("topic %s: %v", name, err)
					}
				}
			}
			for _, name := range c.topics {
				add(string(name))
			}
			dir := enginetest.HiddenDir(e, port.CompactedTopic)
			enginetest.MustClose(t, e)
			if !enginetest.EditSegments(t, dir, enginetest.NamedValue("a", 0), c.edit) {
				t.Fatal("no segment has the parcel")
			}
			if indexes, _ := filepath.Glob(filepath.Join(dir, "*.mqi")); c.noIndex {
				enginetest.RemoveAll(t, indexes[0])
			}

			for _, next := range []string{"d", "e"} {
				e = enginetest.MustOpen(t, o)
				readIntact()
				await.True(t, "the topic is named before anyone reads it", func() bool {
					s := e.CompactionStalls()
					return len(s) == 1 && s[0].Topic == "a" && strings.Contains(s[0].Reason, "damaged")
				})
				if err := readKeyed(e, "a", keys); enginetest.ErrorCode(err) != protocol.CodeInternal {
					t.Fatalf("the damaged topic: %v", err)
				}
				add(next)
				enginetest.MustClose(t, e)
			}

			e = enginetest.MustOpen(t, o)
			enginetest.NewPeer(t, e).RemoveTopic("a")
			awaitQuarantineEnd(t, e, dir)
			add("f")
			enginetest.MustClose(t, e)
			e = enginetest.MustOpen(t, o)
			readIntact()
			if e.CheckNoQuarantine() != nil {
				t.Errorf("after a restart: %v", e.CheckNoQuarantine())
			}
		})
	}
}

func TestEngine_ADamagedTimerParcelAffectsOnlyItsTopic(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.SegmentMaxBytes, o.RetentionEvery = 1, 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	for _, name := range []string{"a", "b"} {
		storeDelayed(t, e, name)
	}
	dir := enginetest.HiddenDir(e, port.TimerTopic)
	enginetest.MustClose(t, e)
	if !enginetest.EditSegments(t, dir, []byte("delayed for a"), flipValue) {
		t.Fatal("no segment has the parcel")
	}
	setTrueTime(t, &o, 31*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	receive := func(group string) {
		b := openKeyed(t, e, "b")
		for r := b.Subscribe(group, b.id); string(r.Next().Value) != "delayed for b"; {
		}
	}
	receive("before")
	await.True(t, "the damage is reported", func() bool { return e.CheckNoQuarantine() != nil })
	enginetest.NewPeer(t, e).RemoveTopic("a")
	awaitQuarantineEnd(t, e, dir)
	receive("after")
}

func TestEngine_CompactsOnAFullDisk(t *testing.T) {
	t.Parallel()
	const keys, messages = 10, 2000
	f, o := &enginetest.Faults{}, enginetest.SmallOptions(t.TempDir())
	o.Shards, o.OpenDevice, o.RetentionEvery = 1, f.DeviceOpener(t), 30*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	k := openKeyed(t, e, "t").set(enginetest.CompactEagerly)
	r := enginetest.NewPeer(t, e).Subscribe("forgotten", k.id)
	k.fill(messages, keys)
	var m protocol.Msg
	for range messages {
		m = r.Next()
	}

	f.Free.Store(1)
	await.True(t, "the disk is full", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return e.Control().Shards.MinFreeDiskBytes() < -engine.DefaultSpaceReserveBytes/2
	})
	ack := protocol.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: k.id, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
		OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.AckFlagCumulative,
	}
	if _, err := r.Client.Answer(t, r.Post(ack.AppendFrame(nil))); err != nil {
		t.Fatal(err)
	}
	await.True(t, "a pass that does not fit is refused", func() bool {
		s := enginetest.CompactionStats(t, e, "t")
		return s.Survivors == 0 && strings.Contains(s.Stall.Reason, "nearly full")
	})

	f.Free.Store(19 << 20)
	k.awaitSurvivors(keys)
	await.True(t, "the space is freed", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return enginetest.SegmentBytes(t, o) < 100<<10
	})
	if err := readKeyed(e, "t", keys); err != nil {
		t.Error(err)
	}
	if _, err := k.PublishN(k.id, 0, 1); enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
		t.Errorf("a publish into the reserve: %v", err)
	}
}
