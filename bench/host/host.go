// Package host starts the brokers of the benchmark, with their disks and links, and reads what they have used.
package host

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/host/delayline"
	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/host/stalldisk"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// JVM is a running Java broker.
type JVM interface {
	Brokers() []int
	Alive() context.Context
	Signal(syscall.Signal)
	CompileTime() time.Duration
	Kill()
}

// Key identifies a host.
type Key struct {
	Broker *Broker
	Nodes  int
	// PeerRoundTrip is added between the nodes of mortard.
	PeerRoundTrip time.Duration
	// Faults prepares the nodes for faults.
	Faults bool
	// Links is set for the hosts of the rows that compare links.
	Links LinkKind
}

// String names the host's directory and its log.
func (k Key) String() string {
	if k.Faults {
		return k.Broker.Name + "-faults"
	}
	if k.Links != "" {
		return k.Broker.Name + "-links-" + string(k.Links)
	}
	if k.PeerRoundTrip > 0 {
		return fmt.Sprint(k.Broker.Name, "-", k.Nodes, "-", k.PeerRoundTrip)
	}
	return fmt.Sprint(k.Broker.Name, "-", k.Nodes)
}

// Host is a running broker, of one node or three, that serves many turns. It has one of nodes, jvm and process.
type Host struct {
	Key Key
	Dir string
	// Addr is the port of the broker's own protocol, and KafkaAddr that of Kafka's.
	Addr, KafkaAddr string
	// HTTPAddr is where NSQ manages topics.
	HTTPAddr string
	// TLS is for the clients of a host with a certificate.
	TLS *tls.Config

	// Nodes are those of a mortard, by id. firstLeader is the one that led when they had started.
	Nodes       harness.Nodes
	firstLeader int
	JVM         JVM
	// process is the floor, NATS or NSQ.
	process *serverProcess

	// network is set if shaped links connect the nodes.
	network *shapedlink.Network
	// line is opened for the first remote row.
	line *delayline.Line
	// Disks has each node's disk, if the host is for faults and this machine can stall one.
	Disks []*stalldisk.Disk
	// Assignment, if set, has the replicas of Kafka's topics.
	Assignment []int32
}

// Start starts a broker with its data in dir, unless the broker keeps it in memory.
func Start(ctx context.Context, o *Options, key Key, dir string) (h *Host, err error) {
	if key.Broker.InMemory {
		dir, err = os.MkdirTemp(TmpfsDir, "mortarmq-bench-")
		if err != nil {
			return nil, err
		}
	}
	h = &Host{Key: key}
	h.Dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	if err := h.start(ctx, o); err != nil {
		return nil, errors.Join(err, h.cleanUp())
	}
	return h, nil
}

func (h *Host) start(ctx context.Context, o *Options) error {
	log, err := filepath.Abs(filepath.Join(o.Out, h.Key.String()+".log"))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(h.Dir, 0o750); err != nil {
		return err
	}
	if h.Key.Faults && CheckDiskStalls() == nil {
		if err := h.mountDisks(ctx, o.DiskMiB); err != nil {
			return err
		}
	}
	java := jvmpeer.Options{Dir: h.Dir, Log: log, HeapMiB: o.Heap(), Failover: h.Key.Faults}
	switch h.Key.Broker.Program {
	case FloorProgram:
		return h.startFloor(ctx, o.FloorBytes)
	case NATSProgram:
		return h.startNATS(ctx, log)
	case NSQProgram:
		return h.startNSQ(ctx, log)
	case KafkaProgram:
		return h.startKafka(ctx, java)
	case RocketMQProgram:
		h.JVM, err = jvmpeer.StartRocketMQ(ctx, java, h.Key.Broker.Flush)
		return err
	case RocketProxyProgram:
		h.JVM, err = jvmpeer.StartRocketProxy(ctx, java, h.Key.Broker.Flush)
		return err
	case IsolatedMortardProgram:
		h.JVM, err = jvmpeer.StartMortard(ctx, java, o.Mortard, NodeSpec{}.config(o))
		return err
	default:
		return h.startMortard(ctx, o)
	}
}

