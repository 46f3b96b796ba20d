package broker

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// reloadEvery is how often a cluster node reads its configuration file. It cannot wait for SIGHUP, which stops the
// broker.
const reloadEvery = time.Second

// peersWatcher applies changes to the addresses in the configuration file's peers. It compares contents, not
// modification times, which also catches the swapped symbolic link of a Kubernetes ConfigMap.
type peersWatcher struct {
	b       *broker
	path    string
	started config.Config // what the file alone said at the start
	text    []byte        // last read
	failure string        // last logged
}

// watchPeers runs until ctx ends. It returns at once unless peers came from a file that can be read again.
func (b *broker) watchPeers(ctx context.Context, inv *config.Invocation) {
	if info, err := os.Stat(inv.File); b.node == nil || inv.PeersOverridden || err != nil || !info.Mode().IsRegular() {
		return
	}
	w := peersWatcher{b: b, path: inv.File, started: config.Default(), text: inv.Text}
	_ = w.started.ParseFile(inv.Text) // the broker has started with it
	tick := time.NewTicker(reloadEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.poll()
		}
	}
}

func (w *peersWatcher) poll() {
	text, err := textio.ReadFile(w.path)
	if err == nil && bytes.Equal(text, w.text) {
		return
	}
	w.text = text
	if err == nil {
		err = w.reload(text)
	}
	switch {
	case err == nil:
		w.failure = ""
	case err.Error() != w.failure:
		w.failure = err.Error()
		w.b.log.Error("configuration reload failed; keeping the previous peers", logevent.ConfigReloadFailed.Attr(),
			"file", w.path, "error", err)
	}
}

func (w *peersWatcher) reload(text []byte) error {
	file := config.Default()
	if err := file.ParseFile(text); err != nil {
		return err
	}
	next, err := w.b.config.WithPeers(file.Peers)
	if err != nil {
		return err
	}
	before := w.b.source.currentPeers()
	if err := w.b.setPeers(next); err != nil {
		return err
	}
	for _, p := range next.Peers {
		if !slices.Contains(before, p) {
			w.b.log.Info("peer addresses reloaded", logevent.PeersReloaded.Attr(), "peer", p.NodeID, "addr", p.Addr,
				"client_addr", p.ClientAddr, "kafka_addr", p.KafkaAddr, "kafka_external_addr", p.KafkaExternalAddr)
		}
	}
	pending := slices.DeleteFunc(file.ChangedKeys(&w.started), func(key string) bool { return key == "peers" })
	if len(pending) > 0 {
		w.b.log.Info("changed settings apply at the next restart", logevent.ConfigNeedsRestart.Attr(),
			"keys", strings.Join(pending, ","))
	}
	return nil
}

// setPeers passes the addresses in c to everything that dials or advertises them.
func (b *broker) setPeers(c *config.Config) error {
	if err := b.node.transport.SetAddrs(c.Others(), c.ClientAddrs()); err != nil {
		return err
	}
	b.node.SetClientAddrs(c.NodeInfos())
	b.source.peers.Store(&c.Peers)
	if srv := b.source.kafka.Load(); srv != nil {
		return srv.SetNodes(kafkaNodes(c))
	}
	return nil
}
