package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// resource returns an attribute of the log record in which a broker divides its resources.
func resource(t *testing.T, d *harness.Daemon, name string) int {
	t.Helper()
	attribute := regexp.MustCompile(`event=broker\.resources.* ` + name + `=(\d+)`)
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if m := attribute.FindStringSubmatch(d.Log()); m != nil {
			return int(number(t, m[1]))
		}
	}
	t.Fatalf("the log does not report %s:\n%s", name, d.Log())
	return 0
}

func standalone(t *testing.T, binary, dir string, config map[string]any) *harness.Daemon {
	t.Helper()
	d, err := harness.Start(t.Context(), harness.Options{Binary: binary, DataDir: filepath.Join(dir, "data"), Config: config, Env: []string{"GOMAXPROCS="}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Kill)
	return d
}

func TestResources_FollowTheShardsOnDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	one := standalone(t, mortard, t.TempDir(), with(map[string]any{"shards": 1}))
	standalone(t, mortard, dir, with(map[string]any{"shards": 4})).Kill()
	four := standalone(t, mortard, dir, small)
	if got, want := resource(t, four, "gomaxprocs"), resource(t, one, "gomaxprocs")+9; got != want {
		t.Errorf("GOMAXPROCS is %d, want %d: three more for each further shard", got, want)
	}
	if resource(t, four, "max_connections") >= resource(t, one, "max_connections") {
		t.Error("no descriptors are reserved for the further shards")
	}
}

func TestResources_ANewNodeFollowsTheShardsOfItsCluster(t *testing.T) {
	t.Parallel()
	config := with(map[string]any{"shards": 2})
	r := start(t, harness.ClusterOptions{Config: config})
	node := others(r.leader())[0]
	want := resource(t, r.Node(node), "gomaxprocs")
	r.Node(node).Kill()
	if err := os.RemoveAll(r.DataDir(node)); err != nil {
		t.Fatal(err)
	}
	config["shards"] = 0
	r.launch(node)
	if shards, procs := resource(t, r.Node(node), "shards"), resource(t, r.Node(node), "gomaxprocs"); shards != 2 || procs != want {
		t.Errorf("%d shards and GOMAXPROCS %d, want 2 and %d", shards, procs, want)
	}
}

func TestResources_SegmentFilesLeaveClientsTheirDescriptors(t *testing.T) {
	const limit, partitions = 384, 300
	dir := t.TempDir()
	limited := filepath.Join(dir, "mortard")
	if err := os.WriteFile(limited, fmt.Appendf(nil, "#!/bin/sh\nulimit -n %d && exec '%s' \"$@\"\n", limit, mortard), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Parallel() // not before: a concurrent fork would keep the script open for writing
	d := standalone(t, limited, dir, with(map[string]any{"event_loops": 1}))
	allowed := resource(t, d, "max_connections")
	r := &rig{t: t}
	var topic uint16
	r.do("declare", func(ctx context.Context) error {
		c, err := client.Dial(ctx, d.ClientAddr)
		if err != nil {
			return err
		}
		defer c.Close()
		declared, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: partitions})
		topic = declared.ID
		return err
	})
	producer, err := harness.Dial(d.ClientAddr, "")
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	for p := range uint16(partitions) {
		if _, err := producer.Publish(&protocol.Pub{TopicID: topic, Partition: p, Value: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	r.do("segment writeback", func(ctx context.Context) error {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			if files, _ := filepath.Glob(filepath.Join(d.DataDir, "topics", "*", "*", "*.mqs")); len(files) >= partitions {
				return nil
			}
		}
		return ctx.Err()
	})
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", d.PID()))
	if err != nil || len(open)+allowed > limit {
		t.Fatalf("%d of %d descriptors are in use, but %d are promised to clients (%v)", len(open), limit, allowed, err)
	}
	for connected := 1; connected < limit; connected++ {
		c, err := harness.Dial(d.ClientAddr, "")
		if err != nil {
			if connected < allowed || !errors.Is(err, protocol.CodeBackpressure) {
				t.Errorf("with %d of %d connections open: %v", connected, allowed, err)
			}
			return
		}
		defer c.Close()
	}
	t.Error("no connection was refused")
}
