package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/testcache"
)

const (
	// DefaultReadyTimeout is how long Start waits for a broker to serve.
	DefaultReadyTimeout = 90 * time.Second
	// DefaultStopTimeout is longer than the time after which mortard itself gives up a clean shutdown.
	DefaultStopTimeout = 90 * time.Second

	readyPoll    = 2 * time.Millisecond
	portAttempts = 5
	logTailBytes = 8 << 10
)

// Options says how to start a mortard process.
type Options struct {
	// Binary is the path of mortard.
	Binary string
	// DataDir holds the broker's data; it is created where missing.
	DataDir string
	// Config are further keys of the JSON configuration, over those that the harness sets (addresses, data_dir).
	Config map[string]any
	// Args are further command line arguments, Env further variables ("K=V").
	Args []string
	Env  []string
	// LogPath is the file to which the process's output is appended; DataDir + ".log" by default.
	LogPath string
	// Output, if set, gets the process's output instead. The caller appends it to the file at LogPath.
	Output *os.File
	// ReadyTimeout replaces DefaultReadyTimeout.
	ReadyTimeout time.Duration
	// ClientAddr and AdminAddr are where to listen; free ports of the loopback interface if they are empty.
	ClientAddr, AdminAddr string
	// Kafka turns the Kafka listener on, at KafkaAddr or else at a free port.
	Kafka     bool
	KafkaAddr string
	// Admin is needed for an admin port with TLS. Without a token in it, the harness adds one to a Config with tokens.
	Admin AdminAccess
}

// Daemon is a running mortard process. Its methods may be called from any goroutine.
type Daemon struct {
	// ClientAddr and AdminAddr are host:port of the client listener and of the admin HTTP listener.
	ClientAddr string
	AdminAddr  string
	// KafkaAddr is that of the Kafka listener, if Options.Kafka is set.
	KafkaAddr string
	// DataDir is the broker's data directory.
	DataDir string

	cmd       *exec.Cmd
	admin     AdminAccess
	transport http.RoundTripper
	logPath   string
	logFrom   int64
	exited    chan struct{}
	exitErr   error // valid once exited is closed
	race      error // likewise
	ended     atomic.Bool
}

// StartError tells that a mortard process ended, or never became ready, instead of serving.
type StartError struct {
	// ExitCode is the process's exit status, -1 where it was killed or did not end by itself.
	ExitCode int
	// Log is the end of what the process wrote.
	Log string
	Err error
}

// Error names the cause and quotes the end of the process's log.
func (e *StartError) Error() string {
	return fmt.Sprintf("mortard did not start: %v (exit code %d)\n%s", e.Err, e.ExitCode, e.Log)
}

// Unwrap returns the cause.
func (e *StartError) Unwrap() error { return e.Err }

// Start starts a broker and waits until /healthz answers 200. Ports are free ones of the loopback interface. The process
// is killed when the calling process dies. An error is a *StartError where the process ran.
func Start(ctx context.Context, o Options) (*Daemon, error) {
	if err := os.MkdirAll(o.DataDir, 0o750); err != nil {
		return nil, err
	}
	var err error
	for range portAttempts {
		var d *Daemon
		d, err = start(ctx, o)
		if err == nil {
			return d, nil
		}
		if !strings.Contains(err.Error(), "address already in use") {
			break // another process took the port between our look and the broker's bind: look again
		}
	}
	return nil, err
}

func start(ctx context.Context, o Options) (*Daemon, error) {
	d, err := Launch(o)
	if err != nil {
		return nil, err
	}
	timeout := o.ReadyTimeout
	if timeout == 0 {
		timeout = DefaultReadyTimeout
	}
	if err := d.awaitReady(ctx, timeout); err != nil {
		code := -1
		select {
		case <-d.exited:
			code = d.cmd.ProcessState.ExitCode()
		default:
			d.Kill()
		}
		return nil, &StartError{ExitCode: code, Log: d.Log(), Err: err}
	}
	return d, nil
}

// Launch is Start without waiting: the process may not serve yet, or end at once. The data directory must exist.
func Launch(o Options) (*Daemon, error) {
	testcache.TrackProduct()
	var addrs [3]string
	if err := drawAddrs(&addrs[0], &addrs[1], &addrs[2]); err != nil {
		return nil, err
	}
	d := &Daemon{ClientAddr: cmp.Or(o.ClientAddr, addrs[0]), AdminAddr: cmp.Or(o.AdminAddr, addrs[1]), DataDir: o.DataDir, exited: make(chan struct{})}
	if o.Kafka {
		d.KafkaAddr = cmp.Or(o.KafkaAddr, addrs[2])
	}
	o.addOwnToken()
	transport := &http.Transport{TLSClientConfig: o.Admin.TLS}
	d.admin, d.transport = o.Admin, transport
	config, err := d.writeConfig(&o)
	if err != nil {
		return nil, err
	}
	d.logPath = o.LogPath
	if d.logPath == "" {
		d.logPath = filepath.Clean(o.DataDir) + ".log"
	}
	log, err := os.OpenFile(d.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the process has its own descriptor
	d.logFrom, err = log.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	d.cmd = exec.Command(o.Binary, append([]string{"--config", config}, o.Args...)...)
	output := cmp.Or(o.Output, log)
	d.cmd.Stdout, d.cmd.Stderr = output, output
	d.cmd.Env = append(os.Environ(), o.Env...)
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := d.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", o.Binary, err)
	}
	go func() {
		d.exitErr = d.cmd.Wait()
		d.race = d.raceReport()
		transport.CloseIdleConnections()
		close(d.exited)
	}()
	return d, nil
}

