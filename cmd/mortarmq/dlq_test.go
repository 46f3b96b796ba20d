package main

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
)

func TestLetterError_ExitCodes(t *testing.T) {
	inv := &invocation.Invocation{Timeout: 10 * time.Second}
	unconfirmed := fmt.Errorf("%w: connection lost", dlq.ErrUnconfirmed)
	for _, c := range []struct {
		err  error
		want int
	}{
		{context.Canceled, exit.Local},
		{errors.Join(context.Canceled, unconfirmed), exit.Local},
		{unconfirmed, exit.Unreachable},
		{dlq.ErrSilence, exit.Unreachable},
		{dlq.Refusal("the source topic was deleted"), exit.Refused},
	} {
		if f := (*exit.Error)(nil); !errors.As(letterError(inv, c.err), &f) || f.Code != c.want {
			t.Errorf("%v: got %+v, want exit code %d", c.err, f, c.want)
		}
	}
}
