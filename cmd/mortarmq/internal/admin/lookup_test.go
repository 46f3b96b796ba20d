package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/netdial/dnstest"
)

func TestFetchNewest_ASlowLookupIsNotTakenForAMissingLeader(t *testing.T) {
	dnstest.Use(t, 3500*time.Millisecond) // longer than the first try
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("{}"))
	}))
	defer s.Close()
	addr := strings.Replace(s.URL, "127.0.0.1", dnstest.Name, 1)
	inv := &invocation.Invocation{Admin: addr + "," + addr, Timeout: time.Minute}
	if stale, err := New(inv).FetchNewest(t.Context(), "/topics", nil, new(struct{})); stale != "" || err != nil {
		t.Fatal(stale, err)
	}
}

func TestFetch_TheErrorNamesALookupThatHangs(t *testing.T) {
	dnstest.Use(t, dnstest.Silent)
	inv := &invocation.Invocation{Admin: dnstest.Name, Timeout: time.Second}
	err := New(inv).Fetch(t.Context(), "/topics", nil, new(struct{}))
	if err == nil || !strings.Contains(err.Error(), "the lookup of "+dnstest.Name) {
		t.Fatal(err)
	}
}
