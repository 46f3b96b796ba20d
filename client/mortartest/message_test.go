package mortartest

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

func TestRecorder_AMessageIsFinishedOnce(t *testing.T) {
	later := client.NackOptions{Delay: time.Minute, Error: "busy"}
	for i, test := range []struct {
		finish func(*client.Message) error
		want   Outcome
		nack   client.NackOptions
	}{
		{finish: (*client.Message).Ack, want: Acked},
		{finish: func(m *client.Message) error { return m.AckSync(t.Context()) }, want: Acked},
		{finish: func(m *client.Message) error {
			var b client.AckBatch
			b.Ack(m)
			return b.Wait(t.Context())
		}, want: Acked},
		{finish: (*client.Message).Release, want: Released},
		{func(m *client.Message) error { return m.NackWith(later) }, Nacked, later},
		{func(m *client.Message) error { return m.NackSync(t.Context(), later) }, Nacked, later},
		{func(m *client.Message) error { return m.Nack(client.NackReject) }, Nacked,
			client.NackOptions{Reason: client.NackReject}},
	} {
		m, r := NewMessage(t, client.Record{})
		if m.NackWith(client.NackOptions{Delay: -1}) == nil {
			t.Error("a negative delay was accepted")
		}
		if err := errors.Join(m.Progress(), test.finish(m)); err != nil || m.Active() {
			t.Errorf("case %d: %v, active %v", i, err, m.Active())
		}
		if !errors.Is(m.Ack(), client.ErrDeliveryEnded) || !errors.Is(m.Progress(), client.ErrDeliveryEnded) {
			t.Errorf("case %d: the finished message accepts further calls", i)
		}
		if r.Outcome() != test.want || r.NackOptions() != test.nack || r.ProgressCalls() != 1 {
			t.Errorf("case %d: %v with %+v after %d renewals", i, r.Outcome(), r.NackOptions(), r.ProgressCalls())
		}

		m, r = NewMessage(t, client.Record{})
		r.EndDelivery()
		if err := test.finish(m); !errors.Is(err, client.ErrDeliveryEnded) || r.Outcome() != Unfinished {
			t.Errorf("case %d after EndDelivery: %v, %v", i, err, r.Outcome())
		}
	}
}

func TestBatchRecorder_ReportsFailuresByOriginalIndex(t *testing.T) {
	b, r := NewBatch(t, client.Record{}, client.Record{}, client.Record{Properties: client.Properties{Tag: "bad"}})
	slices.Reverse(b.Messages)
	if m := &b.Messages[0]; m.Sequence != 3 || m.Attempt != 1 || m.Properties().Tag != "bad" {
		t.Errorf("the last message is %+v", m)
	}
	b.Messages[0].Fail(client.ErrReject)
	acked := b.Acked()
	for range 2 {
		if failed := r.Failed(); len(failed) != 1 || !errors.Is(failed[2], client.ErrReject) {
			t.Errorf("failed: %v", failed)
		}
		r.Confirm(client.ErrConnectionLost)
	}
	if err := <-acked; !errors.Is(err, client.ErrConnectionLost) {
		t.Errorf("Acked reported %v", err)
	}
}

func TestRetryDelay_IsTheDelayThatRunWouldUse(t *testing.T) {
	for _, test := range []struct {
		err   error
		delay time.Duration
		ok    bool
	}{
		{nil, 0, false},
		{errors.New("other"), 0, false},
		{fmt.Errorf("wrapped: %w", client.RetryAfter(time.Minute, nil)), time.Minute, true},
		{client.RetryAfter(-time.Second, nil), 0, true},
		{client.RetryAfter(2*client.MaxNackDelay, nil), client.MaxNackDelay, true},
		{client.RetryAfter(time.Minute, client.ErrReject), 0, false},
	} {
		if delay, ok := client.RetryDelay(test.err); delay != test.delay || ok != test.ok {
			t.Errorf("%v: got %v, %v; want %v, %v", test.err, delay, ok, test.delay, test.ok)
		}
	}
}
