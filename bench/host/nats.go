package host

import (
	"context"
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
	natsVersion = "v2.15.2"
	// natsConfig takes the address and the data directory. JetStream flushes each message before it responds.
	natsConfig = "listen: %s\njetstream {\n  store_dir: %q\n  sync_interval: always\n}\n"
	// natsStartTimeout is how long the server may take to accept connections.
	natsStartTimeout = time.Minute
)

func natsBinary() (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "mortarmq", "nats-server-"+natsVersion, "nats-server"), err
}

// InstallNATS builds NATS's server unless it is cached, and returns its version.
func InstallNATS() (version string, err error) {
	binary, err := natsBinary()
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(binary); err == nil {
		return natsVersion, nil
	}
	cmd := exec.Command("go", "install", "github.com/nats-io/nats-server/v2@"+natsVersion)
	cmd.Env = append(os.Environ(), "GOFLAGS=", "GOBIN="+filepath.Dir(binary))
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build nats-server %s: %w\n%s", natsVersion, err, out)
	}
	return natsVersion, nil
}

func (h *Host) startNATS(ctx context.Context, log string) error {
	binary, err := natsBinary()
	if err != nil {
		return err
	}
	h.Addr = harness.LastingAddr()
	config := filepath.Join(h.Dir, "nats.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, natsConfig, h.Addr, h.Dir), 0o600); err != nil {
		return err
	}
	cmd := exec.Command(binary, "--config", config, "--log", log)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	h.process = &serverProcess{cmd}
	ctx, cancel := context.WithTimeout(ctx, natsStartTimeout)
	defer cancel()
	err = await.Poll(ctx, "NATS accepts connections", func() error {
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
