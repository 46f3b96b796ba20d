package site

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Etcd is an etcd member. Its fields apply to the next Launch.
type Etcd struct {
	*Process
	Name, DataDir string
	URL, PeerURL  string
	// Flags are added to the usual ones, and override them.
	Flags []string
}

// NewEtcd lays out a cluster of one member under dir, without starting it.
func NewEtcd(dir, name string) *Etcd {
	return &Etcd{
		Name: name, DataDir: filepath.Join(dir, name),
		URL: "http://" + harness.LastingAddr(), PeerURL: "http://" + harness.LastingAddr(),
	}
}

// Addr returns the host and port of URL.
func (e *Etcd) Addr() string {
	_, addr, _ := strings.Cut(e.URL, "://")
	return addr
}

// Launch starts the member without waiting for it. It fails if the last life crashed.
func (e *Etcd) Launch() (err error) {
	if err := e.Crashed(); err != nil {
		return err
	}
	cmd := exec.Command("etcd", "--name", e.Name, "--data-dir", e.DataDir,
		"--listen-client-urls", e.URL, "--advertise-client-urls", e.URL, "--listen-peer-urls", e.PeerURL,
		"--initial-advertise-peer-urls", e.PeerURL, "--initial-cluster", e.Name+"="+e.PeerURL)
	if cmd.Err != nil {
		return fmt.Errorf("%w; run 'make etcd' and put bin/ on PATH", cmd.Err)
	}
	cmd.Args = append(cmd.Args, e.Flags...)
	e.Process, err = StartProcess(cmd, e.DataDir+".log")
	return err
}

// Controller is mortarctl: the process of "mortarctl run", and the commands that go with it.
type Controller struct {
	*Process
	Binary string
	// Flags and Env ("K=V") are added to every command, including run. They carry credentials.
	Flags, Env []string

	etcd *Etcd
	log  string
}

// Launch starts the controller without waiting for it. It fails if the last life crashed.
func (c *Controller) Launch() (err error) {
	if err := c.Crashed(); err != nil {
		return err
	}
	c.Process, err = StartProcess(c.command(context.Background(), "run"), c.log)
	return err
}

// Run runs a command and returns its standard output. An error quotes standard error.
func (c *Controller) Run(ctx context.Context, args ...string) (string, error) {
	out, err := c.command(ctx, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("mortarctl %s: %w: %s", strings.Join(args, " "), err, exit.Stderr)
	}
	return string(out), err
}

// Register repeats "groups add" or "groups update", as verb says, until it succeeds.
func (c *Controller) Register(ctx context.Context, g *Group, verb string, flags ...string) error {
	return await.Poll(ctx, g.Name+" is registered", func() error {
		_, err := c.Run(ctx, append([]string{"groups", verb, g.Name, "--server", g.Addrs()}, flags...)...)
		return errors.Join(err, await.Permanent(c.etcd.Crashed()))
	})
}

func (c *Controller) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.Binary, slices.Concat(args, []string{"--etcd", c.etcd.URL}, c.Flags)...)
	cmd.Env = append(Environ(), c.Env...)
	return cmd
}
