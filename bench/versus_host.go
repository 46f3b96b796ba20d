package bench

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

	"github.com/mortarmq/mortarmq/bench/internal/delayline"
	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/bench/internal/stalldisk"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// jvmPeer is a running Java broker.
type jvmPeer interface {
	Brokers() []int
	Alive() context.Context
	Signal(syscall.Signal)
	CompileTime() time.Duration
	Kill()
}

// hostKey identifies a host.
type hostKey struct {
	broker *broker
	nodes  int
	// peerRoundTrip is added between the nodes of mortard.
	peerRoundTrip time.Duration
	// faults prepares the nodes for faults.
	faults bool
	// links is set for the hosts of the rows that compare links.
	links linkKind
}

// String names the host's directory and its log.
func (k hostKey) String() string {
	if k.faults {
		return k.broker.name + "-faults"
	}
	if k.links != "" {
		return k.broker.name + "-links-" + string(k.links)
	}
	if k.peerRoundTrip > 0 {
		return fmt.Sprint(k.broker.name, "-", k.nodes, "-", k.peerRoundTrip)
	}
	return fmt.Sprint(k.broker.name, "-", k.nodes)
}

// Host is a running broker, of one node or three, that serves many turns. It has one of nodes, jvm and process.
type Host struct {
	key hostKey
	dir string
	// addr is the port of the broker's own protocol, and kafkaAddr that of Kafka's.
	addr, kafkaAddr string
	// tls is for the clients of a host with a certificate.
	tls *tls.Config

	// nodes are those of a mortard, by id. firstLeader is the one that led when they had started.
	nodes       harness.Nodes
	firstLeader int
	jvm         jvmPeer
	// process is the floor or NATS.
	process *serverProcess

	// network is set if shaped links connect the nodes.
	network *shapedlink.Network
	// line is opened for the first remote row.
	line *delayline.Line
	// disks has each node's disk, if the host is for faults and this machine can stall one.
	disks []*stalldisk.Disk
	// assignment, if set, has the replicas of Kafka's topics.
	assignment []int32
}

// startHost starts a broker with its data in dir, unless the broker keeps it in memory.
func startHost(ctx context.Context, o *Options, key hostKey, dir string) (h *Host, err error) {
	if key.broker.inMemory {
		dir, err = os.MkdirTemp(tmpfsDir, "mortarmq-bench-")
		if err != nil {
			return nil, err
		}
	}
	h = &Host{key: key}
	h.dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	if err := h.start(ctx, o); err != nil {
		return nil, errors.Join(err, h.cleanUp())
	}
	return h, nil
}

func (h *Host) start(ctx context.Context, o *Options) error {
	log, err := filepath.Abs(filepath.Join(o.Out, h.key.String()+".log"))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(h.dir, 0o750); err != nil {
		return err
	}
	if h.key.faults && checkDiskStalls() == nil {
		if err := h.mountDisks(ctx, o.DiskMiB); err != nil {
			return err
		}
	}
	java := jvmpeer.Options{Dir: h.dir, Log: log, HeapMiB: o.heap(), Failover: h.key.faults}
	switch h.key.broker.program {
	case floorProgram:
		return h.startFloor(ctx, o.FloorBytes)
	case natsProgram:
		return h.startNATS(ctx, log)
	case kafkaProgram:
		return h.startKafka(ctx, java)
	case rocketProgram:
		h.jvm, err = jvmpeer.StartRocketMQ(ctx, java, h.key.broker.flush)
		return err
	default:
		return h.startMortard(ctx, o)
	}
}

func (h *Host) startKafka(ctx context.Context, o jvmpeer.Options) (err error) {
	if h.key.faults {
		h.assignment = kafkaFaultReplicas
	}
	o.KeyStore, err = h.certify()
	if err != nil {
		return err
	}
	k, err := jvmpeer.StartKafka(ctx, o, h.key.nodes)
	if err != nil {
		return err
	}
	h.jvm, h.kafkaAddr = k, k.Addr
	return nil
}

// runs reports whether the host's broker is the program.
func (h *Host) runs(p program) bool { return h.key.broker.program == p }

// isMortard reports whether the broker is any build of mortard.
func (h *Host) isMortard() bool { return h.nodes != nil }

// isJava reports whether the broker runs in a JVM.
func (h *Host) isJava() bool { return h.jvm != nil }

// remoteDialer returns a dialer whose connections have a round trip. All calls must pass the same.
func (h *Host) remoteDialer(roundTrip time.Duration) (dial load.DialFunc, err error) {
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
	ca, err := testca.Open(h.dir)
	if err != nil {
		return "", err
	}
	certFile, keyFile, err := ca.Issue("broker")
	if err != nil {
		return "", err
	}
	issued := time.Now() // a run may outlast the certificate
	// Handshakes are not measured, so they are as cheap as possible.
	h.tls = &tls.Config{RootCAs: ca.Pool, ServerName: "localhost", Time: func() time.Time { return issued },
		CurvePreferences: []tls.CurveID{tls.X25519}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	cert, certErr := os.ReadFile(certFile)
	key, keyErr := os.ReadFile(keyFile)
	return keyFile, errors.Join(certErr, keyErr, os.WriteFile(keyFile, append(key, cert...), 0o600))
}

// stop kills the broker and removes its data.
func (h *Host) stop() error {
	switch {
	case h.jvm != nil:
		h.jvm.Kill()
	case h.process != nil:
		h.process.stop()
	default:
		h.nodes.Kill()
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
	for _, disk := range h.disks {
		err = errors.Join(err, disk.Close())
	}
	return errors.Join(err, os.RemoveAll(h.dir))
}

// daemons returns the processes of a mortard, beginning with its first leader.
func (h *Host) daemons() (list []*harness.Daemon) {
	for i := range h.nodes {
		list = append(list, h.nodes[(h.firstLeader+i)%len(h.nodes)].Daemon())
	}
	return list
}

// pids returns the ids of the broker's processes.
func (h *Host) pids() []int {
	if h.jvm != nil {
		return h.jvm.Brokers()
	}
	if h.process != nil {
		return []int{h.process.cmd.Process.Pid}
	}
	return nodePIDs(h.nodes)
}

// serverProcess is a broker of one process.
type serverProcess struct{ cmd *exec.Cmd }

// stop ends the process, which may have ended already.
func (p *serverProcess) stop() { _, _ = p.cmd.Process.Kill(), p.cmd.Wait() }
