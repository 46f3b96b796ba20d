package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// resource returns an attribute of the log record in which a broker divides its resources.
func resource(t *testing.T, d *harness.Daemon, name string) int {
	t.Helper()
	attribute := regexp.MustCompile(`event=broker\.resources.* ` + name + `=(\d+)`)
	await.True(t, "the log reports "+name, func() bool { return attribute.MatchString(d.Log()) })
	return int(number(t, attribute.FindStringSubmatch(d.Log())[1]))
}

// hostCores lets a broker choose GOMAXPROCS, whatever the test's environment says.
var hostCores = []string{"GOMAXPROCS="}

func TestResources_FollowTheShardsOnDisk(t *testing.T) {
	t.Parallel()
	one := site.Start(t, site.Options{Env: hostCores, Config: site.Config{"shards": 1}}).Broker()
	s := site.Start(t, site.Options{Env: hostCores, Config: site.Config{"shards": 4}})
	delete(s.Nodes[0].Config, "shards")
	s.Restart()
	four := s.Broker()
	if got, want := resource(t, four, "gomaxprocs"), resource(t, one, "gomaxprocs")+9; got != want {
		t.Errorf("GOMAXPROCS is %d, want %d: three more for each further shard", got, want)
	}
	if resource(t, four, "max_connections") >= resource(t, one, "max_connections") {
		t.Error("no descriptors are reserved for the further shards")
	}
}

func TestResources_ANewNodeFollowsTheShardsOfItsCluster(t *testing.T) {
	t.Parallel()
	r := start(t, site.Config{"shards": 2})
	node := others(r.Leader())[0]
	want := resource(t, r.Node(node), "gomaxprocs")
	r.Kill(node)
	if err := os.RemoveAll(r.Nodes[node].DataDir); err != nil {
		t.Fatal(err)
	}
	r.Nodes[node].Config["shards"] = 0
	r.Launch(node)
	if shards, procs := resource(t, r.Node(node), "shards"), resource(t, r.Node(node), "gomaxprocs"); shards != 2 || procs != want {
		t.Errorf("%d shards and GOMAXPROCS %d, want 2 and %d", shards, procs, want)
	}
}

func TestResources_SegmentFilesLeaveClientsTheirDescriptors(t *testing.T) {
	t.Parallel()
	const limit, partitions = 384, 300
	limited := fixture.Script(t, fmt.Sprintf(`ulimit -n %d && exec '%s' "$@"`, limit, site.Mortard()))
	d := site.Start(t, site.Options{Mortard: limited, Env: hostCores, Config: site.Config{"event_loops": 1}}).Broker()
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
	await.Equal(t, "every partition has a segment", partitions, func() int {
		files, _ := filepath.Glob(filepath.Join(d.DataDir, "topics", "*", "*", "*.mqs"))
		return len(files)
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
