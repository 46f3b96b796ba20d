package memory

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// peaks has the highest values of a broker's memory, in bytes. They need not be from the same moment.
type peaks struct {
	total, resident, socketReceive, socketSend int64
}

func (p peaks) String() string {
	return fmt.Sprintf("%d MiB (resident %d, socket receive %d, socket send %d)",
		p.total/mib, p.resident/mib, p.socketReceive/mib, p.socketSend/mib)
}

// A meter samples a node's resident memory and that of its sockets. Cgroup v2 charges both, but v1 only the former.
type meter struct {
	t    *testing.T
	node *site.Node

	mu      sync.Mutex
	highest peaks
}

// startMeter samples all lives of a running node until the test ends.
func startMeter(t *testing.T, node *site.Node) *meter {
	m := &meter{t: t, node: node}
	var sampling sync.WaitGroup
	t.Cleanup(sampling.Wait)
	sampling.Go(func() {
		for pause := time.Duration(0); ctxtime.Sleep(t.Context(), pause) == nil; {
			began := time.Now()
			m.sample()
			// Thousands of sockets take long to list.
			pause = min(50*time.Millisecond+10*time.Since(began), time.Second)
		}
	})
	return m
}

// sample measures once more, and returns the peaks so far.
func (m *meter) sample() peaks {
	receive, send := m.socketBytes()
	usage, _ := m.node.Daemon().Usage() // zero between two lives
	m.mu.Lock()
	defer m.mu.Unlock()
	m.highest = peaks{
		total:         max(m.highest.total, usage.PeakRSS, usage.RSS+receive+send),
		resident:      max(m.highest.resident, usage.PeakRSS),
		socketReceive: max(m.highest.socketReceive, receive),
		socketSend:    max(m.highest.socketSend, send),
	}
	return m.highest
}

// socketBytes adds up the sockets that the broker has open, and those of its ports that it has closed or not accepted.
func (m *meter) socketBytes() (receive, send int64) {
	n := m.node
	addrs := []string{n.ClientAddr, n.WebSocketAddr, n.KafkaAddr, n.AdminAddr, n.RocketMQAddr, n.PeerAddr}
	open := openFiles(n.Daemon().PID())
	sockets, err := listTCPSockets()
	if err != nil {
		m.t.Error(err)
	}
	for _, s := range sockets {
		if open[fmt.Sprintf("socket:[%d]", s.inode)] || slices.Contains(addrs, s.local.String()) {
			receive += s.receiveBytes
			send += s.sendBytes
		}
	}
	return receive, send
}

// openFiles returns the names of the files that a process has open, or none if it has ended.
func openFiles(pid int) map[string]bool {
	names := map[string]bool{}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, link := range links {
		if name, err := os.Readlink(link); err == nil {
			names[name] = true
		}
	}
	return names
}

// awaitPlateau waits until the peak has grown by less than 1 MiB in two seconds.
func (m *meter) awaitPlateau() {
	await.True(m.t, "the broker's memory stops growing", func() bool {
		before := m.sample().total
		time.Sleep(2 * time.Second)
		return m.sample().total < before+mib
	})
}
