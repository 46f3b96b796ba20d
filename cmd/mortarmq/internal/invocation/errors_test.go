package invocation

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/protocol"
)

// --timeout has no part in how long Close waits for ACKs, and the address was the right one.
func TestSub_UnconfirmedACKsAreNoMatterOfTheArguments(t *testing.T) {
	for _, cause := range []error{client.ErrConnectionLost, context.DeadlineExceeded} {
		err := (&Invocation{}).CloseError(fmt.Errorf("2 ACKs: %w", cause))
		if f := (*exit.Error)(nil); !errors.As(err, &f) || f.Code != exit.Unreachable || err.Error() != "2 ACKs: "+cause.Error() {
			t.Errorf("%v", err)
		}
	}
	refusal := &client.Error{Code: protocol.CodeReadOnlyDegraded}
	if f := (*exit.Error)(nil); !errors.As((&Invocation{}).CloseError(refusal), &f) || f.Code != exit.Refused {
		t.Errorf("a refusal: %v", f)
	}
}
