package dlq

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/tests/harness/fakebroker"
)

// An interrupt while the source topic is looked up is not a failure of that dead letter.
func TestRedrive_InterruptIsNotAFailedLetter(t *testing.T) {
	broker := fakebroker.New()
	addr, err := broker.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Crash()
	c, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := (&Redrive{Timeout: time.Minute}).newRun(c)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err = r.republish(ctx, nil, &Letter{Envelope: deadletter.Envelope{Topic: []byte("t")}})
	if !errors.Is(err, context.Canceled) || r.result.Failed != 0 {
		t.Errorf("%v, %+v", err, r.result)
	}
}
