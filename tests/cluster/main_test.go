package cluster

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// shortLease restores the broker's default lease and quorum timeout, for tests that wait for them to run out.
func shortLease(more site.Config) site.Config {
	config := site.Config{"lease_ms": nil, "quorum_timeout_ms": nil}
	maps.Copy(config, more)
	return config
}

// rig adds the steps that these tests share to a cluster.
type rig struct {
	*site.Fixture
	t *testing.T
}

func prepare(t *testing.T, o site.Options) *rig {
	t.Helper()
	o.Nodes = harness.ClusterSize
	return &rig{site.Prepare(t, o), t}
}

func start(t *testing.T, config site.Config) *rig {
	t.Helper()
	r := prepare(t, site.Options{Config: config})
	r.Start()
	return r
}

// do fails the test where f does not succeed in time.
func (r *rig) do(what string, f func(ctx context.Context) error) {
	r.t.Helper()
	if err := bounded(r.t.Context(), f); err != nil {
		r.t.Fatalf("%s: %v", what, err)
	}
}

// others returns the nodes that are not this one.
func others(node int) []int {
	return []int{(node + 1) % harness.ClusterSize, (node + 2) % harness.ClusterSize}
}

// client returns a client of all nodes.
func (r *rig) client() *client.Client {
	r.t.Helper()
	return r.dialWith(r.Addrs())
}

// declare creates a topic of one partition and returns its id.
func (r *rig) declare(c *client.Client, topic string) uint16 {
	r.t.Helper()
	var id uint16
	r.do("declare", func(ctx context.Context) error {
		t, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1})
		id = t.ID
		return err
	})
	return id
}

// publish has n messages of so many bytes acknowledged.
func (r *rig) publish(c *client.Client, topic, prefix string, n, bytes int) {
	r.t.Helper()
	r.do("publish", func(ctx context.Context) error {
		p, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
		if err != nil {
			return err
		}
		futures := make([]*client.Future, n)
		random := rand.NewChaCha8([32]byte{1})
		for i := range futures {
			value := make([]byte, bytes)
			_, _ = random.Read(value) // what doesn't compress; never fails
			copy(value, fmt.Sprintf("%s-%d", prefix, i))
			futures[i] = p.SendAsync(ctx, client.Record{Value: value})
		}
		for _, f := range futures {
			if _, err := f.Wait(ctx); err != nil {
				return err
			}
		}
		return p.Close(ctx)
	})
}

// conn returns a raw connection to a node.
func (r *rig) conn(i int) *harness.Conn {
	r.t.Helper()
	c, err := harness.Dial(r.Nodes[i].ClientAddr, "")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return c
}

// answer publishes on a raw connection and returns the code of the answer, 0 for OK.
func answer(c *harness.Conn, topic uint16, value string) (protocol.ErrorCode, error) {
	_, err := c.Publish(&protocol.Pub{TopicID: topic, Value: []byte(value)})
	if code, ok := protocol.CodeOf(err); ok {
		return code, nil
	}
	return 0, err
}

// number is the value of a line of /metrics.
func number(t *testing.T, line string) float64 {
	t.Helper()
	fields := strings.Fields(line)
	n, err := strconv.ParseFloat(fields[len(fields)-1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
