package mortartest

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	envMortard = "MORTARTEST_MORTARD"
	envServer  = "MORTARTEST_SERVER"

	// operationTimeout bounds a start or a request. It is long because CI machines are often overloaded.
	operationTimeout = 2 * time.Minute
	// maxLogBytes is how much of the end of the broker's log a failed test prints.
	maxLogBytes = 64 << 10
)

// Broker is a broker that belongs to a test. Its methods fail that test on an error, so call them from its goroutine.
type Broker struct {
	t       testing.TB
	addrs   addresses
	dir     string
	command []string
	process *process // nil if the test uses the external broker in MORTARTEST_SERVER
}

// Start runs a standalone broker with an empty data directory on free loopback ports, and waits until it serves. The
// broker is killed when the test ends, and its log is printed if the test has failed. Tests may run in parallel.
//
// The program is the one in the environment variable MORTARTEST_MORTARD, or else mortard on the PATH. It gets the
// given flags, such as "--delivery-max-attempts=2", and none of the host's MORTAR_ variables.
//
// mortard runs only on Linux. If MORTARTEST_SERVER has the address of a running broker, Start uses that instead. Tests
// then share its data, so they should get their topics from [Broker.Topic]. A test that needs a broker of its own is
// skipped: one that passes flags, or calls Restart, AdminAddr or KafkaAddr.
func Start(t testing.TB, flags ...string) *Broker {
	t.Helper()
	if addr := os.Getenv(envServer); addr != "" {
		b := &Broker{t: t, addrs: addresses{Client: addr}}
		if len(flags) > 0 {
			b.skipIfExternal()
		}
		return b
	}
	program, err := exec.LookPath(cmp.Or(os.Getenv(envMortard), "mortard"))
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		t.Fatalf("mortartest: %v\nOn Linux, install the broker on your PATH, or set %s to its path.\n"+
			"In a checkout of MortarMQ, run: go install ./cmd/mortard\n"+
			"Elsewhere, set %s to the address of a running broker.", err, envMortard, envServer)
	}
	b, free := &Broker{t: t, dir: t.TempDir()}, randomLoopbackAddr()
	b.command = slices.Concat([]string{
		program, "--data-dir=" + filepath.Join(b.dir, "data"),
		"--shards=1", "--event-loops=1", "--journal-file-bytes=4MiB", "--tail-bytes=4MiB", "--cpu-latency-us=-1",
	}, addresses{free, free, free}.commandLineFlags(), flags)
	t.Cleanup(b.cleanUp)
	b.launch(b.command)
	return b
}

// randomLoopbackAddr returns port 0 of a random loopback address. Outgoing connections come from 127.0.0.1, so none of
// them can take the broker's ports during a restart.
func randomLoopbackAddr() string {
	var ip [4]byte
	_, _ = rand.Read(ip[:]) // it never fails
	ip[0], ip[1] = 127, 1+ip[1]%254
	return netip.AddrPortFrom(netip.AddrFrom4(ip), 0).String()
}

// Addr returns the address for [client.Dial].
func (b *Broker) Addr() string { return b.addrs.Client }

// AdminAddr returns the address of the HTTP API and the metrics.
func (b *Broker) AdminAddr() string {
	b.t.Helper()
	b.skipIfExternal()
	return b.addrs.Admin
}

// KafkaAddr returns the bootstrap address for Kafka clients.
func (b *Broker) KafkaAddr() string {
	b.t.Helper()
	b.skipIfExternal()
	return b.addrs.Kafka
}

// Client returns a new client, which is closed when the test ends. It logs nothing unless an option sets a logger.
// Its token is the environment variable MORTARTEST_TOKEN, unless an option sets one.
func (b *Broker) Client(opts ...client.Option) *client.Client {
	b.t.Helper()
	defaults := []client.Option{client.WithLogger(nil), client.WithToken(os.Getenv("MORTARTEST_TOKEN"))}
	var c *client.Client
	b.mustSucceed("connect to "+b.Addr(), func(ctx context.Context) (err error) {
		c, err = client.Dial(ctx, b.Addr(), append(defaults, opts...)...)
		return err
	})
	b.t.Cleanup(func() { _ = c.Close() })
	return c
}

// Topic creates a topic and returns its unique name. The topic is removed when the test ends. opts are the options of
// the client that creates it; see [Broker.Client].
func (b *Broker) Topic(partitions uint16, opts ...client.Option) string {
	b.t.Helper()
	c, name := b.Client(opts...), "test-"+rand.Text()
	b.mustSucceed("create a topic", func(ctx context.Context) error {
		_, err := c.Declare(ctx, name, client.DeclareOptions{Partitions: partitions})
		return err
	})
	if b.process == nil {
		b.t.Cleanup(func() {
			b.mustSucceed("delete topic "+name, func(ctx context.Context) error { return c.DeleteTopic(ctx, name) })
		})
	}
	return name
}

// Restart kills the broker, as a crash would, and starts it again with the same data and addresses. Clients reconnect
// by themselves.
func (b *Broker) Restart() {
	b.t.Helper()
	b.skipIfExternal()
	b.kill()
	b.launch(slices.Concat(b.command, b.addrs.commandLineFlags()))
}

func (b *Broker) skipIfExternal() {
	b.t.Helper()
	if b.process == nil {
		b.t.Skipf("mortartest: the test needs a broker of its own, but %s is set", envServer)
	}
}

func (b *Broker) launch(command []string) {
	b.t.Helper()
	b.mustSucceed("start mortard", func(ctx context.Context) (err error) {
		b.process, b.addrs, err = startProcess(ctx, b.dir, command)
		return err
	})
}

func (b *Broker) kill() {
	if b.process == nil {
		return
	}
	if err := b.process.kill(); err != nil {
		b.t.Errorf("mortartest: %v", err)
	}
}

func (b *Broker) cleanUp() {
	b.kill()
	if b.t.Failed() {
		log, _ := os.ReadFile(filepath.Join(b.dir, logFile))
		b.t.Logf("mortard's log:\n%s", log[max(len(log)-maxLogBytes, 0):])
	}
}

// mustSucceed runs do with a timeout, and fails the test on an error. It does not use the test's context, which has
// ended when cleanup functions run.
func (b *Broker) mustSucceed(what string, do func(context.Context) error) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	if err := do(ctx); err != nil {
		b.t.Fatalf("mortartest: cannot %s: %v", what, err)
	}
}
