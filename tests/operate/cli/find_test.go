package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// orders returns lines for pub --key-separator: message n has the key order-(n mod keys).
func orders(n, keys int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "order-%d:%d %0100d\n", i%keys, i, 0)
	}
	return b.String()
}

// orderValues returns what find --format value prints for one key of orders.
func orderValues(n, keys, key int) string {
	var b strings.Builder
	for i := key; i < n; i += keys {
		fmt.Fprintf(&b, "%d %0100d\n", i, 0)
	}
	return b.String()
}

// awaitIndex waits until a search of topic t scans nothing. Every answer on the way must have all matches.
func awaitIndex(t *testing.T, c *client.Client, key string, matches int) {
	t.Helper()
	await.Until(t, "the index covers the topic", func() error {
		res, err := c.Find(t.Context(), "t", client.FindOptions{Key: []byte(key)})
		if err != nil || len(res.Messages) != matches || res.Continue != "" {
			t.Fatalf("found %d of %d messages, continuation %q: %v", len(res.Messages), matches, res.Continue, err)
		}
		if !res.Indexed || res.Scanned > 0 {
			return fmt.Errorf("indexed: %v, scanned: %d", res.Indexed, res.Scanned)
		}
		return nil
	})
}

func TestFind_GivesTheSameAnswerByScanIndexAndDamagedIndex(t *testing.T) {
	t.Parallel()
	const n, keys = 20_000, 1000
	dir := t.TempDir()
	d := startIn(t, dir)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "3")
	run(t, d, 0, orders(n, keys), "pub", "t", "--key-separator", ":", "--compression", "zstd")
	run(t, d, 0, "", "pub", "t", "with an id", "--id", "order-7", "--partition", "1")
	check := func(note string) {
		t.Helper()
		out, notes := runBoth(t, d, 0, "", "find", "t", "--key", "order-7", "--format", "value")
		wantOutput(t, out, orderValues(n, keys, 7))
		if (note == "") != (notes == "") || !strings.Contains(notes, note) {
			t.Errorf("standard error is %q, want %q", notes, note)
		}
		wantOutput(t, run(t, d, 0, "", "find", "t", "--id", "order-7", "--format", `%p %v\n`), "1 with an id\n")
	}
	check("has no index")

	run(t, d, 0, "", "topics", "update", "t", "--index")
	run(t, d, 0, "", "topics", "set", "t", "--retention", "7d") // keeps the index
	awaitIndex(t, site.Dial(t, d.ClientAddr), "order-7", n/keys)
	check("")
	if out := run(t, d, 0, "", "topics", "describe", "t"); !strings.Contains(out, "index\ttrue\n") {
		t.Errorf("describe prints %q", out)
	}

	if err := d.Stop(await.Limit); err != nil {
		t.Fatal(err)
	}
	indexFiles := func() []string {
		files, _ := filepath.Glob(filepath.Join(dir, "topics", "*", "*", "*.mqk")) // the pattern is valid
		return files
	}
	files := indexFiles()
	if out := run(t, d, 0, "", "dump", files[0]); len(files) != 3 || !strings.Contains(out, "key_run") {
		t.Fatalf("files %v, dump %q", files, out)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		clear(b[min(64, len(b)):])
		if errors.Join(err, os.WriteFile(file, b, 0o600)) != nil {
			t.Fatal("cannot damage", file)
		}
	}
	run(t, d, 1, "", "dump", files[0])
	d = startIn(t, dir)
	check("")
	awaitIndex(t, site.Dial(t, d.ClientAddr), "order-7", n/keys)
	var metrics bytes.Buffer
	if err := d.Fetch("/metrics", &metrics); err != nil || !strings.Contains(metrics.String(), `mortarmq_key_index_rebuilds_total{shard="0"} 3`) {
		t.Errorf("three rebuilds are not in the metrics: %v", err)
	}

	run(t, d, 0, "", "topics", "update", "t", "--index=false")
	check("has no index")
	await.Equal(t, "the index files are gone", 0, func() int { return len(indexFiles()) })
}

