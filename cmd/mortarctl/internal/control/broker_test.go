package control

import (
	"context"
	"errors"
	"fmt"
	"testing"
)

func TestPingError_LeavesOutTheProbe(t *testing.T) {
	err := pingError{fmt.Errorf("look up %q: %w; the last attempt: refused", probeTopic, context.DeadlineExceeded)}
	if err.Error() != "no leader responded in time; the last attempt: refused" ||
		!errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}
