package logins

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// awaitBench waits until a bench on the topic "bench" has published and acknowledged more messages.
func awaitBench(t *testing.T, f *site.Fixture, bench *site.Process) {
	t.Helper()
	acknowledged := func() float64 { return f.Metrics(0).Sum("mortarmq_group_acknowledged_total", `topic="bench"`) }
	before := acknowledged()
	await.Until(t, "bench goes on", func() error {
		if now := acknowledged(); now <= before+2 {
			return errors.Join(fmt.Errorf("it has acknowledged %v messages", now), await.Permanent(bench.Crashed()))
		}
		return nil
	})
}

// holdBackup starts a backup and stalls it in the middle. finish lets it go on over a new connection, and requires that
// it succeeds.
func holdBackup(
	t *testing.T, c *client.Client, broker string, command func(server string, args ...string) *exec.Cmd,
) (finish func()) {
	t.Helper()
	const topicBytes = 512 << 10
	ctx, value := site.Context(t), make([]byte, topicBytes)
	_, _ = rand.Read(value) // it never fails
	_, err := c.Declare(ctx, "large", client.DeclareOptions{Partitions: 1})
	check(t, err)
	p, err := c.NewProducer(ctx, "large", client.ProducerOptions{})
	check(t, err)
	_, err = p.Send(ctx, client.Record{Value: value})
	check(t, errors.Join(err, p.Close(ctx)))

	proxy := newStallingProxy(t, broker, topicBytes/2)
	var output bytes.Buffer
	backup, done := command(proxy.Addr().String(), "backup", filepath.Join(t.TempDir(), "backup")), make(chan error, 1)
	backup.Stdout, backup.Stderr = &output, &output
	go func() { done <- backup.Run() }()
	select {
	case <-proxy.stalled:
	case err := <-done:
		t.Fatalf("the backup ended too early: %v: %s", err, &output)
	}
	return func() {
		t.Helper()
		proxy.release()
		if err := <-done; err != nil {
			t.Fatalf("the backup: %v: %s", err, &output)
		}
	}
}

// stallingProxy passes on only the first bytes of each connection's responses. release closes the connections that it
// holds, and lifts the limit for new ones.
type stallingProxy struct {
	net.Listener
	stalled, released chan struct{}
	stall, release    func()
}

func newStallingProxy(t *testing.T, target string, limit int64) *stallingProxy {
	host, _, _ := net.SplitHostPort(target)
	l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	check(t, err)
	p := &stallingProxy{Listener: l, stalled: make(chan struct{}), released: make(chan struct{})}
	p.stall, p.release = sync.OnceFunc(func() { close(p.stalled) }), sync.OnceFunc(func() { close(p.released) })
	t.Cleanup(func() {
		p.release()
		_ = l.Close()
	})
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			go p.serve(from, target, limit)
		}
	}()
	return p
}

func (p *stallingProxy) serve(from net.Conn, target string, limit int64) {
	defer from.Close()
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		defer to.Close()
		_, _ = io.Copy(to, from)
	}()
	select {
	case <-p.released:
		_, _ = io.Copy(from, to)
	default:
		if _, err := io.CopyN(from, to, limit); err == nil {
			p.stall()
			<-p.released
		}
	}
}
