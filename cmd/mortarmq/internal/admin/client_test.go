package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Without a leader --timeout is how long that is waited for, also where a node hangs, and the end says why.
func TestStats_GivesUpInTime(t *testing.T) {
	mute, release := fixture.MuteServer(t)
	defer release()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "node 1 does not lead, and knows no leader at the moment", http.StatusMisdirectedRequest)
	}))
	defer s.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, nodes := range []string{s.URL + "," + s.URL, mute + "," + s.URL, s.URL + "," + mute} {
		wg.Go(func() {
			inv := &invocation.Invocation{Admin: nodes, Timeout: 3 * time.Second}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := New(inv).Stats(ctx, "orders", "")
			if err == nil || !strings.Contains(err.Error(), "no leader is known") || ctx.Err() != nil {
				t.Errorf("%s: %v", nodes, err)
			}
		})
	}
}

// A leader that is cut off from the others doesn't know that another one leads. What it knows counts where nobody else answers.
func TestAdmin_PrefersALeaderWithAMajority(t *testing.T) {
	leader := func(id int, majority string) *httptest.Server {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(majorityHeader, majority)
			if id == 0 {
				http.Error(w, "it is new", http.StatusNotFound)
				return
			}
			_, _ = fmt.Fprintf(w, `{"leader_id":%d}`, id)
		}))
		t.Cleanup(s.Close)
		return s
	}
	type leaderRow struct {
		LeaderID int `json:"leader_id"`
	}
	old, now, lacks := leader(1, "lost"), leader(2, ""), leader(0, "lost")
	mute, release := fixture.MuteServer(t)
	defer release()
	for nodes, want := range map[string]int{
		old.URL + "," + now.URL: 2, now.URL + "," + old.URL: 2, old.URL: 1, old.URL + "," + mute: 1, old.URL + "," + harness.LastingAddr(): 1,
		lacks.URL + "," + now.URL: 2,
	} {
		var said bytes.Buffer
		inv := &invocation.Invocation{Admin: nodes, Timeout: 10 * time.Second, Stderr: &said}
		var row leaderRow
		if _, err := New(inv).FetchNewest(t.Context(), "/leader", nil, &row); err != nil || row.LeaderID != want {
			t.Errorf("%s: node %d leads, %v; want %d", nodes, row.LeaderID, err, want)
		}
		if warned := strings.Contains(said.String(), "may be stale"); warned != (want == 1) {
			t.Errorf("%s: node %d is said to lead with %q", nodes, want, said.String())
		}
	}
	// What it doesn't know may exist.
	inv := &invocation.Invocation{Admin: lacks.URL, Timeout: 10 * time.Second}
	if err := New(inv).Fetch(t.Context(), "/leader", nil, new(leaderRow)); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), "may be stale") {
		t.Errorf("a node without a majority doesn't know it: %v", err)
	}
}

// What only the leader knows is asked for again while there is none.
func TestStats_WaitsForAnElection(t *testing.T) {
	var asked atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) <= 4 {
			http.Error(w, "node 1 does not lead, and knows no leader at the moment", http.StatusMisdirectedRequest)
			return
		}
		_, _ = io.WriteString(w, `{"topics":[{"name":"orders"}],"groups":[]}`)
	}))
	defer s.Close()
	inv := &invocation.Invocation{Admin: s.URL + "," + s.URL, Timeout: 10 * time.Second}
	if got, err := New(inv).Stats(t.Context(), "orders", ""); err != nil || len(got.Topics) != 1 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestStats_SettledIsWhatAGroupHasDone(t *testing.T) {
	var p stat.GroupPartition
	if err := json.Unmarshal([]byte(`{"last_seq":9,"unsettled":[{"first":2,"last":3},{"first":6,"last":6},{"first":8,"last":8}]}`), &p); err != nil {
		t.Fatal(err)
	}
	for seq := uint64(1); seq <= 10; seq++ {
		if want := seq == 1 || seq == 4 || seq == 5 || seq == 7 || seq == 9; Settled(&p, seq) != want { // 10 came later
			t.Errorf("message %d counts as settled: %t", seq, !want)
		}
	}
}

// All nodes are asked in half of the time that there is, however little that is.
func TestAdmin_AsksAllInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
		defer cancel()
		if d := hedgeFor(ctx, 3); d <= 0 || d > 100*time.Millisecond {
			t.Errorf("with 600 ms for three nodes the next one is asked after %v", d)
		}
		if d := hedgeFor(t.Context(), 3); d != hedgeAfter {
			t.Errorf("without a limit the next one is asked after %v", d)
		}
	})
}
