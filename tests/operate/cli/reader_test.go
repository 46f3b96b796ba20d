package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func openReader(t *testing.T, addr string, opts client.ReaderOptions) *client.Reader {
	t.Helper()
	c, err := client.Dial(t.Context(), addr, client.WithLogger(slog.New(slog.DiscardHandler)), client.WithBackoff(time.Millisecond, time.Second))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	r, err := c.NewReader(t.Context(), "t", opts)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func wantNext(t *testing.T, r *client.Reader, value string, wantErr error) client.StoredMessage {
	t.Helper()
	m, err := r.Next(t.Context())
	if string(m.Value) != value || !errors.Is(err, wantErr) {
		t.Fatalf("Next = %q, %v; want %q, %v", m.Value, err, value, wantErr)
	}
	return m
}

func numberedLines(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "%d\n", i+1)
	}
	return b.String()
}

func TestReader_StartsAndEndsWhereItIsTold(t *testing.T) {
	t.Parallel()
	d := startQueue(t, numberedLines(1000))
	inside := openReader(t, d.ClientAddr, client.ReaderOptions{From: client.AtSequence(999), StopAtEnd: true})
	latest := openReader(t, d.ClientAddr, client.ReaderOptions{From: client.Latest()})
	brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := latest.Next(brief); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	run(t, d, 0, "", "pub", "t", "new", "--delay", "10m")
	wantNext(t, inside, "999", nil)
	wantNext(t, inside, "1000", nil)
	wantNext(t, inside, "", io.EOF)
	m := wantNext(t, latest, "new", nil)
	if m.Delay != 10*time.Minute || m.Sequence != 1001 {
		t.Errorf("%+v", m)
	}
	wantNext(t, openReader(t, d.ClientAddr, client.ReaderOptions{From: client.AtTime(m.StoredAt)}), "new", nil)
	go latest.Close()
	wantNext(t, latest, "", client.ErrClosed)
}

// The topic has more partitions than a Reader fetches at once.
func TestReader_CutConnectionsCauseNoGapsOrRepeats(t *testing.T) {
	t.Parallel()
	const n = 20_000
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "260")
	run(t, d, 0, strings.ReplaceAll(numberedLines(n), "\n", ":value\n"), "pub", "t", "--key-separator", ":", "--compression", "snappy")
	r := openReader(t, lossy(t, d.ClientAddr, 8, 30_011), client.ReaderOptions{StopAtEnd: true})
	last, keys := map[uint16]uint64{}, map[string]bool{}
	for range n {
		m := wantNext(t, r, "value", nil)
		if last[m.Partition]++; m.Sequence != last[m.Partition] || keys[string(m.Key)] {
			t.Fatalf("%+v, want sequence %d and a new key", m, last[m.Partition])
		}
		keys[string(m.Key)] = true
	}
	wantNext(t, r, "", io.EOF)
}

func TestCLI_ReadsFromAFollowerAndFromTheLastNode(t *testing.T) {
	t.Parallel()
	c := site.Start(t, site.Options{Nodes: 3})
	cli := func(want int, args ...string) (stdout, stderr string) {
		t.Helper()
		return runBoth(t, &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}, want, "", append(args, "--timeout", "1m")...)
	}
	wantFound := func(args ...string) {
		t.Helper()
		if got, _ := cli(0, append([]string{"find", "t", "--key", "k"}, args...)...); !strings.Contains(got, "one") || !strings.Contains(got, "two") {
			t.Errorf("find %v printed %q", args, got)
		}
	}
	cli(0, "topics", "create", "t", "--partitions", "1", "--index")
	cli(0, "groups", "create", "g", "--topic", "t")
	cli(0, "pub", "t", "one", "two", "--key", "k")
	got, _ := cli(0, "sub", "t", "--read-from", "follower", "--exit-empty")
	wantOutput(t, got, "one\ntwo\n")
	for i := range harness.ClusterSize {
		await.Equal(t, "the node has the messages", 2, func() uint64 { n, _ := c.Node(i).Stored("t"); return n })
	}
	wantFound("--read-from", "follower")
	cli(2, "sub", "t", "--read-from", "nearest")
	cli(2, "sub", "t", "--continue-without-leader")

	leader := c.Leader()
	c.Node(leader).Kill()
	c.Node((leader + 1) % harness.ClusterSize).Kill()
	got, warnings := cli(0, "sub", "t", "--exit-empty")
	wantOutput(t, got, "one\ntwo\n")
	if !strings.Contains(warnings, "may lack the newest messages") {
		t.Errorf("sub did not warn: %s", warnings)
	}
	wantFound()
	got, _ = cli(3, "sub", "t", "--group", "g", "--continue-without-leader", "--count", "2") // the ACKs are not confirmed
	wantOutput(t, got, "one\ntwo\n")
}

func TestReader_FollowsAFailover(t *testing.T) {
	t.Parallel()
	c := site.Start(t, site.Options{Nodes: 3})
	all := &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}
	run(t, all, 0, "", "topics", "create", "t", "--partitions", "3", "--timeout", "1m")
	r := openReader(t, c.Addrs(), client.ReaderOptions{})
	run(t, all, 0, "", "pub", "t", "before", "--partition", "2", "--timeout", "1m")
	wantNext(t, r, "before", nil)
	leader := c.Leader()
	c.Node(leader).Kill()
	run(t, all, 0, "", "pub", "t", "after", "--partition", "2", "--timeout", "1m")
	wantNext(t, r, "after", nil)
}
