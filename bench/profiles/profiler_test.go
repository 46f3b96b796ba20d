package profiles

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestReadStacks_FoldsStacks(t *testing.T) {
	p := &profile.Profile{SampleType: []*profile.ValueType{{Type: "samples"}, {Type: "cpu"}}}
	at := func(names ...string) *profile.Location {
		loc := &profile.Location{ID: uint64(len(p.Location) + 1)}
		for _, name := range names {
			f := &profile.Function{ID: uint64(len(p.Function) + 1), Name: name}
			p.Function, loc.Line = append(p.Function, f), append(loc.Line, profile.Line{Function: f})
		}
		p.Location = append(p.Location, loc)
		return loc
	}
	const loop = "engine.(*shard).loop"
	p.Sample = []*profile.Sample{
		{Value: []int64{1, 30e6}, Location: []*profile.Location{at("runtime.futex"), at("runtime.futexwakeup"), at(loop)}},
		{Value: []int64{1, 1e9}, Location: []*profile.Location{at("protocol.Decode", loop)}}, // inlined
		{Value: []int64{1, 500e3}, Location: []*profile.Location{at(), at(loop)}},            // no symbol
		{Value: []int64{1, 7}},
	}
	var data bytes.Buffer
	if err := p.Write(&data); err != nil {
		t.Fatal(err)
	}
	stacks, err := readStacks(data.Bytes(), "cpu")
	if err != nil || len(stacks) != 3 {
		t.Fatalf("%+v, %v", stacks, err)
	}
	if s := stacks[0]; s.value != 30e6 || !slices.Equal(s.frames,
		[]string{"engine.(*shard).loop", "runtime.futexwakeup", "runtime.futex"}) {
		t.Errorf("got %+v", s)
	}
	if s := stacks[1]; s.value != 1e9 || s.frames[1] != "protocol.Decode" {
		t.Errorf("got %+v", s)
	}
	var b bytes.Buffer
	writeTop(&b, "cpu", stacks)
	for _, want := range []string{"### cpu: 1.031s", "| protocol.Decode | 97.0 % | engine.(*shard).loop | 100.0 % |"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("%q is missing in\n%s", want, b.String())
		}
	}
	if _, err := readStacks([]byte("what is this"), "cpu"); err == nil {
		t.Error("nonsense was accepted")
	}
}

func TestReadStacks_ReadsTheRuntimesProfiles(t *testing.T) {
	for _, kind := range []string{"allocs", "heap", "block", "mutex"} {
		var data bytes.Buffer
		if err := pprof.Lookup(kind).WriteTo(&data, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := readStacks(data.Bytes(), sampleTypes[kind]); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

// TestProfiler_TakesEveryKindAndKnowsWhatCameTooLate holds the CPU profile back until the load has ended.
func TestProfiler_TakesEveryKindAndKnowsWhatCameTooLate(t *testing.T) {
	for _, short := range []bool{false, true} {
		hold, holding, served := make(chan struct{}), make(chan struct{}), make(chan struct{})
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/debug/pprof/profile" {
				close(holding)
				<-hold
			}
			_, _ = w.Write([]byte("profile"))
			if r.URL.Path == "/metrics" { // the last one
				close(served)
			}
		}))
		p := startProfiles(&harness.Daemon{AdminAddr: srv.Listener.Addr().String()}, t.TempDir()+"/case", time.Second)
		<-holding
		stopped := make(chan struct{})
		var list profiles
		var err error
		if short {
			go func() {
				list, err = p.stop()
				close(stopped)
			}()
			await.True(t, "the load has ended", p.loadEnded)
			close(hold)
		} else {
			close(hold)
			<-served
			list, err = p.stop()
			close(stopped)
		}
		<-stopped
		srv.Close()
		slices.Sort(list.kinds)
		slices.Sort(list.missed)
		kinds, missed := []string{"allocs", "block", "cpu", "goroutine", "heap", "metrics", "mutex", "trace"}, []string(nil)
		if short {
			kinds, missed = []string{"allocs", "cpu", "goroutine", "heap", "metrics"}, []string{"block", "mutex", "trace"}
		}
		if err != nil || !slices.Equal(list.kinds, kinds) || !slices.Equal(list.missed, missed) {
			t.Errorf("short load %v: took %v, missed %v, %v", short, list.kinds, list.missed, err)
		}
		for _, k := range list.kinds {
			if text, err := os.ReadFile(list.path(k)); err != nil || string(text) != "profile" {
				t.Errorf("%s: %q, %v", k, text, err)
			}
		}
	}
}
