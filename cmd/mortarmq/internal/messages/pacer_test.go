package messages

import (
	"context"
	"testing"
	"time"
)

func TestPacer_SpreadsMessages(t *testing.T) {
	start := time.Now()
	p := newPacer(1000, start)
	for range 51 {
		if err := p.wait(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if took := time.Since(start); took < 45*time.Millisecond { // a lower bound: no machine is too slow for it
		t.Errorf("51 messages at 1000/s took %v", took)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p = newPacer(0.001, time.Now())
	_ = p.wait(ctx)
	if err := p.wait(ctx); err == nil {
		t.Error("an ended context does not end the wait")
	}
	p = newPacer(1e-12, time.Now()) // once in 30,000 years
	_ = p.wait(ctx)
	if err := p.wait(ctx); err == nil {
		t.Error("the lowest rates are no rate")
	}
}
