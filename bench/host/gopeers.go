package host

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	// natsConfig takes the address and the data directory. JetStream flushes each message before it responds.
	natsConfig = "listen: %s\njetstream {\n  store_dir: %q\n  sync_interval: always\n}\n"
	// peerStartTimeout is how long a server may take to accept connections.
	peerStartTimeout = time.Minute
)

// GoPeer is another broker that is built from its Go module.
type GoPeer struct{ program, module, version, mainPackage string }

// The peers that are written in Go.
var (
	NATSServer = GoPeer{"nats-server", "github.com/nats-io/nats-server/v2", "v2.15.2", "."}
	NSQServer  = GoPeer{"nsqd", "github.com/nsqio/nsq", "v1.3.0", "./apps/nsqd"}
)

func (p GoPeer) binary() (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "mortarmq", p.program+"-"+p.version, p.program), err
}

// Install builds the server unless it is cached, and returns its version.
func (p GoPeer) Install() (version string, err error) {
	binary, err := p.binary()
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(binary); err == nil {
		return p.version, nil
	}
	// go install refuses a module with a replace directive, which NSQ has.
	var module struct{ Dir string }
	out, err := exec.Command("go", "mod", "download", "-json", p.module+"@"+p.version).Output()
	if err == nil {
		err = json.Unmarshal(out, &module)
	}
	if err == nil {
		build := exec.Command("go", "build", "-o", binary, p.mainPackage)
		build.Dir, build.Env = module.Dir, append(os.Environ(), "GOFLAGS=")
		out, err = build.CombinedOutput()
	}
	if err != nil {
		return "", fmt.Errorf("build %s %s: %w\n%s", p.program, p.version, err, out)
	}
	return p.version, nil
}

func (h *Host) startNATS(ctx context.Context, log string) error {
	h.Addr = harness.LastingAddr()
	config := filepath.Join(h.Dir, "nats.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, natsConfig, h.Addr, h.Dir), 0o600); err != nil {
		return err
	}
	return h.startGoPeer(ctx, NATSServer, log, "--config", config)
}

// startNSQ starts nsqd. By default it keeps up to 10,000 messages of a queue only in memory. With Broker.Flush it
// writes each message to a file, responds, and flushes the file before it takes the next message. No setting makes it
// flush before it responds.
func (h *Host) startNSQ(ctx context.Context, log string) error {
	h.Addr, h.HTTPAddr = harness.LastingAddr(), harness.LastingAddr()
	args := []string{"--data-path", h.Dir, "--tcp-address", h.Addr, "--http-address", h.HTTPAddr,
		"--https-address", "", "--broadcast-address", "127.0.0.1", "--log-level", "warn"}
	if h.Key.Broker.Flush {
		args = append(args, "--mem-queue-size", "0", "--sync-every", "1")
	}
	return h.startGoPeer(ctx, NSQServer, log, args...)
}

// startGoPeer starts a server, and waits until it accepts connections at h.Addr.
func (h *Host) startGoPeer(ctx context.Context, p GoPeer, log string, args ...string) error {
	binary, err := p.binary()
	if err != nil {
		return err
	}
	output, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	defer output.Close() // the process has its own descriptor
	cmd := exec.Command(binary, args...)
	cmd.Stderr, cmd.SysProcAttr = output, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	h.process = &serverProcess{cmd}
	ctx, cancel := context.WithTimeout(ctx, peerStartTimeout)
	defer cancel()
	err = await.Poll(ctx, p.program+" accepts connections", func() error {
		conn, err := net.Dial("tcp", h.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err != nil {
		h.process.stop()
		return fmt.Errorf("%w; see %s", err, log)
	}
	return nil
}
