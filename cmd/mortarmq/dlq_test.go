package main

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/dlq"
)

func TestLetterError_ExitCodes(t *testing.T) {
	a := &app{timeout: defaultTimeout}
	unconfirmed := fmt.Errorf("%w: connection lost", dlq.ErrUnconfirmed)
	for _, c := range []struct {
		err  error
		want int
	}{
		{context.Canceled, exitLocal},
		{errors.Join(context.Canceled, unconfirmed), exitLocal},
		{unconfirmed, exitUnreachable},
		{dlq.ErrSilence, exitUnreachable},
		{dlq.Refusal("the source topic was deleted"), exitRefused},
	} {
		if f := (*failure)(nil); !errors.As(a.letterError(c.err), &f) || f.code != c.want {
			t.Errorf("%v: got %+v, want exit code %d", c.err, f, c.want)
		}
	}
}
