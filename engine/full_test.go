package engine_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// TestEngine_StartsOnAFullDisk starts on what a crash has left, with everything in the journal and no space to write
// any of it to segments: it is delivered and acknowledged, publishes are refused, an orderly stop loses nothing either,
// and all goes on by itself when there is space.
func TestEngine_StartsOnAFullDisk(t *testing.T) {
	t.Parallel()
	const messages = 300
	o := crashedWithEverythingInTheJournal(t, messages)
	f := &enginetest.Faults{}
	o.OpenDevice = f.DeviceOpener(t)
	f.Set(enginetest.FullDisk)
	for start := range 2 {
		e := enginetest.MustOpen(t, o)
		p := enginetest.NewPeer(t, e)
		topic := p.Declare("t", 1).TopicID
		// The engine learns of this kind of full disk from its first failed segment write.
		await.True(t, "the engine notices the full disk", func() bool {
			return e.Control().Shards.MinFreeDiskBytes() < 0
		})
		if _, err := p.PublishN(topic, messages, 1); enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
			t.Fatalf("start %d: a publish on a full disk: %v, want 0x4004", start, err)
		}
		if ok, state := e.Healthy(); !ok || !strings.Contains(state, "full") {
			t.Errorf("start %d: health is %v, %q", start, ok, state)
		}
		r := enginetest.NewPeer(t, e).Subscribe([]string{"first", "second"}[start], topic)
		for i := 1; i <= messages; i++ {
			m := r.Next()
			wantValue(t, &m, i)
			if err := r.Ack(&m); err != nil {
				t.Fatalf("start %d: ACK: %v", start, err)
			}
		}
		if start == 0 {
			e.ClientClosed(r.Client)
			enginetest.MustClose(t, e)
			continue
		}
		f.Set(nil)
		acked := messages
		await.Until(t, "publishing resumes", func() error {
			n, err := p.PublishN(topic, acked, 1)
			acked += n
			return retryIfFull(err)
		})
		m := r.Next()
		wantValue(t, &m, acked)
		enginetest.MustClose(t, e)
		checkAll(t, o, "t", acked)
	}
}

// Acknowledgements have a part of the journal for themselves. When that is used up, too, they are refused instead of
// waiting for ever, and count when there is space again.
func TestEngine_RefusesACKsWhenEvenTheirReserveIsFull(t *testing.T) {
	t.Parallel()
	const messages = 3000
	o := crashedWithEverythingInTheJournal(t, messages)
	f := &enginetest.Faults{}
	o.OpenDevice = f.DeviceOpener(t)
	f.Set(enginetest.FullDisk)
	e := enginetest.MustOpen(t, o)
	r := enginetest.NewPeer(t, e).Subscribe("g", enginetest.NewPeer(t, e).Declare("t", 1).TopicID)
	m := r.Next()
	err := r.Ack(&m)
	acked := 0
	for ; err == nil && acked < messages-1; err = r.Ack(&m) {
		acked++
		m = r.Next()
	}
	if enginetest.ErrorCode(err) != protocol.CodeStorageHighWatermark {
		t.Fatalf("after %d ACKs, each in a round of its own: %v, want 0x4004", acked, err)
	}
	f.Set(nil)
	await.Until(t, "ACKs are accepted again", func() error {
		m = r.Next() // each attempt takes a message
		return retryIfFull(r.Ack(&m))
	})
	enginetest.MustClose(t, e)
}

// crashedWithEverythingInTheJournal returns the options of a broker that was killed before it wrote anything to a
// segment.
func crashedWithEverythingInTheJournal(t *testing.T, messages int) engine.Options {
	f, o, e, p, topic := openFaulty(t)
	thaw := make(chan struct{})
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.Write {
			<-thaw // the store is blocked; the shard's own writes are of another kind
		}
		return nil
	})
	if acked, err := p.PublishN(topic, 0, messages); err != nil {
		t.Fatalf("after %d: %v", acked, err)
	}
	left := t.TempDir()
	copyDir(t, o.DataDir, left)
	f.Set(nil)
	close(thaw)
	enginetest.MustClose(t, e)
	o.DataDir = left
	return o
}

func copyDir(t *testing.T, from, to string) {
	t.Helper()
	if err := os.CopyFS(filepath.Clean(to), os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
}

// retryIfFull makes every error but a full disk end a wait.
func retryIfFull(err error) error {
	if errors.Is(err, protocol.CodeStorageHighWatermark) {
		return err
	}
	return await.Permanent(err)
}