func (d *Daemon) writeConfig(o *Options) (path string, err error) {
	keys := map[string]any{
		"listen_client": d.ClientAddr,
		"listen_admin":  d.AdminAddr,
		"data_dir":      o.DataDir,
	}
	if o.Kafka {
		keys["listen_kafka"] = d.KafkaAddr
	}
	// Tests name the files of a data directory, so its layout must not depend on the host's cores. Benchmarks keep the broker's default.
	has := func(name string) bool { return exists(filepath.Join(o.DataDir, name)) }
	if testing.Testing() && !has("layout.json") && !has("replica.mmrs") {
		keys["shards"] = 1
	}
	maps.Copy(keys, o.Config)
	text, err := json.MarshalIndent(keys, "", "  ")
	if err != nil {
		return "", err
	}
	path = filepath.Clean(o.DataDir) + ".json"
	return path, os.WriteFile(path, text, 0o600)
}

func (d *Daemon) awaitReady(ctx context.Context, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	state := "no answer on " + d.AdminAddr
	for time.Now().Before(deadline) {
		select {
		case <-d.exited:
			return errors.New("the process ended")
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(readyPoll):
		}
		switch ok, text, err := d.Health(); {
		case err != nil:
		case ok:
			return nil
		default:
			state = "healthz says " + text
		}
	}
	return fmt.Errorf("not ready after %v: %s", timeout, state)
}

// Health asks /healthz, for 2 s at most. An error is no answer.
func (d *Daemon) Health() (ok bool, state string, err error) {
	resp, err := d.request("/healthz", healthTimeout)
	if err != nil {
		return false, "", err
	}
	defer resp.Body.Close()
	var h struct {
		State string `json:"state"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 4<<10)).Decode(&h); err != nil {
		return false, "", fmt.Errorf("%s: %w", d.AdminAddr, err)
	}
	return resp.StatusCode == http.StatusOK, h.State, nil
}

// Signal sends a signal to the process. After SIGSTOP it waits until the process has stopped: its threads keep serving
// until the one that takes the signal gets a CPU.
func (d *Daemon) Signal(s syscall.Signal) error {
	err := d.cmd.Process.Signal(s)
	if err == nil && s == syscall.SIGSTOP {
		awaitStopped(d.PID())
	}
	return err
}

// awaitStopped gives up after a second, because a thread that waits for a hung disk cannot stop.
func awaitStopped(pid int) {
	for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(100 * time.Microsecond) {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil || strings.Contains(string(status), "\nState:\tT") {
			return
		}
	}
}

// PID returns the process id.
func (d *Daemon) PID() int { return d.cmd.Process.Pid }

// Exited is closed when the process has ended.
func (d *Daemon) Exited() <-chan struct{} { return d.exited }

// Stop sends SIGTERM and waits for the process to end. It is an error where the process doesn't exit with status 0 or
// takes longer than timeout (it is killed then).
func (d *Daemon) Stop(timeout time.Duration) error {
	d.ended.Store(true)
	if err := d.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-d.exited:
	case <-time.After(timeout):
		_ = d.cmd.Process.Signal(syscall.SIGQUIT) // the stacks go to the log
		select {
		case <-d.exited:
		case <-time.After(2 * time.Second):
			d.Kill()
		}
		return fmt.Errorf("mortard still ran %v after SIGTERM\n%s", timeout, d.Log())
	}
	if d.exitErr != nil {
		return fmt.Errorf("mortard after SIGTERM: %w\n%s", errors.Join(d.exitErr, d.race), d.Log())
	}
	return nil
}

// Kill ends the process with SIGKILL, as kill -9 does, and waits until it is gone. Killing a process that has ended is a
// no-op: if it did so by itself, Crashed goes on saying so.
func (d *Daemon) Kill() {
	if !d.running() {
		return
	}
	d.ended.Store(true)
	_ = d.cmd.Process.Kill() // an error means that it has ended already
	<-d.exited
}

// AwaitExit waits until the process ends by itself, where that is what it should do. It is an error if it still runs after timeout.
func (d *Daemon) AwaitExit(timeout time.Duration) error {
	select {
	case <-d.exited:
		d.ended.Store(true)
		return nil
	case <-time.After(timeout):
		return fmt.Errorf("mortard still runs after %v\n%s", timeout, d.Log())
	}
}

var errExitedZero = errors.New("exit status 0")

// Crashed returns an error, with the end of the log, if the process ended though neither Stop nor Kill was called.
// Under Main it also returns the race that a process reported, however that process ended.
func (d *Daemon) Crashed() error {
	if d.running() {
		return nil
	}
	if d.ended.Load() {
		return d.race
	}
	return fmt.Errorf("mortard ended by itself: %w\n%s", cmp.Or(d.race, d.exitErr, errExitedZero), d.Log())
}

func (d *Daemon) running() bool {
	select {
	case <-d.exited:
		return false
	default:
		return true
	}
}

// Log returns the end of what this process wrote to its log.
func (d *Daemon) Log() string { return logTail(d.logPath, d.logFrom) }

func logTail(path string, from int64) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err.Error()
	}
	from = max(from, end-logTailBytes)
	text := make([]byte, end-from)
	n, _ := f.ReadAt(text, from)
	return string(text[:n])
}
