package restore

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/protocol"
)

// pastClock shows an earlier time than the host's.
type pastClock struct {
	began time.Time
	ago   time.Duration
}

func (c pastClock) Now() time.Duration { return time.Since(c.began) }
func (c pastClock) WallMs() uint64     { return uint64(time.Now().Add(-c.ago).UnixMilli()) }

// oldest returns the first sequence that partition 0 of a topic still has.
func (b *broker) oldest(name string) uint64 {
	topic, _ := b.e.View().Registry.ByName(name)
	r := engine.Read{Topic: topic, From: 1, MaxBytes: 1, Sink: b}
	b.submit(func(in *engine.Ingress) { in.Read(&r) })
	<-b.done
	defer r.Release()
	return r.Result.Oldest
}

func TestRestore_TheAgeOfTheBackupExpiresNothing(t *testing.T) {
	for _, age := range []time.Duration{wallclock.MaxTrustedStop - time.Minute, 30 * 24 * time.Hour} {
		t.Run(age.String(), func(t *testing.T) {
			t.Parallel()
			source := openBroker(t, t.TempDir(), func(o *engine.Options) { o.Clock = pastClock{time.Now(), age} })
			for name, settings := range map[string]string{"t": `{"retention_ms":300000}`, "brief": `{"retention_ms":1000}`} {
				source.declare(protocol.Declare{
					Topic: []byte(name), Partitions: 1, Flags: protocol.DeclareFlagSettings, Settings: []byte(settings),
				})
			}
			source.publish("t", "a")
			topic, _ := source.e.View().Registry.ByName("t")
			var builder batch.Builder
			builder.Add(&batch.Message{Value: []byte("b")})
			pending := source.request(protocol.OpTxPrepare, (&protocol.TxPrepare{
				TopicID: uint32(topic.ID), Incarnation: protocol.UnknownIncarnation, Token: protocol.TxToken{1},
				Schedule: protocol.TxSchedule{CheckAfterMs: 100, CheckIntervalMs: 100, MaxChecks: 100, TimeoutMs: 300_000},
				Group:    []byte("p"), Batch: builder.Finish(nil, batch.None),
			}).AppendFrame(nil))

			b := source.restored(false)
			b.publish("brief", "x")
			await.True(t, "retention removes what has expired since", func() bool { return b.oldest("brief") > 1 })
			b.request(protocol.OpTxEnd, (&protocol.TxEnd{
				TopicID: uint32(topic.ID), Incarnation: protocol.UnknownIncarnation, ID: protocol.TxID(pending),
				Decision: protocol.TxCommit, Group: []byte("p"),
			}).AppendFrame(nil))
			b.wantVisible("ab")
		})
	}
}
