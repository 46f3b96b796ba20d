package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// exitUnreachable is the command line's exit code for a broker that does not respond.
const exitUnreachable = 3

// startedBeforeAdoption matches the refusal of a new consumer between a restore and "mortarctl groups update
// --restored". The driver then starts it again, as persist does. A consumer that is already running must not end.
var startedBeforeAdoption = regexp.MustCompile(
	`(?m)^mortarmq: consumer: route of .* ROUTE_CONFLICT .* was restored from a backup`)

func (s *session) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.options["mortarmq"], append(args, "--server", s.options["server"])...)
	cmd.Env = append(os.Environ(), "MORTAR_TLS_CA="+s.options["ca"], "MORTAR_TOKEN="+s.login.token)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// produceCLI runs one pub after another, each for messages with the same delay.
func produceCLI(s *session) error {
	s.say("ready")
	for {
		for batch := s.nextBatch(); len(batch) > 0; {
			n := slices.IndexFunc(batch, func(m message) bool { return m.delay != batch[0].delay })
			if n < 0 {
				n = len(batch)
			}
			err := s.pub(batch[:n])
			for _, m := range batch[:n] {
				if err != nil {
					s.fail("failed", m.id, err)
				} else {
					s.say("ok", m.id, -1, 0)
				}
			}
			batch = batch[n:]
		}
	}
}

func (s *session) pub(batch []message) error {
	var input bytes.Buffer
	for _, m := range batch {
		m.delay = 0 // it goes in a flag
		if err := json.NewEncoder(&input).Encode(m.json()); err != nil {
			return err
		}
	}
	cmd := s.command(context.Background(), "pub", s.options["topic"], "--format", "json",
		"--compression", s.options["compression"], "--delay", batch[0].delay.String())
	cmd.Stdin = &input
	if out, err := cmd.CombinedOutput(); err != nil {
		time.Sleep(retryPause)
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// consumeCLI runs sub --exec. Its command is this program again, which passes the job back over a socket.
func consumeCLI(s *session) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go s.serveCommandJob(conn)
		}
	}()
	s.say("ready")
	for ; s.running.Err() == nil; time.Sleep(retryPause) {
		cmd := s.command(s.running, "sub", s.options["topic"], "--group", s.options["group"],
			"--concurrency", s.options["concurrency"], "--exec", `exec "$HISTORY_DRIVER" job `+l.Addr().String())
		var stderr bytes.Buffer
		cmd.Env, cmd.Stderr = append(cmd.Env, "HISTORY_DRIVER="+self), io.MultiWriter(os.Stderr, &stderr)
		err := cmd.Run()
		if s.running.Err() == nil && cmd.ProcessState.ExitCode() != exitUnreachable &&
			!startedBeforeAdoption.Match(stderr.Bytes()) {
			return errors.Join(errors.New("sub ended"), err)
		}
	}
	return nil
}

func (s *session) serveCommandJob(conn net.Conn) {
	defer conn.Close()
	var j job
	if json.NewDecoder(conn).Decode(&j) == nil {
		_, verdict := s.handle(j)
		_, _ = io.WriteString(conn, verdict) // sub may have stopped the command
	}
}

// runCommandJob is the command of sub --exec, and returns its exit code.
func runCommandJob(addr string) int {
	value, err := io.ReadAll(os.Stdin)
	var headers []jsonHeader
	if err = errors.Join(err, json.Unmarshal([]byte(os.Getenv("MORTARMQ_HEADERS")), &headers)); err != nil {
		log.Fatal(err)
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	env := func(name string) string { return os.Getenv("MORTARMQ_" + name) }
	_ = json.NewEncoder(conn).Encode(job{ // after an error there is no verdict
		number(env("PARTITION")), number(env("SEQUENCE")), number(env("ATTEMPT")),
		env("KEY"), headerOf(headers), string(value),
	})
	if verdict, _ := io.ReadAll(conn); string(verdict) != "ack" {
		return 1
	}
	return 0
}
