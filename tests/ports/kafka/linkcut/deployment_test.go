//go:build interop

package linkcut

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// deployment is a cluster whose nodes reach each other through proxies, and its apps, which reach all nodes directly.
type deployment struct {
	*site.Fixture
	t *testing.T
	// peerLinks carries replication, and relayLinks the connections to other nodes' client ports.
	peerLinks, relayLinks *cluster.Network

	feed     *app // publishes to inputTopic
	apps     []*app
	programs map[*library]*program
	clients  sync.WaitGroup
}

func startDeployment(t *testing.T, config site.Config) *deployment {
	d := &deployment{
		t: t, peerLinks: cluster.NewNetwork(), relayLinks: cluster.NewNetwork(), programs: map[*library]*program{},
	}
	t.Cleanup(func() { check(t, errors.Join(d.peerLinks.Close(), d.relayLinks.Close())) })
	d.Fixture = site.Prepare(t, site.Options{
		Nodes: 3, Kafka: true, WebSocket: true, RocketMQ: true, Via: d.peerLinks.Via, Config: config,
	})
	for from, n := range d.Nodes {
		n.Config["shards"] = 2
		for to, peer := range n.Config["peers"].([]map[string]any) {
			if to != from {
				peer["client_addr"] = d.relayLinks.Via(from, to, d.Nodes[to].ClientAddr)
			}
		}
	}
	d.Start().AwaitFeatures()
	t.Cleanup(d.clients.Wait)
	admin := site.Dial(t, d.Addrs())
	for _, topic := range []string{inputTopic, outputTopic} {
		_, err := admin.Declare(site.Context(t), topic, client.DeclareOptions{Partitions: 1})
		check(t, err)
	}
	d.feed = &app{name: "feed", addrs: strings.Split(d.Addrs(), ",")}
	d.clients.Go(func() {
		d.feed.keepTrying(t.Context(), func(ctx context.Context, a *app) error { return produceGoTo(ctx, a, inputTopic) })
	})
	return d
}

// startApps starts three apps of each library. Each has all addresses, beginning with another node's.
func (d *deployment) startApps(libraries []*library, label string) {
	for _, l := range libraries {
		for first := range d.Nodes {
			a := &app{name: fmt.Sprintf("%s-%s-%d", l.name, label, first), library: l}
			for i := range d.Nodes {
				a.addrs = append(a.addrs, l.addr(d.Nodes[(first+i)%len(d.Nodes)]))
			}
			d.apps = append(d.apps, a)
			l.start(d, a)
		}
	}
}

// awaitProgress waits until every producer and every group has handled a value that was created after mark.
func (d *deployment) awaitProgress(mark time.Time) {
	d.t.Helper()
	await.Until(d.t, "all clients make progress", func() (err error) {
		for _, a := range d.apps {
			_, produces := a.acked.resumedAfter(mark)
			_, consumes := a.received.resumedAfter(mark)
			if !produces || !consumes {
				err = errors.Join(err, fmt.Errorf("%s: produces %v, consumes %v, last errors %q and %q",
					a.name, produces, consumes, a.failedSends.last(), a.failedCalls.last()))
			}
		}
		return err
	})
}

// logWaits logs how long after mark each client resumed.
func (d *deployment) logWaits(libraries []*library, mark time.Time) {
	var table strings.Builder
	for _, l := range libraries {
		fmt.Fprintf(&table, "\n%-16s", l.name)
		for _, a := range d.apps {
			if a.library == l {
				producer, _ := a.acked.resumedAfter(mark)
				group, _ := a.received.resumedAfter(mark)
				fmt.Fprintf(&table, " %5.1f/%-5.1f", producer.Seconds(), group.Seconds())
			}
		}
	}
	d.t.Logf("seconds until the producer/group resumed; running apps by first node, then new ones:%s", &table)
}

// checkStored requires that the leader has every value that a producer was told is stored.
func (d *deployment) checkStored() {
	missing := map[string]bool{}
	for _, a := range d.apps {
		for _, e := range a.acked.all() {
			missing[e.text] = true
		}
	}
	ctx := site.Context(d.t)
	reader, err := site.Dial(d.t, d.Addrs()).NewReader(ctx, outputTopic, client.ReaderOptions{StopAtEnd: true})
	check(d.t, err)
	defer reader.Close()
	for {
		m, err := reader.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		check(d.t, err)
		delete(missing, string(m.Value))
	}
	if len(missing) > 0 {
		d.t.Errorf("acknowledged, but lost: %v", missing)
	}
}

// awaitDelivered waits until each group has every acknowledged input, from the first one that it received.
func (d *deployment) awaitDelivered() {
	inputs := d.feed.acked.all()
	for _, a := range d.apps {
		first := createdAt(a.received.all()[0].text)
		for _, input := range inputs {
			if createdAt(input.text).After(first) {
				await.True(d.t, a.name+" receives "+input.text, func() bool { return a.received.has(input.text) })
			}
		}
	}
}
