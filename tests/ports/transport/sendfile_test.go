package transport

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	sendfileBytes = `mortarmq_network_path_bytes_total{path="sendfile"}`
	warmCount     = 40_000
)

// consumeBacklog reads the backlog as a new group, fails one message once, and returns the bytes that left by sendfile.
func (r *batchRig) consumeBacklog(t *testing.T, group string, o client.ConsumerOptions) float64 {
	t.Helper()
	const failing = 12_345
	ctx, before := site.Context(t), r.metric(t, sendfileBytes)
	k, err := site.Dial(t, r.ClientAddr).NewConsumer(ctx, "t", group, o)
	check(t, err)
	for next, retried := uint64(1), false; next <= warmCount || !retried; {
		m := site.Receive(t, k)
		switch {
		case !bytes.Equal(m.Value, valueOf(m.Sequence)):
			t.Fatalf("%s: message %d is %q", group, m.Sequence, m.Value)
		case m.Sequence == failing && m.Attempt == 2 && !retried:
			retried = true
		case m.Sequence != next || m.Attempt != 1:
			t.Fatalf("%s: got attempt %d of message %d, want message %d", group, m.Attempt, m.Sequence, next)
		default:
			next++
		}
		if m.Sequence == failing && m.Attempt == 1 {
			check(t, m.Nack(protocol.NackRetryNow))
		} else {
			check(t, m.Ack())
		}
	}
	check(t, k.Close(ctx))
	return r.metric(t, sendfileBytes) - before
}

// startWarmBacklog returns a broker that has begun to send its backlog to groups from the files.
func startWarmBacklog(t *testing.T) *batchRig {
	r, ctx := startBatchRig(t), site.Context(t)
	for first := uint64(1); first < warmCount; first += 1000 {
		check(t, r.publish(thousand(first, batch.None)))
	}
	for group := "w"; r.consumeBacklog(t, group, client.ConsumerOptions{}) < 2<<20; group += "w" {
		check(t, ctx.Err())
		time.Sleep(300 * time.Millisecond)
	}
	return r
}

func TestSendfile_GroupsThatSplitBatchesGetTheSameMessages(t *testing.T) {
	t.Parallel()
	r := startWarmBacklog(t)
	for group, o := range map[string]client.ConsumerOptions{
		"small-window": {CreditCount: 200},
		"few-bytes":    {CreditBytes: 50_000},
		"pull":         {Pull: true, CreditCount: 2500},
	} {
		r.consumeBacklog(t, group, o)
	}
}

// damage overwrites the start of a message's value in its segment.
func (r *batchRig) damage(t *testing.T, sequence uint64) {
	segments, err := filepath.Glob(filepath.Join(r.DataDir, "topics", "*", "*", "*.mqs"))
	check(t, err)
	for _, path := range segments {
		data, err := os.ReadFile(path)
		check(t, err)
		if bytes.Contains(data, valueOf(sequence)) {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			check(t, err)
			_, err = f.WriteAt([]byte("rot"), int64(bytes.Index(data, valueOf(sequence))))
			check(t, err)
			check(t, f.Close())
		}
	}
}

func (r *batchRig) quarantined() bool {
	reports, _ := filepath.Glob(filepath.Join(r.DataDir, "topics", "*", "*", "quarantine-*"))
	return len(reports) > 0
}

func TestSendfile_DamageAfterVerificationIsFoundAndNotDelivered(t *testing.T) {
	t.Parallel()
	const damaged = 2500
	r, ctx := startWarmBacklog(t), site.Context(t)
	r.damage(t, damaged)
	before := r.metric(t, sendfileBytes)
	options := client.ConsumerOptions{GroupSettings: []byte(`{"retry":[10]}`)}
	k, err := site.Dial(t, r.ClientAddr).NewConsumer(ctx, "t", "g", options)
	check(t, err)
	for {
		select {
		case m := <-k.Messages():
			if m == nil || !bytes.Equal(m.Value, valueOf(m.Sequence)) || m.Sequence == damaged {
				t.Fatalf("the consumer got %+v", m)
			}
			_ = m.Ack() // its connection may have ended
			continue
		case <-time.After(10 * time.Millisecond):
		}
		check(t, ctx.Err())
		if r.quarantined() {
			break
		}
	}
	if r.metric(t, sendfileBytes) == before {
		t.Error("the damage was found before anything left by sendfile")
	}
}

func TestSendfile_AReaderThatFindsDamageHasTheBrokerFindIt(t *testing.T) {
	t.Parallel()
	const damaged = 12_500
	r, ctx := startWarmBacklog(t), site.Context(t)
	r.damage(t, damaged)
	reader, err := site.Dial(t, r.ClientAddr).NewReader(ctx, "t", client.ReaderOptions{From: client.Earliest()})
	check(t, err)
	defer reader.Close()
	for err == nil {
		var m client.StoredMessage
		if m, err = reader.Next(ctx); err == nil && !bytes.Equal(m.Value, valueOf(m.Sequence)) {
			t.Fatalf("message %d is %q", m.Sequence, m.Value)
		}
	}
	t.Log(err)
	await.True(t, "the segment is quarantined", r.quarantined)
}