func TestFind_LimitsTimesAndContinuations(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "2", "--index")
	run(t, d, 0, "", "topics", "create", "other")
	c := site.Dial(t, d.ClientAddr)
	for _, partition := range []string{"0", "1"} {
		run(t, d, 0, orders(3000, 2), "pub", "t", "--key-separator", ":", "--partition", partition)
	}
	opts := client.FindOptions{Key: []byte("order-1"), Limit: 1100}
	var all []client.StoredMessage
	var token string
	for more := true; more; more = opts.Continue != "" {
		page, err := c.Find(t.Context(), "t", opts)
		if err != nil || len(page.Messages) > opts.Limit {
			t.Fatalf("%d messages: %v", len(page.Messages), err)
		}
		all, token, opts.Continue = append(all, page.Messages...), opts.Continue, page.Continue
	}
	for i, m := range all {
		if len(all) != 3000 || int(m.Partition) != i/1500 || int(m.Sequence) != i%1500*2+2 {
			t.Fatalf("result %d of %d is %d/%d", i, len(all), m.Partition, m.Sequence)
		}
	}
	for _, bad := range []client.FindOptions{{}, {Key: opts.Key, ID: "x"}, {ID: "x", Limit: -1}, {ID: "x", Continue: "?"}, {ID: "x", Continue: token}} {
		if _, err := c.Find(t.Context(), "other", bad); !errors.Is(err, client.ErrInvalidSearch) {
			t.Errorf("%+v: %v", bad, err)
		}
	}

	out, notes := runBoth(t, d, 0, "", "find", "t", "--key", "order-1", "--limit", "2", "--partition", "1", "--format", `%p %s\n`)
	wantOutput(t, out, "1 2\n1 4\n")
	if !strings.Contains(notes, "more match") {
		t.Errorf("standard error is %q", notes)
	}
	cut := all[1500].StoredAt // the second publisher started after the first had exited
	for flag, partition := range map[string]string{"--until": "0\n", "--since": "1\n"} {
		out := run(t, d, 0, "", "find", "t", "--key", "order-1", flag, cut.Format(time.RFC3339Nano), "--limit", "0", "--format", `%p\n`)
		wantOutput(t, out, strings.Repeat(partition, 1500))
	}
	wantOutput(t, run(t, d, 0, "", "find", "t", "--key", "absent"), "")
	wantError(t, d, 2, "either --key or --id", "find", "t")
	wantError(t, d, 2, "not before", "find", "t", "--key", "k", "--since", "1h", "--until", "2h")
	wantError(t, d, 4, "no topic", "find", "absent", "--key", "k")
	wantError(t, d, 4, "partition 2", "find", "t", "--key", "k", "--partition", "2")
}

// The messages decompress to more than one QUERY may examine, and each is larger than a response.
func TestFind_ContinuesPastTheLimitsOfOneQuery(t *testing.T) {
	t.Parallel()
	d := start(t)
	run(t, d, 0, "", "topics", "create", "t", "--partitions", "1")
	value := strings.Repeat("x", 2<<20)
	input := strings.Repeat("other:"+value+"\n", 34) + strings.Repeat("wanted:"+value+"\n", 2)
	run(t, d, 0, input, "pub", "t", "--key-separator", ":", "--compression", "zstd")
	c, opts := site.Dial(t, d.ClientAddr), client.FindOptions{Key: []byte("wanted"), MaxTime: time.Nanosecond}
	var pages []int
	for more := true; more; more = opts.Continue != "" {
		page, err := c.Find(t.Context(), "t", opts)
		if err != nil {
			t.Fatal(err)
		}
		pages, opts.Continue = append(pages, len(page.Messages)), page.Continue
	}
	if !slices.Equal(pages, []int{0, 1, 1}) {
		t.Errorf("the pages have %v messages", pages)
	}
}

func TestFind_WorksOnEveryNodeAndOnTheLastOneLeft(t *testing.T) {
	t.Parallel()
	const n, keys = 2000, 100
	c := site.Start(t, site.Options{Nodes: 3, Config: site.Config{"shards": 2}})
	all := &harness.Daemon{ClientAddr: c.Addrs(), AdminAddr: c.AdminAddrs()}
	run(t, all, 0, "", "topics", "create", "t", "--partitions", "3", "--index", "--timeout", "1m")
	run(t, all, 0, "", "groups", "create", "g", "--topic", "t", "--timeout", "1m")
	run(t, all, 0, orders(n, keys), "pub", "t", "--key-separator", ":", "--timeout", "1m")
	find := []string{"find", "t", "--key", "order-7", "--format", "value", "--timeout", "1m"}
	want := orderValues(n, keys, 7)
	wantOutput(t, run(t, all, 0, "", find...), want)
	await.Equal(t, "a follower knows of the last commit", want, func() string {
		out, notes := runBoth(t, all, 0, "", append(find, "--read-from", "follower")...)
		if !strings.HasPrefix(want, out) || !strings.Contains(notes, "newest messages may be missing") {
			t.Fatalf("a follower prints %q and %q", out, notes)
		}
		return out
	})

	kill := func(nodes ...int) []int {
		leader := c.Leader(nodes...)
		c.Node(leader).Kill()
		return slices.DeleteFunc(nodes, func(i int) bool { return i == leader })
	}
	left := kill(0, 1, 2)
	wantOutput(t, run(t, all, 0, "", "trace", "t", "0", "1", "--timeout", "1m"), "g\twaiting\t-\n")
	left = kill(left...)
	out, notes := runBoth(t, all, 0, "", find...)
	wantOutput(t, out, want)
	if !strings.Contains(notes, "newest messages may be missing") {
		t.Errorf("standard error is %q", notes)
	}
	awaitIndex(t, site.Dial(t, c.Nodes[left[0]].ClientAddr), "order-7", n/keys)
}
