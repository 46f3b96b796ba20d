package messages

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// As in `mortarmq sub ... | less`, which reads on when its user does.
func TestSub_APausedReaderCostsNoAttempts(t *testing.T) {
	opts, err := consumerOptions(new(invocation.Invocation), &subOptions{group: "g", from: "earliest"})
	if err != nil || opts.MaxProcessing < 365*24*time.Hour {
		t.Errorf("messages are given up after %v, %v", opts.MaxProcessing, err)
	}
}
