package bench

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/bench/internal/delayline"
	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/bench/internal/stalldisk"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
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
	broker string
	nodes  int
	// peerRoundTrip is added between the nodes of mortard.
	peerRoundTrip time.Duration
	// faults marks the host of FaultRows.
	faults bool
	// links is set for the hosts of LinkRows.
	links linkKind
}

func (k hostKey) String() string {
	if k.faults {
		return k.broker + "-faults"
	}
	if k.links != "" {
		return k.broker + "-links-" + string(k.links)
	}
	if k.peerRoundTrip > 0 {
		return fmt.Sprint(k.broker, "-", k.nodes, "-", k.peerRoundTrip)
	}
	return fmt.Sprint(k.broker, "-", k.nodes)
}

// host is a broker, of one node or three, that serves many trials. It has one of mortard, jvm and floor.
type host struct {
	mortard   *mortardServer
	jvm       jvmPeer
	floor     *echoProcess
	kafkaAddr string
	dir       string
	// tls is for the clients of a host with a certificate.
	tls   *tls.Config
	model bool
	// network is set if shaped links connect the nodes.
	network *shapedlink.Network
	// line is opened for the first remote row.
	line *delayline.Line
	// failed is set when a trial fails. The host is then stopped after the row.
	failed bool
	// backlogs has, by row, the stored messages that all of a cluster's systems read.
	backlogs map[string]*load.Job
	// warm records the warm-up for each kind of load.
	warm map[string]warmup
	// kit is built for the first row whose clients run in other processes.
	kit *clientapp.Kit

	// The remaining fields serve FaultRows. disks has each node's disk, if this machine can stall one.
	disks []*stalldisk.Disk
	// assignment has the replicas of Kafka's topics.
	assignment []int32
	// restarted says that a node has started again since the warm-up.
	restarted bool
}

// startHost starts a broker with its default settings and its data in dir, or that of tmpfsSystem in memory.
func startHost(ctx context.Context, cfg *Config, key hostKey, dir string) (*host, error) {
	log, err := filepath.Abs(filepath.Join(cfg.Out, key.String()+".log"))
	if err != nil {
		return nil, err
	}
	h := &host{warm: map[string]warmup{}, backlogs: map[string]*load.Job{},
		model: strings.HasPrefix(key.broker, modelName)}
	if key.broker == tmpfsSystem {
		dir, err = os.MkdirTemp(tmpfsDir, "mortarmq-bench-")
		if err != nil {
			return nil, err
		}
	}
	h.dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	if key.faults && checkDiskStalls() == nil {
		if err := h.mountDisks(ctx, key, cfg.Versus.faultDiskMiB()); err != nil {
			return nil, errors.Join(err, h.cleanUp())
		}
	}
	o := jvmpeer.Options{Dir: h.dir, Log: log, HeapMiB: cfg.Versus.heapMiB(), Failover: key.faults}
	switch key.broker {
	case floorName:
		h.floor, err = startFloor(ctx, cfg, filepath.Join(dir, "log"))
	case kafkaSystem:
		if key.faults {
			h.assignment = kafkaFaultReplicas
		}
		o.KeyStore, err = h.certify()
		if err != nil {
			break
		}
		var k *jvmpeer.Kafka
		if k, err = jvmpeer.StartKafka(ctx, o, key.nodes); err == nil {
			h.jvm, h.kafkaAddr = k, k.Addr
		}
	case rocketSystem, rocketFlushSystem:
		h.jvm, err = jvmpeer.StartRocketMQ(ctx, o, key.broker == rocketFlushSystem)
	default:
		err = h.startMortard(ctx, cfg, key)
	}
	if err != nil {
		return nil, errors.Join(err, h.cleanUp())
	}
	return h, nil
}

