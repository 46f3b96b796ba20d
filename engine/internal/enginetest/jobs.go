package enginetest

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func OnceMessage(id string, valueBytes int, delayMs uint32) protocol.OnceMessage {
	return OnceMessageWithKey([]byte("k"), id, valueBytes, delayMs)
}

func OnceMessageWithKey(key []byte, id string, valueBytes int, delayMs uint32) protocol.OnceMessage {
	var b batch.Builder
	b.Add(&batch.Message{
		Key: key, Value: make([]byte, valueBytes),
		Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, []byte(id)),
	})
	return protocol.OnceMessage{WindowMs: 3_600_000, DelayMs: delayMs, Batch: b.Finish(nil, batch.None)}
}

func (p *Peer) PostOnce(topic uint16, messages ...protocol.OnceMessage) (req uint64) {
	return p.Post((&protocol.PubOnce{TopicID: uint32(topic), Messages: messages}).AppendFrame(nil))
}

func (p *Peer) WantOnce(topic uint16, m protocol.OnceMessage, status protocol.OnceStatus, seq uint64) {
	p.T.Helper()
	var res protocol.PubOnceResult
	p.DecodeAnswer(p.PostOnce(topic, m), &res)
	if want := (protocol.OnceOutcome{Sequence: seq, Status: status}); res.Outcomes[0] != want {
		p.T.Fatalf("the outcome is %+v, want %+v", res.Outcomes[0], want)
	}
}

func (p *Peer) PostCancel(topic uint16, id string, seq uint64) (req uint64) {
	return p.Post((&protocol.Cancel{TopicID: uint32(topic), ID: []byte(id), Sequence: seq}).AppendFrame(nil))
}

// CancelWhenReadable repeats a CANCEL while its message is being moved out of its segment.
func (p *Peer) CancelWhenReadable(e *engine.Engine, topic uint16, id string, want error) {
	p.T.Helper()
	var err error
	await.True(p.T, "the message can be read", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		_, err = p.Client.Answer(p.T, p.PostCancel(topic, id, 0))
		return !errors.Is(err, protocol.CodeBackpressure)
	})
	if !errors.Is(err, want) {
		p.T.Fatalf("cancelling %q: got %v, want %v", id, err, want)
	}
}