func (h *Host) startKafka(ctx context.Context, o jvmpeer.Options) (err error) {
	if h.Key.Faults {
		h.Assignment = kafkaFaultReplicas
	}
	o.KeyStore, err = h.certify()
	if err != nil {
		return err
	}
	k, err := jvmpeer.StartKafka(ctx, o, h.Key.Nodes)
	if err != nil {
		return err
	}
	h.JVM, h.KafkaAddr = k, k.Addr
	return nil
}

// Runs reports whether the host's broker is the program.
func (h *Host) Runs(p Program) bool { return h.Key.Broker.Program == p }

// IsMortard reports whether the broker is any build of mortard.
func (h *Host) IsMortard() bool { return h.Nodes != nil }

// HasRocketClient reports whether one of RocketMQ's Java clients runs with the broker.
func (h *Host) HasRocketClient() bool {
	_, ok := h.JVM.(*jvmpeer.RocketMQ)
	return ok
}

// IsJava reports whether the broker, or the client that runs with it, is in a JVM.
func (h *Host) IsJava() bool { return h.JVM != nil }

// RemoteDialer returns a dialer whose connections have a round trip. All calls must pass the same.
func (h *Host) RemoteDialer(roundTrip time.Duration) (dial load.DialFunc, err error) {
	if h.line == nil {
		h.line, err = delayline.Open(roundTrip)
		if err != nil {
			return nil, err
		}
	}
	return h.line.Dial, nil
}

// certify gives the host a certificate, and returns a PEM file with it and its key.
func (h *Host) certify() (string, error) {
	ca, err := testca.Open(h.Dir)
	if err != nil {
		return "", err
	}
	certFile, keyFile, err := ca.Issue("broker")
	if err != nil {
		return "", err
	}
	issued := time.Now() // a run may outlast the certificate
	// Handshakes are not measured, so they are as cheap as possible.
	h.TLS = &tls.Config{RootCAs: ca.Pool, ServerName: "localhost", Time: func() time.Time { return issued },
		CurvePreferences: []tls.CurveID{tls.X25519}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	cert, certErr := os.ReadFile(certFile)
	key, keyErr := os.ReadFile(keyFile)
	return keyFile, errors.Join(certErr, keyErr, os.WriteFile(keyFile, append(key, cert...), 0o600))
}

// Stop kills the broker and removes its data.
func (h *Host) Stop() error {
	switch {
	case h.JVM != nil:
		h.JVM.Kill()
	case h.process != nil:
		h.process.stop()
	default:
		h.Nodes.Kill()
	}
	return h.cleanUp()
}

// cleanUp removes the host's links, disks and data.
func (h *Host) cleanUp() (err error) {
	if h.network != nil {
		err = h.network.Close()
	}
	if h.line != nil {
		err = errors.Join(err, h.line.Close())
	}
	for _, disk := range h.Disks {
		err = errors.Join(err, disk.Close())
	}
	return errors.Join(err, os.RemoveAll(h.Dir))
}

// Daemons returns the processes of a mortard, beginning with its first leader.
func (h *Host) Daemons() (list []*harness.Daemon) {
	for i := range h.Nodes {
		list = append(list, h.Nodes[(h.firstLeader+i)%len(h.Nodes)].Daemon())
	}
	return list
}

// PIDs returns the ids of the broker's processes.
func (h *Host) PIDs() []int {
	if h.JVM != nil {
		return h.JVM.Brokers()
	}
	if h.process != nil {
		return []int{h.process.cmd.Process.Pid}
	}
	return NodePIDs(h.Nodes)
}

// serverProcess is a broker of one process.
type serverProcess struct{ cmd *exec.Cmd }

// stop ends the process, which may have ended already.
func (p *serverProcess) stop() { _, _ = p.cmd.Process.Kill(), p.cmd.Wait() }