// certify gives the host a certificate, and returns a PEM file with it and its key.
func (h *host) certify() (string, error) {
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

func (v *VersusConfig) heapMiB() int {
	return cmp.Or(v.HeapMiB, min(max(int(memoryBytes()>>20)/12, 1<<10), 6<<10))
}

func (h *host) startMortard(ctx context.Context, cfg *Config, key hostKey) error {
	release := strings.HasPrefix(key.broker, releaseName)
	r := &runner{cfg: cfg, dir: h.dir, workload: Versus,
		target: &target{release: release, model: h.model, settings: brokerSettings[key.broker]}}
	if key.broker == tlsSystem {
		file, err := h.certify()
		if err != nil {
			return err
		}
		r.target.settings = map[string]any{"tls_cert_file": file, "tls_key_file": file}
	}
	if key.peerRoundTrip > 0 {
		r.target.peerProxy = func(_, _ int, addr string) (string, error) {
			return load.StartProxy(ctx, addr, key.peerRoundTrip)
		}
	}
	if key.links.isShaped() {
		h.network = shapedlink.New(key.links.shape())
		r.target.peerProxy = func(from, to int, addr string) (string, error) { return h.network.Via(from, to, addr), nil }
	}
	if key.links != "" && !cfg.JournalForAll {
		r.target.settings = withSmallJournals(r.target.settings)
	}
	m, err := r.serve(ctx, key.nodes, true)
	if release && refusedConfiguration(err) { // the first release has no Kafka listener
		m, err = r.serve(ctx, key.nodes, false)
	}
	if err != nil {
		return r.skipIfRefused(err)
	}
	h.mortard, h.kafkaAddr = m, m.nodes[0].KafkaAddr
	if key.faults { // the leader will change
		m.addr = m.byID.Addrs()
		if h.kafkaAddr != "" {
			h.kafkaAddr = m.byID.KafkaAddrs()
		}
	}
	return nil
}

func (h *host) stop() error {
	switch {
	case h.jvm != nil:
		h.jvm.Kill()
	case h.floor != nil:
		h.floor.stop()
	default:
		h.mortard.kill()
	}
	return h.cleanUp()
}

// cleanUp removes the host's links, disks and data.
func (h *host) cleanUp() (err error) {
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

func (h *host) daemons() []*harness.Daemon {
	if h.mortard == nil {
		return nil
	}
	return h.mortard.nodes
}

func (h *host) pids() (pids []int) {
	if h.jvm != nil {
		return h.jvm.Brokers()
	}
	if h.floor != nil {
		return []int{h.floor.cmd.Process.Pid}
	}
	for _, d := range h.daemons() {
		pids = append(pids, d.PID())
	}
	return pids
}

func (h *host) usage() (harness.Usage, error) { return sumUsage(h.pids()) }

// cpuTime is the CPU time of some processes: in all, and of the thread that had the most.
type cpuTime struct{ total, busiestThread time.Duration }

// cpuDuring returns the CPU time that processes use while fn runs. Unlike usage, it is not rounded to clock ticks.
func cpuDuring(pids []int, fn func() error) (cpuTime, error) {
	var errs []error
	read := func() (sum time.Duration) {
		for _, pid := range pids {
			var t unix.Timespec
			errs = append(errs, unix.ClockGettime(int32(^pid<<3|2), &t)) // the clock of clock_getcpuclockid(3)
			sum += time.Duration(t.Nano())
		}
		return sum
	}
	threads, before := readThreadTimes(pids), read()
	err := fn()
	used := cpuTime{total: read() - before, busiestThread: readThreadTimes(pids).busiestSince(threads)}
	return used, cmp.Or(err, errors.Join(errs...))
}

func (h *host) compileTime() time.Duration {
	if h.jvm == nil {
		return 0
	}
	return h.jvm.CompileTime()
}

// writtenBytes returns what the brokers have written to storage or to the page cache (proc(5), write_bytes).
func (h *host) writtenBytes() (int64, error) { return h.ioCounter("write_bytes:") }

// readBytes returns what the brokers have read from storage, and not from the page cache.
func (h *host) readBytes() (int64, error) { return h.ioCounter("read_bytes:") }

func (h *host) ioCounter(name string) (sum int64, err error) {
	for _, pid := range h.pids() {
		n, err := procValue(fmt.Sprintf("/proc/%d/io", pid), name)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// procValue returns the number in the line of a file under /proc that starts with name.
func procValue(path, name string) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range bytes.Lines(text) {
		if fields := bytes.Fields(line); len(fields) > 1 && string(fields[0]) == name {
			return strconv.ParseInt(string(fields[1]), 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, name)
}

// use runs fn, whose context ends if the broker exits. Afterward, the broker's background work is given time to end, so
// that it slows no other broker. RocketMQ is suspended between its turns, because it uses CPU time even when idle.
func (h *host) use(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if h.isRocketMQ() {
		h.jvm.Signal(syscall.SIGCONT)
		defer h.jvm.Signal(syscall.SIGSTOP)
	}
	if h.jvm != nil {
		defer context.AfterFunc(h.jvm.Alive(), func() { cancel(context.Cause(h.jvm.Alive())) })()
	}
	for _, d := range h.daemons() {
		go func() {
			select {
			case <-d.Exited():
				if err := d.Crashed(); err != nil { // and not ended by a fault
					cancel(err)
				}
			case <-ctx.Done():
			}
		}()
	}
	if err := fn(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if h.mortard != nil { // removing the files of the turn's topics takes too little CPU time for settle to notice
		if err := h.awaitShrunk(ctx, math.MaxInt64); err != nil {
			return err
		}
	}
	return h.settle()
}

func (h *host) isRocketMQ() bool {
	_, ok := h.jvm.(*jvmpeer.RocketMQ)
	return ok
}

// settle flushes the dirty pages of a Java broker or a model, and waits until the broker is idle.
func (h *host) settle() error {
	if h.jvm != nil || h.model {
		if err := h.flush(); err != nil {
			return err
		}
	}
	return h.awaitIdle()
}

// flush writes the dirty pages of the host's file systems.
func (h *host) flush() (err error) {
	for _, disk := range h.disks {
		err = errors.Join(err, flushFileSystem(disk.Dir()))
	}
	return errors.Join(err, flushFileSystem(h.dir))
}

func flushFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	if err := errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()); err != nil {
		return fmt.Errorf("flush %s: %w", path, err)
	}
	return nil
}

// awaitIdle waits up to a second until the broker is nearly idle.
func (h *host) awaitIdle() error {
	const interval = 30 * time.Millisecond
	for range time.Second / interval {
		used, err := cpuDuring(h.pids(), func() error {
			time.Sleep(interval)
			return nil
		})
		if err != nil || used.total < interval/10 {
			return err
		}
	}
	return nil
}
