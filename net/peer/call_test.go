package peer

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
)

func TestCall_MatchesRepliesAndTellsWhetherItHadAnEffect(t *testing.T) {
	held := make(chan struct{}, maxConcurrentCalls)
	nodes := newNodes(t, 2, func(o *Options) {
		o.Serve = func(ctx context.Context, request []byte) ([]byte, bool) {
			if string(request) == "hold" {
				held <- struct{}{}
				<-ctx.Done()
				return nil, true
			}
			return bytes.ToUpper(request), string(request) != "decline"
		}
	})
	waitConnected(t, nodes)
	var calls sync.WaitGroup
	for _, n := range []int{0, 1, 5000, 1 << 20} {
		calls.Go(func() {
			got, err := nodes[0].Call(t.Context(), 2, bytes.Repeat([]byte("a"), n))
			if err != nil || string(got) != strings.Repeat("A", n) {
				t.Errorf("a call of %d bytes returned %d bytes, %v", n, len(got), err)
			}
		})
	}
	calls.Wait()
	if _, err := nodes[0].Call(t.Context(), 2, []byte("decline")); !errors.Is(err, ErrDeclined) {
		t.Errorf("a declined call: %v", err)
	}

	for range maxConcurrentCalls {
		calls.Go(func() {
			if _, err := nodes[1].Call(t.Context(), 1, []byte("hold")); err == nil || errors.Is(err, ErrDeclined) {
				t.Errorf("a call whose connection ended while it was served: %v", err)
			}
		})
		<-held
	}
	if _, err := nodes[1].Call(t.Context(), 1, nil); !errors.Is(err, ErrDeclined) {
		t.Errorf("a call beyond the limit: %v", err)
	}
	nodes[1].Reconnect()
	calls.Wait()
}
