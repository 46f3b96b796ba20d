package api

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

func TestTransact_ARepeatedRequestDoesNotOvertakeAnEarlierOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queues TxnRequestQueues
		var mu sync.Mutex
		var submitted []string
		finish := map[string]func(kafkatxn.Code){}
		send := func(ctx context.Context, id, name string) {
			c := &Call{Context: ctx, TxnRequestQueues: &queues}
			go c.RunTxnRequest(id, func(done func(kafkatxn.Code)) int16 {
				mu.Lock()
				defer mu.Unlock()
				submitted, finish[name] = append(submitted, name), done
				return 0
			})
			synctest.Wait()
		}
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			if !slices.Equal(submitted, want) {
				t.Fatalf("submitted %q, want %q", submitted, want)
			}
		}
		impatient, giveUp := context.WithCancel(t.Context())
		send(t.Context(), "a", "first")
		send(impatient, "a", "canceled")
		send(t.Context(), "a", "second")
		send(t.Context(), "a", "third")
		send(t.Context(), "b", "other id")
		giveUp()
		expect("first", "other id")
		finish["first"](kafkatxn.OK)
		expect("first", "other id", "second")
		finish["second"](kafkatxn.Fenced)
		expect("first", "other id", "second", "third")
		finish["third"](kafkatxn.OK)
		finish["other id"](kafkatxn.OK)
		synctest.Wait()
		if len(queues.byID) > 0 {
			t.Errorf("queues remain: %v", queues.byID)
		}
	})
}
