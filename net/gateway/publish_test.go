package gateway

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestFailure_ARefusalDoesNotHideAnUnknownOutcome(t *testing.T) {
	refused := Outcome{Err: client.ErrNotStored}
	for _, want := range []error{client.ErrNotStored, client.ErrClosed, ErrUnconfirmed} {
		if got := Failure([]Outcome{refused, {Err: want}, refused, {}}); !errors.Is(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
