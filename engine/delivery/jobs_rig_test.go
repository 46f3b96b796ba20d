package delivery

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const rigWindow = time.Minute

// onceRig has an application that publishes once and cancels. The topic's only group is jobsGroup.
type onceRig struct {
	*rig
	writes *writeJournal
	app    *fakeClient
}

func newOnceRig(t *testing.T, settings metadata.GroupSettings) *onceRig {
	r := new(onceRig)
	r.rig, r.writes = newWriteRig(t)
	r.app = &fakeClient{rig: r.rig, id: 1000, responses: map[uint64][]byte{}}
	r.apply(&metadata.GroupDeleted{Group: rigGroup})
	r.s.OnGroupDeleted(rigGroup)
	r.apply(&metadata.GroupCreated{Group: jobsGroup, Topic: rigTopic, Name: "jobs", Settings: settings})
	r.s.OnGroupCreated(jobsGroup, rigTopic, protocol.StartEarliest)
	r.settle(0)
	return r
}

// commitWrites commits the proposed writes as a shard would, without taking a turn.
func (r *onceRig) commitWrites() {
	var runs []wal.TestRun
	for _, w := range r.writes.queued {
		first := len(r.store.records[0])
		for _, m := range w.Messages {
			rec := m.Record
			rec.Sequence, rec.TimestampMs = wal.Sequence(len(r.store.records[0])+1), r.wallMs
			binary.BigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(rec.Sequence))
			if m.DueTimeOffset != 0 {
				binary.BigEndian.PutUint64(w.Changes.Bytes()[m.DueTimeOffset:], dueMs(&rec))
			}
			r.store.records[0] = append(r.store.records[0], rec)
		}
		if len(w.Messages) > 0 {
			stream := wal.StreamID{Kind: wal.Messages, Topic: rigTopic}
			runs = append(runs, wal.TestRun{Stream: stream, Records: r.store.records[0][first:]})
		}
	}
	r.writes.accept()
	r.round(runs...)
}

// pass is settle that also commits the writes.
func (r *onceRig) pass(d time.Duration) {
	for r.settle(d); len(r.writes.queued) > 0; r.settle(0) {
		r.commitWrites()
	}
}

func onceRequestOf(delay time.Duration, ids ...string) *protocol.PubOnce {
	m := &protocol.PubOnce{TopicID: rigTopic}
	for _, id := range ids {
		var b batch.Builder
		message := batch.Message{Key: []byte("k")}
		if id != "" {
			message.Headers = batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, []byte(id))
		}
		b.Add(&message)
		m.Messages = append(m.Messages, protocol.OnceMessage{
			WindowMs: uint32(rigWindow.Milliseconds()), DelayMs: uint32(delay.Milliseconds()),
			Batch: b.Finish(nil, batch.None),
		})
	}
	return m
}

// ask sends a request, and takes a turn without committing.
func (r *onceRig) ask(m interface{ AppendFrame([]byte) []byte }) (req uint64) {
	frame := m.AppendFrame(nil)
	req = r.app.send(protocol.Op(frame[protocol.HeaderSize-1]), frame)
	r.turn()
	return req
}

func storedAs(seq uint64) protocol.OnceOutcome { return protocol.OnceOutcome{Sequence: seq} }

func duplicateOf(seq uint64) protocol.OnceOutcome {
	return protocol.OnceOutcome{Sequence: seq, Status: protocol.OnceDuplicate}
}

// wantOutcomes commits everything, and checks the response to a PUB_ONCE.
func (r *onceRig) wantOutcomes(req uint64, want ...protocol.OnceOutcome) {
	r.t.Helper()
	r.pass(0)
	r.app.wantResponse(req, nil)
	var ok protocol.OKFrame
	var got protocol.PubOnceResult
	if ok.Decode(r.app.responses[req][protocol.HeaderSize:]) != nil || got.Decode(ok.Result) != nil ||
		!slices.Equal(got.Outcomes, want) {
		r.t.Fatalf("the outcomes are %v, want %v", got.Outcomes, want)
	}
}

func (r *onceRig) publishOnce(id string, delay time.Duration, want protocol.OnceOutcome) {
	r.t.Helper()
	r.wantOutcomes(r.ask(onceRequestOf(delay, id)), want)
}

func (r *onceRig) askCancel(id string, seq uint64) (req uint64) {
	return r.ask(&protocol.Cancel{TopicID: rigTopic, ID: []byte(id), Sequence: seq})
}

func (r *onceRig) cancel(id string, seq uint64, want error) {
	r.t.Helper()
	req := r.askCancel(id, seq)
	r.pass(0)
	r.app.wantResponse(req, want)
}

// wantJobs requires a client to get exactly these sequences.
func (r *onceRig) wantJobs(c *fakeClient, want ...uint64) []protocol.Msg {
	r.t.Helper()
	r.pass(0)
	messages := c.take()
	var got []uint64
	for _, m := range messages {
		got = append(got, m.Sequence)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("got the messages %v, want %v", got, want)
	}
	return messages
}
