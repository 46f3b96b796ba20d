package httpapi

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/gateway"
	"github.com/mortarmq/mortarmq/internal/budget"
)

func TestCharges_ASmallPublishPassesAFullBudgetUnlessItHasManyValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := charges{memory: gateway.NewMemory(nil, budget.Fixed)}
		held.memory.Requests.Add("", held.memory.Requests.Max())
		r := &http.Request{ContentLength: gateway.SmallMessageBytes}
		if err := errors.Join(held.reserve(r, "publish"), held.reserveValues(t.Context(), 100)); err != nil {
			t.Error(err)
		}
		if held.reserveValues(t.Context(), 30_000) == nil {
			t.Error("a body that decodes to megabytes was admitted")
		}
	})
}

func TestCharges_ASmallChunkedBodyIsFree(t *testing.T) {
	for length, want := range map[int]int{0: 0, smallBody: 0, 3 * smallBody: bodyCost(maxBodyBytes)} {
		r := &http.Request{ContentLength: -1, Body: io.NopCloser(strings.NewReader(strings.Repeat("x", length)))}
		held := charges{memory: gateway.NewMemory(nil, budget.Fixed)}
		if err := held.reserve(r, "receive"); err != nil || held.request != want {
			t.Errorf("%d bytes are charged %d, want %d: %v", length, held.request, want, err)
		}
		held.release()
		if body, err := io.ReadAll(r.Body); err != nil || len(body) != length {
			t.Errorf("%d of %d bytes are left: %v", len(body), length, err)
		}
	}
}
