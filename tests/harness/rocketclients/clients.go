// Package rocketclients runs Apache RocketMQ's gRPC clients for Java, Python, Go and Node.js with their default
// settings, and one scenario for all of them. They run only in a network namespace that has nothing but loopback,
// because the Python client looks up a route to an outside address.
//
// This package serves MortarMQ's own tests and is not meant for applications.
//
// Each client has a program in programs/ that takes the endpoints and a token as arguments, and translates lines.
// Fields are separated by spaces, and "-" is an empty one. A command gets "ok", "ok ID" or "error TEXT".
//
//	producer TOPIC...                                    start the producer; its checker always commits
//	send TOPIC BODY TAG KEY GROUP DUE_UNIX_MS DECISION   DECISION is commit, rollback or abandon; property p is BODY
//	push|simple TOPIC GROUP FILTER faulty|sound          start a consumer
//
// A faulty consumer fails a message whose body starts with "fail" and a digit, on that many attempts. At any time a
// program may write:
//
//	got GROUP BODY ID ATTEMPT TAG KEY MESSAGE_GROUP PROPERTY BORN_HOST
//	checked BODY
package rocketclients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// Languages are the names of the clients.
var Languages = []string{"java", "python", "go", "node"}

const dirVariable = "MORTARMQ_TEST_ROCKETMQ_CLIENTS"

// Clients are the installed libraries and programs.
type Clients struct {
	// Dir has venv/, node_modules/, the Java library in jars/, and the programs.
	Dir string
}

// Install downloads and builds whatever is not cached. It needs the network.
var Install = sync.OnceValues(func() (*Clients, error) {
	root, err := harness.RepoRoot()
	if err != nil {
		return nil, err
	}
	root = strings.TrimSuffix(root, "/tests/ports/kafka") // that directory is a module of its own
	var stderr strings.Builder
	cmd := exec.Command(filepath.Join(root, "tools", "deps", "rocketmq-clients"))
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return &Clients{strings.TrimSpace(string(out))}, nil
})

// Variable returns the setting of the environment with which Installed finds c in another process.
func (c *Clients) Variable() string { return dirVariable + "=" + c.Dir }

// Installed returns the clients that the parent process has installed.
func Installed() *Clients { return &Clients{os.Getenv(dirVariable)} }

func (c *Clients) command(language, home string) []string {
	in := func(name string) string { return filepath.Join(c.Dir, name) }
	return map[string][]string{
		"java": {
			"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-Duser.home=" + home,
			"-cp", in("classes") + ":" + in("jars/*"), "Client",
		},
		"python": {in("venv/bin/python"), in("client.py")},
		"go":     {in("goclient")},
		"node":   {"node", in("client.mjs")},
	}[language]
}

// Delivery is a "got" line.
type Delivery struct {
	Group, Body, ID, Attempt, Tag, Key, MessageGroup, Property, BornHost string

	At time.Time
}

// Program is a running client. Do is for one goroutine at a time.
type Program struct {
	Language string
	// Home has the client's logs, and the program's standard error in stderr.log.
	Home string

	cmd       *exec.Cmd
	commands  io.Writer
	responses chan string // closed when the program has ended

	mu         sync.Mutex
	deliveries []Delivery
	checked    []string
}

// Start starts the program for a language. token may be empty. home is a directory for its logs.
func (c *Clients) Start(language, endpoints, token, home string) (*Program, error) {
	if !Isolated() {
		return nil, ErrNotIsolated
	}
	argv := append(c.command(language, home), endpoints, token)
	p := &Program{Language: language, Home: home, cmd: exec.Command(argv[0], argv[1:]...),
		responses: make(chan string, 1)}
	stderr, err := os.Create(filepath.Join(home, "stderr.log"))
	if err != nil {
		return nil, err
	}
	defer stderr.Close() // the process has its own descriptor
	p.cmd.Env, p.cmd.Dir, p.cmd.Stderr = append(os.Environ(), "HOME="+home), home, stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p.commands, err = p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	go p.read(stdout)
	return p, nil
}

func (p *Program) read(stdout io.Reader) {
	defer close(p.responses)
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		switch f := strings.Split(lines.Text(), " "); {
		case f[0] == "ok" || f[0] == "error":
			p.responses <- lines.Text()
		case f[0] == "got" && len(f) == 10:
			p.mu.Lock()
			p.deliveries = append(p.deliveries, Delivery{f[1], f[2], f[3], f[4], f[5], f[6], f[7], f[8], f[9],
				time.Now()})
			p.mu.Unlock()
		case f[0] == "checked" && len(f) == 2:
			p.mu.Lock()
			p.checked = append(p.checked, f[1])
			p.mu.Unlock()
		default: // some libraries log to standard output
		}
	}
}

// Do runs a command, and returns the message id of a send.
func (p *Program) Do(ctx context.Context, fields ...string) (id string, err error) {
	command := strings.Join(fields, " ")
	if _, err := fmt.Fprintln(p.commands, command); err != nil {
		return "", errors.Join(err, p.ended())
	}
	select {
	case response, running := <-p.responses:
		if !running {
			return "", p.ended()
		}
		if id, ok := strings.CutPrefix(response, "ok"); ok {
			return strings.TrimSpace(id), nil
		}
		return "", fmt.Errorf("%s: %s", command, response)
	case <-ctx.Done():
		return "", fmt.Errorf("%s: %w", command, ctx.Err())
	}
}

func (p *Program) ended() error {
	stderr, _ := os.ReadFile(filepath.Join(p.Home, "stderr.log")) // it only adds detail
	return fmt.Errorf("the %s client has ended:\n%s", p.Language, stderr)
}

// Deliveries returns what the consumers of a group have got so far, in order.
func (p *Program) Deliveries(group string) []Delivery {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.deliveries), func(d Delivery) bool { return d.Group != group })
}

// Await returns Deliveries once they include a body n times, or when ctx ends.
func (p *Program) Await(ctx context.Context, group, body string, n int) []Delivery {
	for ; ; time.Sleep(20 * time.Millisecond) {
		if all := p.Deliveries(group); len(withBody(all, body)) >= n || ctx.Err() != nil {
			return all
		}
	}
}

func withBody(all []Delivery, body string) []Delivery {
	return slices.DeleteFunc(slices.Clone(all), func(d Delivery) bool { return d.Body != body })
}

// Kill ends the program.
func (p *Program) Kill() {
	_ = p.cmd.Process.Kill() // it fails only if the process has ended
	_ = p.cmd.Wait()
}
