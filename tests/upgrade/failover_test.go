package upgrade

import (
	"fmt"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

// failoverSlack covers a busy machine, and the time between two of a released client's searches for a leader. A client
// that is left with its timeout for a dead connection, 15 s in Go and 30 s in JavaScript, exceeds it.
var failoverSlack = map[clientapp.Language]time.Duration{
	clientapp.Go: 5 * time.Second, clientapp.JavaScript: 10 * time.Second,
}

// A pair is a producer and a consumer of one version and language.
type pair struct {
	clients            *version
	language           clientapp.Language
	producer, consumer *clientapp.App
	stream             *clientapp.Stream
	startedAt          time.Time
}

// Both clusters lose their leaders at the same time, so a busy machine slows the released pairs too.
func TestFailover_MixedVersionsAreAsFastAsTheRelease(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		kits := map[*version]*clientapp.Kit{}
		for _, v := range []*version{release, current} {
			var err error
			kits[v], err = clientapp.Build(t.Context(), v.source, t.TempDir())
			check(t, err)
		}
		for name, signal := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "frozen": syscall.SIGSTOP} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				checkMixedFailover(t, release, kits, signal)
			})
		}
	})
}

func checkMixedFailover(t *testing.T, release *version, kits map[*version]*clientapp.Kit, signal syscall.Signal) {
	released, newer := release.prepare(t, threeNodes), release.prepare(t, threeNodes)
	for i := range released.Nodes {
		released.launch(i, release)
		newer.launch(i, current)
	}
	released.awaitHealthy()
	newer.awaitHealthy()
	controls := released.startPairs(release, kits[release])
	mixed := slices.Concat(released.startPairs(current, kits[current]), newer.startPairs(release, kits[release]))

	leaders := map[*deployment]int{released: released.leader(), newer: newer.leader()}
	for d, leader := range leaders {
		defer d.Kill(leader) // the fixture's last checks would wait for a frozen node
		if signal == syscall.SIGKILL {
			d.Kill(leader)
		} else {
			check(t, d.Node(leader).Signal(signal))
			// On a busy machine, the leader could otherwise still serve the next message.
			_, err := syscall.Wait4(d.Node(leader).PID(), new(syscall.WaitStatus), syscall.WUNTRACED, nil)
			check(t, err)
		}
	}
	for _, p := range slices.Concat(controls, mixed) {
		check(t, p.stream.Send())
	}
	alone := map[clientapp.Language]time.Duration{}
	for _, p := range controls {
		alone[p.language] = p.finish(t)
	}
	for _, p := range mixed {
		wait := p.finish(t)
		if control, ok := alone[p.language]; ok && wait > control+failoverSlack[p.language] {
			t.Errorf("the %s client of %s waited %v with the other version's nodes, and the release alone %v",
				p.language, p.clients.name, wait, control)
		}
	}
}

// startPairs starts a pair for each of a version's clients, and waits until a message has passed through each.
func (d *deployment) startPairs(v *version, kit *clientapp.Kit) (pairs []*pair) {
	d.t.Helper()
	addrs := map[clientapp.Language][]string{}
	for _, id := range d.leaderLast() { // a released JavaScript client loses seconds at a frozen node that comes first
		addrs[clientapp.Go] = append(addrs[clientapp.Go], d.Nodes[id].ClientAddr)
		addrs[clientapp.JavaScript] = append(addrs[clientapp.JavaScript], d.Nodes[id].WebSocketAddr)
	}
	if _, err := exec.LookPath("node"); err != nil {
		delete(addrs, clientapp.JavaScript)
	}
	for language := range addrs {
		spec := clientapp.Spec{Addrs: addrs[language], Topic: fmt.Sprint(language, "-", v.name), Group: "g"}
		_, err := d.dial().Declare(bounded(d.t), spec.Topic, client.DeclareOptions{Partitions: 1})
		check(d.t, err)
		start := func(role clientapp.Role) *clientapp.App {
			spec.Role = role
			app, err := kit.Start(language, spec)
			check(d.t, err)
			d.t.Cleanup(app.Kill)
			return app
		}
		p := &pair{clients: v, language: language}
		p.producer, p.consumer = start(clientapp.Producer), start(clientapp.Consumer)
		p.stream = clientapp.NewStream(p.producer.Send, 0)
		check(d.t, p.stream.Send())
		_, err = p.stream.Await(bounded(d.t), p.consumer, time.Time{})
		check(d.t, err)
		p.startedAt = time.Now()
		pairs = append(pairs, p)
	}
	return pairs
}

// finish returns the longest wait since the pair has started, and checks that nothing was lost or stored twice.
func (p *pair) finish(t *testing.T) time.Duration {
	t.Helper()
	wait, err := p.stream.Await(bounded(t), p.consumer, p.startedAt)
	check(t, err)
	check(t, p.stream.Send())
	check(t, p.producer.Finish(bounded(t)))
	_, err = p.stream.Await(bounded(t), p.consumer, p.startedAt)
	check(t, err)
	t.Logf("the %s client of %s waited %v", p.language, p.clients.name, wait)
	return wait
}
